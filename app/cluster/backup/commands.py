"""The ``tondo backup`` and ``tondo transfer`` commands."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated

import typer

from tondo.app.client.session import platform
from tondo.app.terminal.output import echo, print_note
from tondo.app.terminal.progress import progress
from tondo.app.terminal.text import format_count


class TransferTarget(StrEnum):
    """The destination for ``tondo transfer``: external servers or the local home."""

    servers = "servers"
    home = "home"


def backup(
    folder: Annotated[
        str, typer.Argument(help="The backup folder: a local path or a URL such as s3://…")
    ],
    keep: Annotated[
        int | None, typer.Option("--keep", min=1, help="Number of most recent backups to retain.")
    ] = None,
) -> None:
    """Back up all platform data. The platform can keep running.

    Files that are unchanged since the folder's last backup take no extra space.
    """
    from tondo.app.cluster.backup.service.create import back_up, require_home
    from tondo.app.cluster.backup.service.object_storage import (
        absolute_location,
        back_up_to_storage,
        is_storage_url,
        to_local_path,
    )
    from tondo.app.installation.audit_log.record import PLATFORM_KIND, audit_attempt

    require_home(platform())
    # The next erasure may not reach this backup, whose secret must fit a lake on servers anyway.
    platform().lake_location.keyring.own_secret()
    location = absolute_location(folder)
    attempt = audit_attempt(
        platform(), PLATFORM_KIND, "backup", "back up", location, required=False
    )
    with attempt, progress("backup", in_logs=True) as on_progress:
        if is_storage_url(folder):
            result = back_up_to_storage(platform(), folder, keep, on_progress)
        else:
            result = back_up(platform(), to_local_path(folder), keep, on_progress)
    size = f"{result.bytes / 1e6:,.1f} MB ({result.new_bytes / 1e6:,.1f} MB new)"
    echo(f"{result.place}: {format_count(result.files, 'file')}, {size}")
    for location in result.elsewhere:
        print_note(f"not included in the backup: {location}")
    for problem in result.damaged:
        print_note(f"data was already damaged before the backup: {problem}")
    if result.damaged:
        raise typer.Exit(1)


def transfer(
    where: Annotated[TransferTarget, typer.Argument(help="Where to move the data.")],
) -> None:
    """Move tables, models and resources to servers, or back."""
    from tondo.app.cluster.backup.service.transfer import transfer as move
    from tondo.app.installation.audit_log.record import PLATFORM_KIND, audit_failures

    attempt = audit_failures(platform(), PLATFORM_KIND, "state", "transfer", f"to {where}")
    with attempt, progress("transfer", in_logs=True) as on_progress:
        archive = move(platform(), on_progress, back=where is TransferTarget.home)
    if archive is None:
        print_note("next: remove state.url and storage.url from the settings")
    else:
        print_note(f"the old files are in {archive}; remove them when you no longer need them")

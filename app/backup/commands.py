"""The ``tondo backup``, ``tondo restore`` and ``tondo transfer`` commands."""

from __future__ import annotations

from contextlib import ExitStack, suppress
from enum import StrEnum
from typing import TYPE_CHECKING, Annotated

import typer

from tondo.app.client.session import platform
from tondo.app.terminal.output import Columns, Output, OutputOption, echo, print_note, show_list
from tondo.app.terminal.progress import progress
from tondo.app.terminal.text import format_count, format_short_time

if TYPE_CHECKING:
    from tondo.app.backup.results import LostChange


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
    from tondo.app.backup.service.create import back_up, require_home
    from tondo.app.backup.service.object_storage import (
        back_up_to_storage,
        is_storage_url,
        to_local_path,
    )
    from tondo.app.installation.audit_log.record import PLATFORM_KIND, audit_attempt

    require_home(platform())
    location = _absolute_location(folder)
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


def restore(
    place: Annotated[
        str, typer.Argument(help="The backup to restore. For a folder, the latest backup is used.")
    ],
    output: OutputOption = Output.table,
) -> None:
    """Replace the home with a backup, and list what is lost.

    The current home is renamed, not deleted.
    """
    from tondo.app.backup.service.object_storage import (
        download_backup,
        is_storage_url,
        to_local_path,
    )
    from tondo.app.backup.service.restored_audit import preserve_audit_log
    from tondo.app.backup.service.restoring import audit_failed_restore, backup_locations
    from tondo.app.backup.service.restoring import restore as bring_back
    from tondo.app.installation.audit_log.record import PLATFORM_KIND, record_change

    with progress("restore", in_logs=True) as on_progress, ExitStack() as stack:
        stack.enter_context(audit_failed_restore(platform(), place))
        folder = to_local_path(place)
        if is_storage_url(place):
            folder = stack.enter_context(download_backup(platform(), place, on_progress))
        locations: list[str] = []
        with suppress(OSError, ValueError, LookupError, TypeError):  # the home may be damaged
            locations = backup_locations(platform())
        result = bring_back(platform(), folder, on_progress, preserve_audit_log)
    record_change(platform(), PLATFORM_KIND, "backup", "restore", _absolute_location(place))
    # The restored audit log does not list later backups, which erasures must still find.
    for location in sorted({*locations} - {*backup_locations(platform())}):
        record_change(platform(), PLATFORM_KIND, "backup", "remember", location)
    columns: Columns[LostChange] = {
        "NOT IN THE BACKUP": lambda row: row["what"],
        "NAME": lambda row: row["name"],
        "CHANGE": lambda row: row["change"],
        "AT": lambda row: format_short_time(row["at"]),
    }
    show_list(result.lost, columns, output, none="No changes found since the backup.")
    print_note(f"restored the home to its state at {result.record.at}; next: tondo up")
    if result.former is not None:
        print_note(
            f"moved the previous home to {result.former}; delete it when you no longer need it"
        )
    for external_store in result.record.elsewhere:
        print_note(f"not included in the backup: {external_store}")
    if platform().settings.online.servers:
        print_note(
            "online features include rows loaded after the backup until you materialize their "
            "views; to list those views, run: tondo doctor"
        )


def _absolute_location(location: str) -> str:
    """Makes a backup location absolute, so that erasures can find it from any directory."""
    from tondo.app.backup.service.object_storage import is_storage_url, to_local_path

    is_relative = not is_storage_url(location) and not to_local_path(location).is_absolute()
    return str(to_local_path(location).absolute()) if is_relative else location


def transfer(
    where: Annotated[TransferTarget, typer.Argument(help="Where to move the data.")],
) -> None:
    """Move tables, models and resources to servers, or back."""
    from tondo.app.backup.service.transfer import transfer as move
    from tondo.app.installation.audit_log.record import PLATFORM_KIND, audit_failures

    attempt = audit_failures(platform(), PLATFORM_KIND, "state", "transfer", f"to {where}")
    with attempt, progress("transfer", in_logs=True) as on_progress:
        archive = move(platform(), on_progress, back=where is TransferTarget.home)
    if archive is None:
        print_note("next: remove state.url and storage.url from the settings")
    else:
        print_note(f"the old files are in {archive}; remove them when you no longer need them")

"""The ``tondo restore`` command."""

from __future__ import annotations

import shlex
import sys
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Annotated

import typer

from tondo.app.client.session import platform
from tondo.app.errors import Conflict
from tondo.app.terminal.output import (
    Columns,
    Output,
    OutputOption,
    print_note,
    prompt_yes_no,
    show_list,
)
from tondo.app.terminal.progress import progress
from tondo.app.terminal.text import format_short_time

if TYPE_CHECKING:
    from tondo.app.cluster.backup import LostChange


def restore(
    place: Annotated[
        str, typer.Argument(help="The backup to restore. For a folder, the latest backup is used.")
    ],
    yes: Annotated[
        bool, typer.Option("--yes", "-y", help="Restore even if later erasures are unknown.")
    ] = False,
    output: OutputOption = Output.table,
) -> None:
    """Replace the home with a backup, and list what is lost.

    Erasures that came after the backup are applied to it. The current home is renamed, not deleted.
    """
    from tondo.app.cluster.backup import (
        absolute_location,
        audit_failed_restore,
        backup_locations,
        download_backup,
        find_backup,
        is_storage_url,
        preserve_audit_log,
        to_local_path,
    )
    from tondo.app.cluster.backup import restore as restore_backup
    from tondo.app.cluster.restore.service.erasures import LaterErasures, knows_later_erasures
    from tondo.app.installation.audit_log.record import PLATFORM_KIND, record_change

    def confirm(problem: str) -> None:
        if not yes:
            raise Conflict(
                f"erased data may return: {problem}",
                f"To restore anyway, run `tondo restore {shlex.quote(place)} --yes`. Then repeat "
                "the erasures that came after the backup.",
            )
        print_note(f"erased data may return: {problem}")

    with audit_failed_restore(platform(), place), ExitStack() as stack:
        folder = to_local_path(place)
        if is_storage_url(place):
            with progress("download", in_logs=True) as on_progress:
                folder = stack.enter_context(download_backup(platform(), place, on_progress))
        folder, home = find_backup(folder), platform().home
        if not knows_later_erasures(home, folder):
            problem = f"the backup was not made of {home.root}, which cannot know of later erasures"
            if not yes and sys.stdin.isatty():
                yes = prompt_yes_no(f"Erased data may return: {problem}. Restore it anyway?")
            confirm(problem)
        locations: list[str] = []
        with suppress(OSError, ValueError, LookupError, TypeError):  # the home may be damaged
            locations = backup_locations(platform())
        with progress("restore", in_logs=True) as on_progress:
            erasures = LaterErasures(platform(), confirm, on_progress)
            result = restore_backup(
                platform(), folder, on_progress, preserve_audit_log, erasures.apply
            )
    record_change(platform(), PLATFORM_KIND, "backup", "restore", absolute_location(place))
    # The restored audit log does not list later backups, which erasures must still find.
    for location in sorted({*locations} - {*backup_locations(platform())}):
        record_change(platform(), PLATFORM_KIND, "backup", "remember", location)
    columns: Columns[LostChange] = {
        "NOT IN THE BACKUP": lambda row: row["what"],
        "NAME": lambda row: row["name"],
        "CHANGE": lambda row: row["change"],
        "AT": lambda row: format_short_time(row["at"]),
    }
    none = "No changes found since the backup." if result.former else "The home was empty."
    show_list(result.lost, columns, output, none=none)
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

"""``tondo backup, restore, transfer``."""

from __future__ import annotations

from contextlib import ExitStack, suppress
from enum import StrEnum
from typing import TYPE_CHECKING, Annotated

import typer

from tondo.app.client.session import platform
from tondo.app.terminal.output import (
    Columns,
    Output,
    OutputOption,
    brief,
    counted,
    note,
    say,
    show_list,
)
from tondo.app.terminal.progress import progress

if TYPE_CHECKING:
    from tondo.app.backup.results import LostChange


class Where(StrEnum):
    """Where to transfer to."""

    servers = "servers"
    home = "home"


def backup(
    folder: Annotated[
        str, typer.Argument(help="The folder of the backups, also on a storage: s3://…")
    ],
    keep: Annotated[
        int | None, typer.Option("--keep", min=1, help="Remove all but this many backups.")
    ] = None,
) -> None:
    """Copy everything that the platform stores, while it runs.

    Files that have not changed since the last backup in the folder take no space again.
    """
    from tondo.app.backup.service.making import back_up, existing_home
    from tondo.app.backup.service.stored import back_up_to, is_stored, on_disk
    from tondo.app.installation.audit_log.record import PLATFORM, on_record

    existing_home(platform())
    place = _recorded_place(folder)
    attempt = on_record(platform(), PLATFORM, "backup", "back up", place, required=False)
    with attempt, progress("backup", in_logs=True) as advance:
        if is_stored(folder):
            made = back_up_to(platform(), folder, keep, advance)
        else:
            made = back_up(platform(), on_disk(folder), keep, advance)
    size = f"{made.bytes / 1e6:,.1f} MB, {made.new_bytes / 1e6:,.1f} MB of them new"
    say(f"{made.place}: {counted(made.files, 'file')}, {size}")
    for place in made.elsewhere:
        note(f"not in the backup: {place}")
    for problem in made.damaged:
        note(f"damaged before the backup: {problem}")
    if made.damaged:
        raise typer.Exit(1)


def restore(
    place: Annotated[
        str, typer.Argument(help="A backup, or a folder of backups for the latest one.")
    ],
    output: OutputOption = Output.table,
) -> None:
    """Replace the home with a backup, and list the changes that are lost.

    The present home is renamed, not deleted.
    """
    from tondo.app.backup.service.restored_audit import carry_over
    from tondo.app.backup.service.restoring import backup_places, failed_restore_on_record
    from tondo.app.backup.service.restoring import restore as bring_back
    from tondo.app.backup.service.stored import fetched, is_stored, on_disk
    from tondo.app.installation.audit_log.record import PLATFORM, put_on_record

    with progress("restore", in_logs=True) as advance, ExitStack() as held:
        held.enter_context(failed_restore_on_record(platform(), place))
        folder = on_disk(place)
        if is_stored(place):
            folder = held.enter_context(fetched(platform(), place, advance))
        known: list[str] = []
        with suppress(OSError, ValueError, LookupError, TypeError):  # the home may be damaged
            known = backup_places(platform())
        done = bring_back(platform(), folder, advance, carry_over)
    put_on_record(platform(), PLATFORM, "backup", "restore", _recorded_place(place))
    # The restored audit log does not know later backups, which erasures must still find.
    for later in sorted({*known} - {*backup_places(platform())}):
        put_on_record(platform(), PLATFORM, "backup", "remember", later)
    columns: Columns[LostChange] = {
        "NOT IN THE BACKUP": lambda row: row["what"],
        "NAME": lambda row: row["name"],
        "CHANGE": lambda row: row["change"],
        "AT": lambda row: brief(row["at"]),
    }
    show_list(done.lost, columns, output, none="No changes after the backup are known.")
    note(f"the home is as it was at {done.record.at}; next: tondo up")
    if done.former is not None:
        note(f"the former home is in {done.former}; remove it when you no longer need it")
    for elsewhere in done.record.elsewhere:
        note(f"not in the backup: {elsewhere}")


def _recorded_place(place: str) -> str:
    """A place for the audit log, by which erasures find backups from any working directory."""
    from tondo.app.backup.service.stored import is_stored, on_disk

    is_relative = not is_stored(place) and not on_disk(place).is_absolute()
    return str(on_disk(place).absolute()) if is_relative else place


def transfer(
    where: Annotated[Where, typer.Argument(help="Where they should be.")],
) -> None:
    """Move tables, models and resources to the servers in the settings, or back to the home."""
    from tondo.app.backup.service.transfer import transfer as move
    from tondo.app.installation.audit_log.record import PLATFORM, failure_on_record

    attempt = failure_on_record(platform(), PLATFORM, "state", "transfer", f"to {where}")
    with attempt, progress("transfer", in_logs=True) as advance:
        aside = move(platform(), advance, back=where is Where.home)
    if aside is None:
        note("next: remove state.url and storage.url from the settings")
    else:
        note(f"the former files are in {aside}; remove them when you no longer need them")

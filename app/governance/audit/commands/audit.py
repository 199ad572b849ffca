"""``tondo audit``: shows and verifies the audit log."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client
from tondo.app.errors import DamagedData, usage
from tondo.app.terminal.output import Columns, Output, OutputOption, echo, show_list
from tondo.app.terminal.text import format_count, format_short_time

if TYPE_CHECKING:
    from tondo.app.governance.audit.results import AuditLogEntry, AuditLogVerification

app = typer.Typer(help="Show and verify the audit log.", invoke_without_command=True)


@app.callback()
@with_options("audit")
def changes(
    context: typer.Context,
    reads: Annotated[
        bool, typer.Option("--reads", help="List who read which data, instead of the changes.")
    ] = False,
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """List changes and attempted changes with their outcomes, oldest first."""
    if context.invoked_subcommand is not None:
        return
    with usage():
        client = current_client()
        rows = (client.audit_reads if reads else client.audit)(**options)
    columns: Columns[AuditLogEntry] = {
        "TIME": lambda row: format_short_time(row["at"]),
        "WHO": lambda row: row["actor"] or "-",
        "ACTION": format_action,
        "OUTCOME": lambda row: row.get("outcome", "unknown"),
        "SUBJECT": lambda row: row["subject"],
        "WHAT": lambda row: row["what"],
        "REASON": lambda row: row["reason"],
    }
    show_list(rows, columns, output, none=f"No matching {'reads' if reads else 'changes'}.")
    if output is Output.table and not (reads or any(options.values())):
        readers = {row["actor"] for row in client.audit_reads(since="1d")}
        if readers:
            count = format_count(len(readers), "caller")
            echo(f"\n{count} read data in the last day. Run: tondo audit --reads --since 1d")


def format_action(row: AuditLogEntry) -> str:
    """Returns an entry's action without the " failed" suffix, which the outcome already shows."""
    action = row["action"]
    return action.removesuffix(" failed") if "outcome" in row else action


@app.command()
def verify(output: OutputOption = Output.table) -> None:
    """Check the audit logs of resources, models and the GenAI Gateway for tampering."""
    rows = current_client().verify_audit()
    columns: Columns[AuditLogVerification] = {
        "LOG": lambda row: row["log"],
        "ENTRIES": lambda row: row["entries"],
        "PROTECTED SINCE": lambda row: row["since"] or "the beginning",
        "PROBLEM": lambda row: row["problem"] or "none",
    }
    show_list(rows, columns, output, none="")
    if any(row["problem"] for row in rows):
        raise DamagedData("the audit log was altered", "Compare it with a backup.")

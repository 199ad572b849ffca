"""``tondo logs``: shows logs from all processes and nodes."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client, platform
from tondo.app.terminal.output import Columns, Output, OutputOption, echo, print_note, show_list
from tondo.app.terminal.text import format_short_time

if TYPE_CHECKING:
    from tondo.app.monitoring.diagnostics.results.status import LogEntry


@with_options("logs")
def logs(output: OutputOption = Output.table, **options: Any) -> None:
    """Show the warnings and errors of all processes, oldest first.

    Project members see only the logs for their own models, feature services and streams.
    """
    client, request = current_client(), options["request_id"]
    rows = client.logs(**options)
    if client._transport.is_local and platform().cluster() is None:
        print_note("The platform is down, so process logs are unavailable.")
    columns: Columns[LogEntry] = {
        "TIME": lambda row: format_short_time(row["at"]),
        "LEVEL": lambda row: row["level"],
        "SOURCE": lambda row: row["source"],
        "NODE": lambda row: row["node"] or "-",
        "TEXT": _format_message,
    }
    empty_message = (
        f"no log entries found for request {request}" if request else "no log entries found"
    )
    show_list(rows, columns, output, none=empty_message)
    if request and output is Output.table:
        for row in rows:
            if "error" in row["about"]:
                echo(f"\n{_format_error(row['about'])}")


def _format_error(fields: Mapping[str, Any]) -> str:
    """Formats an error's fields, followed by its traceback."""
    context = {name: value for name, value in fields.items() if name != "error"}
    lines = (
        "{}: {}".format(n, ", ".join(v) if isinstance(v, list) else v) for n, v in context.items()
    )
    return "\n".join([*lines, str(fields["error"]).strip()])


def _format_message(row: LogEntry) -> str:
    """Returns an entry's message, followed by the cause and hint from its traceback, if any."""
    error = str(row["about"].get("error", "")).strip().replace("\nHint: ", ". ").splitlines()
    text, cause = row["text"], "".join(error[-1:])
    reason = text.rpartition(": ")[2]
    kind, separator, detail = cause.partition(": ")
    if reason == f"raised {kind.rpartition('.')[2]}":
        return f"{text}{separator}{detail}"
    is_repeated = reason != text and cause.endswith(reason)
    return f"{text}: {cause}" if cause and not is_repeated else text

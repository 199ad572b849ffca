"""``tondo logs``: what the platform has logged, across processes and nodes."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.session import here, platform
from tondo.app.terminal.output import Columns, Output, OutputOption, brief, note, say, show_list

if TYPE_CHECKING:
    from tondo.app.diagnostics.results.status import LogEntry


def logs(
    request: Annotated[
        str,
        typer.Option(metavar="ID", help="Everything about the request with this id."),
    ] = "",
    since: Annotated[
        str, typer.Option(metavar="DURATION", help="Only lines of the last hours or days.")
    ] = "1d",
    output: OutputOption = Output.table,
) -> None:
    """Show the warnings and errors of all processes and nodes, oldest first.

    Members of a project get the lines about its models, feature services and streams.
    """
    from tondo.app.client.local import Store

    installation = here()
    rows = installation.logs(request, since)
    if isinstance(installation, Store) and platform().cluster() is None:
        note("The platform is down, so the logs of its processes were not read.")
    columns: Columns[LogEntry] = {
        "TIME": lambda row: brief(row["at"]),
        "LEVEL": lambda row: row["level"],
        "SOURCE": lambda row: row["source"],
        "NODE": lambda row: row["node"] or "-",
        "TEXT": _text,
    }
    none = f"nothing was logged about the request {request}" if request else "nothing was logged"
    show_list(rows, columns, output, none=none)
    if request and output is Output.table:
        for row in rows:
            if "error" in row["about"]:
                say(f"\n{_details(row['about'])}")


def _details(about: Mapping[str, Any]) -> str:
    """All that is known of an error, its traceback last."""
    known = {name: value for name, value in about.items() if name != "error"}
    texts = (
        "{}: {}".format(n, ", ".join(v) if isinstance(v, list) else v) for n, v in known.items()
    )
    return "\n".join([*texts, str(about["error"]).strip()])


def _text(row: LogEntry) -> str:
    """The message, with the last line of an error."""
    error = str(row["about"].get("error", "")).strip().splitlines()
    return ": ".join([row["text"], *error[-1:]])

"""``tondo watch``: streams changes to resources and model versions."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Annotated

import typer

from tondo.app.client.session import current_client
from tondo.app.errors import usage
from tondo.app.governance.audit.commands.audit import format_action
from tondo.app.terminal.output import Output, OutputOption, echo
from tondo.app.terminal.text import format_json, format_short_time, format_yaml, one_line

if TYPE_CHECKING:
    from tondo.app.governance.audit.results import WatchedChange


def watch(
    since: Annotated[
        str,
        typer.Option(
            metavar="TOKEN", help="Resume after this token. Use 'start' to replay all changes."
        ),
    ] = "now",
    output: OutputOption = Output.table,
) -> None:
    """Stream changes, and failed or denied attempts, until Ctrl-C.

    With -o json, each line includes a token. Pass it to --since to resume from that change.
    """
    with suppress(KeyboardInterrupt), usage():
        for change in current_client().watch(since):
            echo(_format_change(change, output))


def _format_change(change: WatchedChange, output: Output) -> str:
    if output is Output.json:
        return format_json(change, indent=False)
    if output is Output.yaml:
        return format_yaml([change])
    actor, details = change["actor"] or "-", [change["subject"], change["what"], change["reason"]]
    outcome = "" if change.get("outcome", "done") == "done" else f"[{change['outcome']}]"
    parts = [format_short_time(change["at"]), actor, format_action(change), outcome, *details]
    return one_line("  ".join(filter(None, parts)))

"""``tondo top``: a live platform overview in the terminal."""

from __future__ import annotations

import sys
import time
from contextlib import suppress
from typing import Annotated

import typer

from tondo.app.client.session import current_client
from tondo.app.terminal.output import Output, OutputOption, show_result
from tondo.app.terminal.text import escape_nested

_REFRESH_INTERVAL_S = 2.0


def top(
    once: Annotated[bool, typer.Option("--once", help="Print one snapshot and exit.")] = False,
    output: OutputOption = Output.table,
) -> None:
    """Watch issues, error budgets, traffic and streams until Ctrl-C.

    Prints a single snapshot if the output is not a terminal or the format is not table.
    """
    from rich.console import Console

    from tondo.app.monitoring.diagnostics.commands.top_page import render_overview, render_plain

    previous_overview = escape_nested(current_client().overview())
    time.sleep(_REFRESH_INTERVAL_S)  # rates and latencies are computed from two samples
    current_overview = escape_nested(current_client().overview())
    if once or output is not Output.table or not sys.stdout.isatty():
        show_result(
            current_overview, output, lambda: render_plain(previous_overview, current_overview)
        )
        return
    from rich.live import Live

    console = Console(highlight=False)
    with (
        suppress(KeyboardInterrupt),
        Live(
            render_overview(previous_overview, current_overview), console=console, screen=True
        ) as live,
    ):
        while True:
            time.sleep(_REFRESH_INTERVAL_S)
            previous_overview, current_overview = (
                current_overview,
                escape_nested(current_client().overview()),
            )
            live.update(render_overview(previous_overview, current_overview), refresh=True)

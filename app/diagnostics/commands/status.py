"""``tondo status`` and ``tondo doctor``."""

from __future__ import annotations

import typer

from tondo.app.client.next_hint import show_next
from tondo.app.client.session import here
from tondo.app.terminal.output import Output, OutputOption, fields, show_list


def status(output: OutputOption = Output.table) -> None:
    """Show what should run, what runs, and why they differ."""
    rows = here().status()
    columns = fields("process", "desired", "running", "why")
    show_list(rows, columns, output, none="The platform is down. Start it: tondo up")
    show_next()


def doctor(output: OutputOption = Output.table) -> None:
    """Check the installation and suggest fixes."""
    rows = here().doctor()
    columns = fields("check", "state", "found", "hint")
    show_list(rows, columns, output, none="Nothing was checked.")
    if any(row["state"] == "broken" for row in rows):
        raise typer.Exit(1)

"""The ``tondo status`` and ``tondo doctor`` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING

import typer

from tondo.app.client.next_hint import suggest_next_command
from tondo.app.client.session import current_client
from tondo.app.terminal.output import Columns, Output, OutputOption, show_list

if TYPE_CHECKING:
    from tondo.app.monitoring.diagnostics.results.status import DoctorFinding, ProcessStatus


def status(output: OutputOption = Output.table) -> None:
    """Show the state of each process and deployment."""
    rows = current_client().status()
    columns: Columns[ProcessStatus] = {
        "PROCESS": lambda row: row["process"],
        "DESIRED": lambda row: row["desired"],
        "RUNNING": lambda row: row["running"],
        "WHY": lambda row: row["why"],
    }
    show_list(rows, columns, output, none="The platform is down. Start it: tondo up")
    suggest_next_command()


def doctor(output: OutputOption = Output.table) -> None:
    """Check the installation and suggest fixes."""
    rows = current_client().doctor()
    columns: Columns[DoctorFinding] = {
        "CHECK": lambda row: row["check"],
        "STATE": lambda row: row["state"],
        "FOUND": lambda row: row["found"],
        "HINT": lambda row: row["hint"],
    }
    show_list(rows, columns, output, none="No checks were run.")
    if any(row["state"] == "broken" for row in rows):
        raise typer.Exit(1)

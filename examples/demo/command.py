"""The ``tondo demo`` command."""

from __future__ import annotations

import shutil
import sys
from typing import TYPE_CHECKING, Annotated

import typer

from tondo.app.client.session import platform
from tondo.app.terminal.output import Output, OutputOption, print_note, show_result
from tondo.app.terminal.progress import progress

if TYPE_CHECKING:
    from tondo.examples.demo import Report, Step


def demo(
    days: Annotated[int, typer.Option(min=1, help="Days of November 2013 data to replay.")] = 2,
    quick: Annotated[
        bool, typer.Option("--quick", help="Stop after the first prediction.")
    ] = False,
    retrain: Annotated[
        bool, typer.Option(help="Check for drift, retrain the model under load, and restart.")
    ] = True,
    output: OutputOption = Output.table,
) -> None:
    """Run the whole platform on real flights and print a report."""
    from tondo.examples.demo import run_demo

    with progress("demo") as advance:
        report = run_demo(
            platform(),
            days=days,
            advance=advance,
            tell=_print_step,
            quick=quick,
            retrains=retrain,
        )
    show_result(report.data(), output, lambda: _format_report(report))
    print_note(f"Also written: {platform().home.reports}/demo.md, demo.json")
    raise typer.Exit(0 if report.held else 1)


def _print_step(step: Step) -> None:
    from tondo.examples.demo.report import format_step_line

    print_note(format_step_line(step))


def _format_report(report: Report) -> str:
    from tondo.examples.demo.report import format_lines, format_table

    if sys.stdout.isatty():
        return format_table(report, shutil.get_terminal_size().columns)
    return "\n".join(format_lines(report))

"""The ``tondo backtest`` command."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client, parse_pairs
from tondo.app.models.runs import (
    FamilyArgument,
    LocalOption,
    TrainingProjectOption,
    run_training,
)
from tondo.app.terminal.output import Output, OutputOption, print_note, show_result


@with_options("Backtest")
def backtest(
    model: FamilyArgument,
    settings: Annotated[
        list[str] | None,
        typer.Option("--set", metavar="K=V", help="A training parameter; may be repeated."),
    ] = None,
    out: Annotated[
        list[Path] | None,
        typer.Option(help="Write the report to a .html, .md or .json file; may be repeated."),
    ] = None,
    predictions: Annotated[
        Path | None, typer.Option(help="Write the scored rows to a Parquet file.")
    ] = None,
    project: TrainingProjectOption = None,
    local: LocalOption = None,
    output: OutputOption = Output.table,
    json: Annotated[bool, typer.Option("--json", help="Alias for -o json.")] = False,
    **options: Any,
) -> None:
    """Measure how a regularly retrained model would have done.

    At each date, it trains on the rows and labels known then, and scores the following period. No
    version is registered. Repeat the command to resume after an interruption.
    """
    from tondo.app.models.backtests.service.reports import format_report

    result = current_client()._run_backtest(
        lambda request: run_training("backtest", model, request, project, is_local=local),
        {**options, "applied": project is None},
        parse_pairs(settings or (), "--set"),
        out or [],
        predictions,
    )
    show_result(result, Output.json if json else output, lambda: format_report(result))
    for path in out or ():
        print_note(f"report: {path}")

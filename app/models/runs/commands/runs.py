"""The ``tondo runs`` commands, which inspect and cancel training runs."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from tondo.app.client.session import current_client
from tondo.app.errors import usage
from tondo.app.terminal.output import Columns, Output, OutputOption, echo, show_list, show_result
from tondo.app.terminal.progress import progress
from tondo.app.terminal.text import (
    align_columns,
    format_cell,
    format_count,
    format_short_time,
    format_yaml,
)

if TYPE_CHECKING:
    from tondo.app.models.runs.results import ListedRun, RunComparison, RunDetails, RunState

app = typer.Typer(help="Find, compare and cancel training runs.", no_args_is_help=True)

_MAX_RUNS = 10_000
"""The maximum number of recent runs to filter and sort."""
RunArgument = Annotated[
    str,
    typer.Argument(metavar="RUN", help="A run ID, an ID suffix, or the run's model version."),
]


@app.command("list")
def list_runs(
    model: Annotated[str | None, typer.Argument(help="Filter by model family.")] = None,
    where: Annotated[
        list[str] | None,
        typer.Option(
            metavar="CONDITION", help="A filter such as 'auc>0.7' or by=robin; may be repeated."
        ),
    ] = None,
    sort: Annotated[
        str, typer.Option(metavar="NAME", help="Sort by a metric, parameter or other value.")
    ] = "",
    limit: Annotated[int | None, typer.Option(min=1, help="Maximum number of runs.")] = None,
    output: OutputOption = Output.table,
) -> None:
    """List training runs, newest first."""
    from tondo.app.models.runs.service import run_search

    rows = current_client().runs(model or "", _MAX_RUNS)
    with usage():
        matches = run_search.filter_runs(rows, where or ())
        matches = run_search.sort_runs(matches, sort) if sort else matches
    columns: Columns[ListedRun] = {
        "RUN": lambda row: row["run"],
        "PHASE": lambda row: row["phase"],
        "VERSION": lambda row: row["version"],
        "METRIC": lambda row: row["metric"],
        "VALUE": lambda row: row["value"],
        **({sort.upper(): lambda row: run_search.get_run_value(row, sort)} if sort else {}),
        "BEGAN": lambda row: format_short_time(row["began"]),
        "SECONDS": lambda row: row["seconds"],
        "BY": lambda row: row["by"],
    }
    empty_message = "No matching runs." if rows else "No runs yet. Train a model: tondo train MODEL"
    show_list(matches[:limit], columns, output, none=empty_message)


@app.command()
def show(run: RunArgument, output: OutputOption = Output.table) -> None:
    """Show a run's details."""
    data = current_client().run(run)
    show_result(data, output, lambda: _format_details(data))


@app.command()
def compare(
    names: Annotated[list[str], typer.Argument(metavar="RUN RUN…", help="Two or more runs.")],
    equal: Annotated[bool, typer.Option("--equal", help="Include equal values.")] = False,
    out: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="Write the runs' curves to a .html, .md or .json file."),
    ] = None,
    output: OutputOption = Output.table,
) -> None:
    """Compare the parameters, code, data and metrics of runs."""
    from tondo.app.models.runs.service import run_search

    runs = [current_client().run(name) for name in names]
    if out is not None:
        from tondo.app.models.runs.service.curve_report import write_curve_report

        write_curve_report(out, runs)
    data = run_search.compare(runs)
    show_result(data, output, lambda: _format_comparison(names, data, show_equal=equal))


@app.command()
def follow(run: RunArgument, output: OutputOption = Output.table) -> None:
    """Show a run's progress until it finishes.

    Ctrl-C stops this command without canceling the run.
    """
    name = current_client().run(run)["run"]
    with progress(name, in_logs=True) as on_progress:
        row = current_client().follow_run(name, on_progress)
    show_result(row, output, lambda: _format_status(row))


@app.command()
def cancel(run: RunArgument, output: OutputOption = Output.table) -> None:
    """Cancel a training run without registering a version."""
    from tondo.app.catalog.run_phases import ACTIVE_PHASES

    run_details = current_client().run(run)
    name = run_details["run"]
    if run_details["phase"] not in ACTIVE_PHASES:
        echo(f"nothing to do: {name} has already finished ({run_details['phase'].lower()})")
        return
    with progress(f"cancel {name}"):
        row = current_client().cancel_run(name)
    show_result(row, output, lambda: _format_status(row))


def _format_details(run: RunDetails) -> str:
    shortened: dict[str, object] = {"began": format_short_time(run["began"])}
    if "curves" in run:
        shortened["curves"] = {
            name: f"{format_cell(points[-1][1])} at step {points[-1][0]}"
            for name, points in run["curves"].items()
        }
    return format_yaml({**run, **shortened})


def _format_status(row: RunState) -> str:
    return f"{row['run']}: {row['phase'].lower()}: {row['message']}"


def _format_comparison(names: list[str], data: RunComparison, *, show_equal: bool) -> str:
    rows = [[row["name"], *map(format_cell, row["values"])] for row in data["different"]]
    if show_equal:
        rows += [
            [name, *[format_cell(value)] * len(names)] for name, value in data["equal"].items()
        ]
    lines = align_columns([["VALUE", *names], *rows]) if rows else ["no difference"]
    if data["equal"] and not show_equal:
        lines.append(
            f"{format_count(len(data['equal']), 'identical value')} hidden (show with --equal)"
        )
    return "\n".join(lines)

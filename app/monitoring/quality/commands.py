"""``tondo monitor``: drift and live quality."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client, platform
from tondo.app.terminal.output import Output, OutputOption, print_note, show_list, show_result
from tondo.app.terminal.progress import progress
from tondo.app.terminal.text import align_columns, format_short_time

if TYPE_CHECKING:
    from tondo.app.monitoring.quality.results.drift import (
        ColumnDrift,
        MonitorCheck,
        SourceFreshness,
    )
    from tondo.app.monitoring.quality.results.quality import VersionQuality

app = typer.Typer(help="Check data drift and live model quality.", no_args_is_help=True)


@app.command()
def check(
    name: Annotated[str, typer.Argument(help="The name of a monitor.")],
    until: Annotated[
        str | None,
        typer.Option(metavar="TIME", help="The end of the monitor's window. Default: now."),
    ] = None,
    acts: Annotated[
        bool,
        typer.Option("--act", help="Record the result, and start a run if a rule triggers one."),
    ] = False,
    also: Annotated[
        list[str] | None, typer.Option(hidden=True, help="Other monitors to check first.")
    ] = None,
    output: OutputOption = Output.table,
) -> None:
    """Compare recent data with a model's training data.

    Also shows whether the monitor's rules would trigger retraining.
    """
    if not acts:
        result = current_client().check_monitor(name, until)
        show_result(result, output, lambda: _format_check(result))
        return
    for monitor in also or ():
        try:
            _check_and_act(monitor, until)
        except Exception as error:  # recorded in the monitor's status; continue with the rest
            print_note(f"{monitor}: {getattr(error, 'what', error)}")
    data = _check_and_act(name, until)
    show_result(data, output, lambda: _format_check(data))


def _check_and_act(name: str, until: str | None) -> MonitorCheck:
    """Checks a monitor, records the result and applies its rules, like a scheduled check."""
    from tondo.app.monitoring.quality.service.monitor_checks import check_monitor
    from tondo.app.operations.requests import parse_cutoff

    end = parse_cutoff(platform().clock, until)
    with progress(f"monitor {name}") as on_progress:
        full_name = platform().resolve_name("Monitor", name)
        return check_monitor(platform(), full_name, end, on_progress, acts=True)


@app.command()
@with_options("quality")
def quality(
    family: Annotated[str, typer.Argument(help="A model family.")],
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """Evaluate each version's logged predictions against ground truth."""
    scores = current_client().quality(family, **options)
    names = list(dict.fromkeys(name for row in scores["versions"] for name in row["metrics"]))
    columns: dict[str, Callable[[VersionQuality], object]] = {
        "VERSION": lambda row: row["version"],
        "TABLE": lambda row: row.get("table"),
        "FROM": lambda row: format_short_time(row["from"]),
        "PREDICTIONS": lambda row: row["predictions"],
        "SAMPLED": lambda row: row.get("sampled", row["predictions"]),
        "LABELLED": lambda row: row["labelled"],
        "PENDING": lambda row: row["pending"]["count"],
        "COMPLETE BY": lambda row: format_short_time(row["pending"]["last"]),
        **{name.upper(): _metric_getter(name) for name in names},
    }
    if not any("table" in row for row in scores["versions"]):
        del columns["TABLE"]
    if not any("sampled" in row for row in scores["versions"]):
        del columns["SAMPLED"]
    if not any("pending" in row and row["pending"]["count"] for row in scores["versions"]):
        del columns["PENDING"], columns["COMPLETE BY"]
    metric = scores["metric"]
    if any(metric in row["expected"] for row in scores["versions"]):
        columns[f"{metric.upper()} EXPECTED"] = lambda row: row["expected"].get(metric)
    if output is Output.table:
        show_list(scores["versions"], columns, output, none="")
        for version, remark in {r["version"]: r.get("remark") for r in scores["versions"]}.items():
            if remark:
                print_note(f"version {version} could not be evaluated: {remark}")
        for note in scores.get("notes", ()):
            print_note(note)
    else:
        show_result(scores, output, str)


def _metric_getter(name: str) -> Callable[[VersionQuality], float | None]:
    return lambda row: row["metrics"].get(name)


def _format_check(data: MonitorCheck) -> str:
    freshness_lines = [_format_freshness(source) for source in data["freshness"]]
    header = ["COLUMN", "SEGMENT", "DRIFTED", "PSI", "ABOVE"]
    header += ["MISSING", "IN TRAINING", "NEW", "EXPECTED"]
    rule_lines = [
        f"Rule/{n}: {rule['decision']}: {rule['why']}" for n, rule in data["rules"].items()
    ]
    rule_lines += [f"started {data['run']}"] if data.get("run") else []
    table = (
        align_columns([header, *map(_format_column, data["columns"])]) if data["columns"] else []
    )
    return "\n".join([data["text"], *table, *freshness_lines, *rule_lines])


def _format_freshness(source: SourceFreshness) -> str:
    if source["stale"]:
        return f"{source['source']}: STALE, no events within the monitor's freshness limit"
    return f"{source['source']}: newest event arrived at {format_short_time(source['newest'])}"


def _format_column(column: ColumnDrift) -> list[str]:
    # The threshold of a column without values is infinite, which JSON stores as null.
    has_psi = column["psiThreshold"] not in (None, float("inf"))
    return [
        column["column"],
        column["segment"] or "-",
        "yes" if column["drifted"] else "no",
        f"{column['psi']:.4f}" if has_psi else "-",
        f"{column['psiThreshold']:.4f}" if has_psi else "-",
        f"{column['missing']:.2%}",
        f"{column['missingReference']:.2%}",
        "-" if column.get("outside") is None else f"{column['outside']:.2%}",
        "-" if column.get("outsideExpected") is None else f"{column['outsideExpected']:.2%}",
    ]

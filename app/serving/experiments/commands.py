"""``tondo experiment``: reports on, adapts and ends experiments."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client
from tondo.app.terminal.output import Output, OutputOption, print_note, show_result
from tondo.app.terminal.progress import progress
from tondo.app.terminal.text import align_columns, format_cell, format_short_time

if TYPE_CHECKING:
    from tondo.app.serving.experiments.results import ArmComparison, ExperimentReport

app = typer.Typer(help="Compare versions of a served model.", no_args_is_help=True)


@app.command("report")
@with_options("experiment")
def report_command(
    name: Annotated[str, typer.Argument(help="The name of an experiment.")],
    html: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Also write an HTML report with charts.")
    ] = None,
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """Validate an experiment's traffic assignment and show which arm is better."""
    with progress(f"report {name}"):
        result = current_client().experiment(name, **options)
    show_result(result, output, lambda: _format_report(result))
    if html is not None:
        from tondo.app.serving.experiments.service.page import write_report

        print_note(f"wrote {write_report(html, result)}")


@app.command()
@with_options("decide")
def decide(
    name: Annotated[str, typer.Argument(help="The name of a running experiment.")],
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """End an experiment and deploy the chosen arm's version."""
    result = current_client().decide(name, **options)
    text = (
        f"Experiment/{result['experiment']} has ended, "
        f"and Deployment/{result['deployment']} now targets version {result['version']}"
    )
    show_result(result, output, lambda: text)


@app.command()
def adapt(
    name: Annotated[str, typer.Argument(help="The name of a running experiment.")],
    output: OutputOption = Output.table,
) -> None:
    """Shift traffic toward the better arms now, without waiting for an automatic update."""
    result = current_client().adapt(name)
    rows = [
        [arm, f"{fraction:.1%}", format_cell(result["best"].get(arm))]
        for arm, fraction in result["shares"].items()
    ]
    show_result(result, output, lambda: "\n".join(align_columns([["ARM", "SHARE", "BEST"], *rows])))


def _format_report(report: ExperimentReport) -> str:
    sample_ratio = report["sampleRatio"]
    header = ["ARM", "VERSIONS", "UNITS", *(["SHARE"] if sample_ratio is not None else [])]
    arm_rows = [
        [arm["arm"], format_cell(arm["versions"]), f"{arm['units']:,}", f"{arm['share']:.0%}"]
        for arm in report["arms"]
    ]
    lines = [decision["text"] for decision in report["decisions"]]
    lines += ["", *align_columns([header, *(row[: len(header)] for row in arm_rows)])]
    comparisons = [*report["metrics"], *report["segments"]]
    if comparisons:
        names = ["METRIC", "ARM", "SEGMENT", "UNITS", "CONTROL", "DIFFERENCE", "LOW", "HIGH", "P"]
        lines += ["", *align_columns([names, *map(_format_comparison, comparisons)])]
    if pending := report.get("pending"):
        rows = [
            [name, f"{units['count']:,}", *map(format_short_time, (units["first"], units["last"]))]
            for name, units in pending.items()
        ]
        lines += ["", *align_columns([["METRIC", "PENDING UNITS", "NEXT", "COMPLETE BY"], *rows])]
    if notes := report.get("notes"):
        lines += ["", *notes]
    return "\n".join(lines)


def _format_comparison(row: ArmComparison) -> list[str]:
    values = row["control"], row["difference"], row["low"], row["high"]
    p_value = row["pValue"]
    return [
        *(row["metric"], row["arm"], row["segment"] or "-"),
        f"{row['units'][0]:,}+{row['units'][1]:,}",
        *map(format_cell, values),
        "-" if p_value is None else "<0.0001" if p_value < 0.0001 else f"{p_value:.4f}",
    ]

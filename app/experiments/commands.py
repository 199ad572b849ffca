"""``tondo experiment``: whether another version is better, and for whom."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from tondo.app.client.session import here
from tondo.app.terminal.output import Output, OutputOption, aligned, cell, note, show_one
from tondo.app.terminal.progress import progress

if TYPE_CHECKING:
    from tondo.app.experiments.results import ArmComparison, ExperimentReport

app = typer.Typer(help="Compare versions of a served model.", no_args_is_help=True)


@app.command("report")
def report_command(
    name: Annotated[str, typer.Argument(help="An experiment.")],
    until: Annotated[
        str | None, typer.Option(metavar="TIME", help="Only data before this time.")
    ] = None,
    segment: Annotated[
        str, typer.Option(metavar="FIELD", help="Also compare each value of a key or field.")
    ] = "",
    html: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Also write a page with charts.")
    ] = None,
    output: OutputOption = Output.table,
) -> None:
    """Show which arm is better, after checking that the assignment is sound."""
    with progress(f"report {name}"):
        result = here().experiment(name, until=until, segment=segment)
    show_one(result, output, lambda: _text(result))
    if html is not None:
        from tondo.app.experiments.service.page import write_report

        note(f"wrote {write_report(html, result)}")


@app.command()
def decide(
    name: Annotated[str, typer.Argument(help="An experiment that is running.")],
    arm: Annotated[str, typer.Option(help="The arm whose version should get all traffic.")],
    reason: Annotated[str, typer.Option(help="The reason, for the record.")],
    output: OutputOption = Output.table,
) -> None:
    """End an experiment, and deploy the version of one of its arms."""
    made = here().decide(name, arm, reason)
    text = (
        f"Experiment/{made['experiment']} has ended, "
        f"and Deployment/{made['deployment']} wants version {made['version']}"
    )
    show_one(made, output, lambda: text)


@app.command()
def adapt(
    name: Annotated[str, typer.Argument(help="An experiment that is running.")],
    output: OutputOption = Output.table,
) -> None:
    """Give the arms that do better a larger share, as a running platform does automatically."""
    made = here().adapt(name)
    rows = [
        [arm, f"{share:.1%}", cell(made["best"].get(arm))] for arm, share in made["shares"].items()
    ]
    show_one(made, output, lambda: "\n".join(aligned([["ARM", "SHARE", "BEST"], *rows])))


def _text(report: ExperimentReport) -> str:
    ratio = report["sampleRatio"]
    header = ["ARM", "VERSIONS", "UNITS", *(["SHARE"] if ratio is not None else [])]
    arms = [
        [arm["arm"], cell(arm["versions"]), f"{arm['units']:,}", f"{arm['share']:.0%}"]
        for arm in report["arms"]
    ]
    lines = [decision["text"] for decision in report["decisions"]]
    lines += ["", *aligned([header, *(row[: len(header)] for row in arms)])]
    compared = [*report["metrics"], *report["segments"]]
    if compared:
        names = ["METRIC", "ARM", "SEGMENT", "UNITS", "CONTROL", "DIFFERENCE", "LOW", "HIGH", "P"]
        lines += ["", *aligned([names, *map(_cells, compared)])]
    return "\n".join(lines)


def _cells(row: ArmComparison) -> list[str]:
    values = row["control"], row["difference"], row["low"], row["high"]
    chance = row["pValue"]
    return [
        *(row["metric"], row["arm"], row["segment"] or "-"),
        f"{row['units'][0]:,}+{row['units'][1]:,}",
        *map(cell, values),
        "-" if chance is None else "<0.0001" if chance < 0.0001 else f"{chance:.4f}",
    ]

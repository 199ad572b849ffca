"""Draws the curves of several runs, with one chart for each name."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from tondo.app.errors import BadInput
from tondo.app.models.runs.results import RunDetails
from tondo.app.reports.files import check_report_path, write_report_file
from tondo.app.reports.pages import render_page
from tondo.app.terminal.text import format_cell
from tondo.training.evaluation_page.charts import Axis, Chart, Point, Series, fit_axis
from tondo.training.results import Curves

_COLORS = 8
"""The template's number of colors, after which it repeats them with dashes."""
_MAX_POINTS = 1_000


def write_curve_report(path: Path, runs: Sequence[RunDetails]) -> Path:
    """Writes the runs' curves to a page, Markdown or JSON. Raises BadInput if they have none."""
    check_report_path(path)
    curves = {_label(run): run.get("curves", {}) for run in runs}
    if not any(curves.values()):
        raise BadInput(
            "none of these runs has a curve",
            "Wait for them to finish. A step of your own adds one with context.log(epoch, loss=…).",
        )
    return write_report_file(
        path,
        {run["run"]: run.get("curves", {}) for run in runs},
        html=lambda: render_page(
            Path(__file__).with_name("curves.html"),
            charts=[*_charts(curves)],
            without=[label for label, each in curves.items() if not each],
        ),
        markdown=lambda: "\n".join(_table(curves)),
    )


def _label(run: RunDetails) -> str:
    is_own_version = run["version"] and not run.get("result", {}).get("nothingToDo")
    return f"{run['model']}:{run['version']}" if is_own_version else run["run"]


def _charts(curves: Mapping[str, Curves]) -> Iterator[Chart]:
    for name in dict.fromkeys(name for each in curves.values() for name in each):
        series = []
        for index, (label, each) in enumerate(curves.items()):
            if points := _thin([(x, y) for x, y in each.get(name, ()) if y is not None]):
                kind = f"run color-{index % _COLORS}{' dashed' * (index // _COLORS % 2)}"
                series.append(Series(label, points, kind, dots=len(points) == 1))
        if series:
            steps, values = zip(*(point for line in series for point in line.points), strict=True)
            start = min(0, *steps)
            x_axis = Axis("round, epoch or step", start, max(start + 1, *steps))
            yield Chart(name, x_axis, fit_axis(name, values), series)


def _thin(points: list[Point]) -> list[Point]:
    """Keeps the ends of a long curve, and the lowest and highest point of each stretch."""
    if len(points) <= _MAX_POINTS:
        return points
    size = 2 * len(points) // _MAX_POINTS + 1
    stretches = (points[start : start + size] for start in range(0, len(points), size))
    extremes = {pick(each, key=lambda p: p[1]) for each in stretches for pick in (min, max)}
    return sorted({points[0], points[-1], *extremes})


def _table(curves: Mapping[str, Curves]) -> Iterator[str]:
    yield "| run | curve | last step | last | lowest | highest |"
    yield "| --- | --- | ---: | ---: | ---: | ---: |"
    for label, each in curves.items():
        for name, points in each.items():
            values = [value for _, value in points if value is not None]
            numbers = *points[-1], min(values, default=None), max(values, default=None)
            cells = label, name.replace("|", r"\|"), *map(format_cell, numbers)
            yield f"| {' | '.join(cells)} |"

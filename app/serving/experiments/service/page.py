"""Renders an experiment report as a self-contained HTML page."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

from tondo.app.serving.experiments.results import ArmComparison, ExperimentReport
from tondo.app.serving.experiments.service.comparing import BETTER, BROKEN, WORSE
from tondo.app.times import parse_time
from tondo.features.durations import DAY
from tondo.features.system.privacy import write_private_text
from tondo.training.evaluation_page.charts import Axis, Chart, Series, fit_axis
from tondo.training.evaluation_page.rendering import load_template

_CSS_CLASSES = {BETTER: "good", WORSE: "bad", BROKEN: "bad"}


class _ComparisonWithBar(ArmComparison):
    left: float
    width: float


def write_report(path: Path, report: ExperimentReport) -> Path:
    """Writes a report as HTML and returns the path."""
    write_private_text(path, render_report_page(report))
    return path


def render_report_page(report: ExperimentReport) -> str:
    """Renders a report as HTML."""
    primary_metric = report["metrics"][0]["metric"] if report["metrics"] else ""
    context = {
        **report,
        "looks": _CSS_CLASSES,
        "rows": list(_add_interval_bars(report["metrics"])),
        "segment_rows": list(_add_interval_bars(report["segments"])),
        "charts": list(_timeline_charts(report, primary_metric)),
    }
    return load_template(Path(__file__).with_name("page.html")).render(context)


def _add_interval_bars(
    comparisons: Sequence[ArmComparison],
) -> Iterator[ArmComparison | _ComparisonWithBar]:
    """Adds the position of each confidence interval's bar, as a percentage centered on 50."""
    extents: dict[str, float] = {}
    for row in comparisons:
        if row["low"] is not None and row["high"] is not None:
            extent = max(abs(row["low"]), abs(row["high"]))
            extents[row["metric"]] = max(extents.get(row["metric"], 0.0), extent)
    for row in comparisons:
        extent = extents.get(row["metric"], 0.0)
        if row["low"] is None or row["high"] is None or not extent:
            yield row
            continue
        left, right = (round(50 + 48 * end / extent, 1) for end in (row["low"], row["high"]))
        bar: _ComparisonWithBar = {**row, "left": left, "width": max(0.5, round(right - left, 1))}
        yield bar


def _timeline_charts(report: ExperimentReport, metric: str) -> Iterator[Chart]:
    """Yields one chart per arm, showing its effect on the primary metric over time."""
    start = parse_time(report["from"])
    for arm, timeline in report["course"].items():
        if len(timeline) < 2:
            continue
        days = [(timestamp - start) / DAY for timestamp, *_ in timeline]
        _, *columns = zip(*timeline, strict=True)
        estimate, low, high = ([*zip(days, values, strict=True)] for values in columns)
        yield Chart(
            f"{metric}: {arm} compared with the control",
            Axis("days since the first prediction", 0.0, days[-1]),
            fit_axis("difference", [0.0, *(y for _, y in low), *(y for _, y in high)]),
            [
                Series("difference", estimate),
                Series("confidence interval", [*low, *reversed(high)], "reference"),
            ],
            "The difference is significant once the dashed interval excludes zero.",
        )

"""The report of an experiment as one HTML page that needs nothing else."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

from tondo.app.experiments.results import ArmComparison, ExperimentReport
from tondo.app.experiments.service.comparing import BETTER, BROKEN, WORSE
from tondo.app.times import read_moment
from tondo.features.durations import DAY
from tondo.training.evaluation_page.charts import Axis, Chart, Series, axis_of
from tondo.training.evaluation_page.rendering import template

_LOOKS = {BETTER: "good", WORSE: "bad", BROKEN: "bad"}


class _ComparisonWithBar(ArmComparison):
    left: float
    width: float


def write_report(path: Path, report: ExperimentReport) -> Path:
    """Writes the page of a report."""
    path.write_text(report_page(report), encoding="utf-8")
    return path


def report_page(report: ExperimentReport) -> str:
    """The page of a report as HTML."""
    first = report["metrics"][0]["metric"] if report["metrics"] else ""
    page = {
        **report,
        "looks": _LOOKS,
        "rows": list(_with_bars(report["metrics"])),
        "segment_rows": list(_with_bars(report["segments"])),
        "charts": list(_charts(report, first)),
    }
    return template(Path(__file__).with_name("page.html")).render(page)


def _with_bars(compared: Sequence[ArmComparison]) -> Iterator[ArmComparison | _ComparisonWithBar]:
    """Comparisons with the place of their interval in per cent; the middle is no difference."""
    reach: dict[str, float] = {}
    for each in compared:
        if each["low"] is not None and each["high"] is not None:
            most = max(abs(each["low"]), abs(each["high"]))
            reach[each["metric"]] = max(reach.get(each["metric"], 0.0), most)
    for each in compared:
        most = reach.get(each["metric"], 0.0)
        if each["low"] is None or each["high"] is None or not most:
            yield each
            continue
        left, right = (round(50 + 48 * end / most, 1) for end in (each["low"], each["high"]))
        bar: _ComparisonWithBar = {**each, "left": left, "width": max(0.5, round(right - left, 1))}
        yield bar


def _charts(report: ExperimentReport, metric: str) -> Iterator[Chart]:
    """How the difference in the first metric became clearer with time."""
    start = read_moment(report["from"])
    for arm, course in report["course"].items():
        if len(course) < 2:
            continue
        days = [(moment - start) / DAY for moment, *_ in course]
        _, *columns = zip(*course, strict=True)
        middle, low, high = ([*zip(days, values, strict=True)] for values in columns)
        yield Chart(
            f"{metric}: {arm} compared with the control",
            Axis("days since the first answer", 0.0, days[-1]),
            axis_of("difference", [0.0, *(y for _, y in low), *(y for _, y in high)]),
            [
                Series("difference", middle),
                Series("confidence interval", [*low, *reversed(high)], "reference"),
            ],
            "There is a difference once the dashed lines leave out zero, however often one looks.",
        )

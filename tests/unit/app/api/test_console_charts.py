"""Charts and graphs of the console: numbers as Prometheus would give them, names as people do."""

from __future__ import annotations

import math
from typing import Any

import pytest

from tests.support.training.learnable_flights import flights_library
from tondo.app.api.console.charts import TimeAxis, build_slo_charts, build_time_chart, merge_lines
from tondo.app.api.console.deployment_charts import histogram_median
from tondo.app.api.console.drift_table import drift_table
from tondo.app.api.console.lineage_layout import layout_lineage
from tondo.app.api.recent_metrics import (
    RESOLUTION,
    RETENTION,
    MetricLine,
    RecentMetrics,
    estimate_quantile,
)
from tondo.app.data.discovery.service.graph import build_lineage_graph
from tondo.app.data.discovery.service.search import index_library
from tondo.app.errors import NotFound
from tondo.app.monitoring.slo.policy.service_levels import SloCounts
from tondo.features.durations import MINUTE
from tondo.training.package import Bins

REQUESTS, LATENCY, BUSY = "tondo_requests_total", "tondo_latency_ms", "tondo_busy_share"
NOW = 1_800_000_000_000_000 // RESOLUTION * RESOLUTION


def recent() -> RecentMetrics:
    """Nothing yet, of three metrics."""
    return RecentMetrics({REQUESTS: ["status"], LATENCY: ["route"], BUSY: []})


def counted(worker: str, status: int, value: float) -> str:
    """A counter as Ray exports it."""
    return f'ray_{REQUESTS}{{WorkerId="{worker}",status="{status}"}} {value}'


def test_counters_become_rates_over_all_processes() -> None:
    """What was counted before the first look is not new, and a process that restarts loses none."""
    metrics = recent()
    metrics.add([counted("a", 200, 1_000), "# HELP other", 'ray_other{status="200"} 9'], NOW)
    metrics.add([counted("a", 200, 1_060), counted("b", 200, 60)], NOW + RESOLUTION)
    metrics.add(
        [counted("a", 200, 30), counted("b", 200, 90), counted("b", 500, 6)], NOW + 2 * RESOLUTION
    )
    assert metrics.lines(REQUESTS, NOW + 3 * RESOLUTION) == [
        MetricLine(("200",), ((NOW, 0.0), (NOW + RESOLUTION, 2.0), (NOW + 2 * RESOLUTION, 1.0))),
        MetricLine(("500",), ((NOW + 2 * RESOLUTION, 0.1),)),
    ]
    assert metrics.lines(REQUESTS, NOW + RESOLUTION)[0].points == ((NOW, 0.0),), (
        "a minute is not over"
    )
    metrics.add([counted("a", 200, 30)], NOW + RETENTION + 2 * RESOLUTION)
    assert [at for at, _ in metrics.lines(REQUESTS, NOW + 2 * RETENTION)[0].points] == [
        NOW + RETENTION + 2 * RESOLUTION
    ]


@pytest.mark.parametrize("gap", [RESOLUTION, 2 * RETENTION])
def test_the_first_counts_after_an_idle_time_are_charted(gap: int) -> None:
    """Ray exports no counter before its first increase, so that increase is not a baseline."""
    metrics = recent()
    metrics.add([], NOW)
    metrics.add([counted("a", 200, 120)], NOW + gap)
    assert metrics.lines(REQUESTS, NOW + gap + RESOLUTION) == [
        MetricLine(("200",), ((NOW + gap, 2.0),))
    ]


@pytest.mark.parametrize(
    ("counts", "median"),
    [((0, 10, 0), 0.5), ((10, 10, 0), 0.2), ((1, 0, 9), 0.8), ((9, 0, 1), 0.2)],
)
def test_the_median_score_lies_within_the_known_edges(counts: Any, median: float) -> None:
    """Beyond them, nothing better is known."""
    assert histogram_median(Bins((0.2, 0.8), (1, 1, 1)), counts) == pytest.approx(median)


def test_histograms_become_quantiles_and_gauges_keep_the_worst() -> None:
    """A route that nobody used has no latency."""
    metrics = recent()

    def exported(few: int, many: int) -> list[str]:
        ends = {"1.0": few, "5.0": many, "+Inf": many}
        used = [f'ray_{LATENCY}_bucket{{route="p",le="{end}"}} {n}' for end, n in ends.items()]
        return [*used, f'ray_{LATENCY}_bucket{{route="q",le="+Inf"}} 0', f"ray_{BUSY} {few / 100}"]

    metrics.add(exported(0, 0), NOW)
    metrics.add(exported(50, 100), NOW + RESOLUTION)
    metrics.add(exported(10, 100), NOW + RESOLUTION + 1)
    median, slow = metrics.lines(LATENCY, NOW + 2 * RESOLUTION)
    assert (median.labels, slow.labels) == (("median",), ("p99",))
    assert slow.points[0][1] == pytest.approx(4.92, abs=0.2)
    assert {line.labels for line in metrics.lines(LATENCY, NOW + 2 * RESOLUTION, by=1)} == {
        ("p", "median"),
        ("p", "p99"),
    }
    assert metrics.lines(BUSY, NOW + 2 * RESOLUTION) == [
        MetricLine((), ((NOW, 0.0), (NOW + RESOLUTION, 0.5)))
    ]


@pytest.mark.parametrize(
    ("share", "wanted"), [(0.0, 0.0), (0.25, 0.5), (0.5, 1.0), (0.75, 3.0), (0.9, 4.2), (0.99, 5.0)]
)
def test_quantiles_lie_within_their_bucket(share: float, wanted: float) -> None:
    """Between its ends in proportion; beyond the last one, nothing better is known than that."""
    buckets = [(1.0, 50.0), (5.0, 100.0)] if share < 0.95 else [(5.0, 90.0), (math.inf, 100.0)]
    assert estimate_quantile(buckets, share) == pytest.approx(wanted)


def test_time_has_round_marks() -> None:
    """Minutes within hours, days within weeks."""
    hours = TimeAxis("", 1_000_003.0, 1_000_183.0)
    assert [hours.text(tick) for tick in hours.ticks()] == ["11:00", "12:00", "13:00"]
    weeks = TimeAxis("", 0.0, 14 * 1_440.0)
    assert [weeks.text(tick) for tick in weeks.ticks()] == ["Jan 1", "Jan 8", "Jan 15"]


def test_charts_show_the_highest_lines() -> None:
    """At most as many as there are colours; one point is no line."""
    lines = [MetricLine((f"m{n}",), ((0, n), (MINUTE, n))) for n in range(10)]
    chart = build_time_chart("Requests", "per second", lines)
    assert chart is not None
    assert [series.name for series in chart.series] == ["m9", "m8", "m7", "m6", "m5", "m4"]
    assert len({series.kind for series in chart.series}) == 6
    assert build_time_chart("Requests", "per second", [MetricLine((), ((0, 1.0),))]) is None
    assert merge_lines(lines, lambda labels: str(int(labels[0][1:]) // 5))[1].points[0] == (0, 35)


def test_levels_are_shares_of_all_requests() -> None:
    """Late answers are a share of the answers, failures one of everything."""
    course = [
        (5 * n * MINUTE, counts) for n, counts in enumerate([SloCounts(90, 10, 9), SloCounts()])
    ]
    requests, shares = build_slo_charts([*course, (10 * MINUTE, SloCounts(1))], 11 * MINUTE)
    assert requests.series[0].points == [(0.0, 20.0), (5.0, 0.0)]
    assert {each.name: each.points[0][1] for each in shares.series} == {"late": 0.1, "failed": 0.1}


def test_lineage_goes_from_columns_to_services() -> None:
    """Whoever reads a whole view reads its features; what may not be seen is only counted."""
    with index_library(flights_library()) as known:
        found = build_lineage_graph(known.index, "column/landings.arr_delay", lambda _: True)
        depths = {each["thing"]: each["depth"] for each in found["things"]}
        links = {(each["from"], each["to"]) for each in found["links"]}
        assert ("column/landings.arr_delay", "feature/carrier_delay:mean_3h") in links
        assert ("feature/carrier_delay:mean_3h", "service/late") in links
        assert all(depths[start] < depths[end] for start, end in links)
        assert not [thing for thing in depths if thing.endswith(":*") or "events/" in thing]
        picture = layout_lineage(found)
        assert {box.thing for box in picture.boxes} == set(depths)
        assert len(picture.lines) == len(links)
        hidden = build_lineage_graph(
            known.index, found["of"], lambda each: not each.startswith("service")
        )
        assert hidden["hidden"] == sum(each["kind"] == "service" for each in found["things"])
        for thing, is_seen in (("column/landings.nothing", True), (found["of"], False)):
            with pytest.raises(NotFound):
                build_lineage_graph(known.index, thing, lambda _, seen=is_seen: seen)


def drifted(column: str, psi: float, segment: str = "") -> dict[str, Any]:
    """A column of a monitor's result."""
    about = {"column": column, "segment": segment, "drifted": psi > 0.1, "psi": psi}
    return {**about, "psiThreshold": 0.1, "missing": 0.0, "missingReference": 0.0, "rows": 500}


def test_drift_has_the_worst_first_and_its_course() -> None:
    """A column that an earlier check did not have has a gap there; segments stay apart."""
    results = [
        {"until": "2026-01-01", "columns": [drifted("a", 0.05)]},
        {"until": "2026-01-02", "columns": [drifted("a", 0.02), drifted("b", 0.3)]},
    ]
    results[1]["columns"] += [drifted("a", 0.4, "UA")]
    table = drift_table(results, "")
    assert [row["column"] for row in table["rows"]] == ["b", "a"]
    assert [each["strength"] for each in table["rows"][0]["course"]] == [None, pytest.approx(3)]
    assert table["segments"] == ["", "UA"]
    assert [row["psi"] for row in drift_table(results, "UA")["rows"]] == [0.4]
    assert drift_table([], "")["latest"] is None

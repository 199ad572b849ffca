"""Request, score and drift charts for a deployment, annotated with rollouts and alerts."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

import numpy as np

from tondo.app.api.console.charts import build_slo_charts, build_time_chart
from tondo.app.api.recent_metrics import MetricLine
from tondo.app.catalog.results import ResourceEvent
from tondo.app.catalog.specs import DeploymentSpec
from tondo.app.catalog.store import PHASE_ACTION, Catalog
from tondo.app.errors import NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.monitoring.alerts import AlertStore
from tondo.app.monitoring.quality import InputHistograms, InputLedger, load_monitor_history
from tondo.app.monitoring.slo import SloLedger
from tondo.app.times import parse_time
from tondo.features.durations import DAY, MINUTE
from tondo.features.system.clock import Clock
from tondo.serving.monitoring.input_counts import (
    histogram_from_counts,
    reference_histogram,
    score_name,
)
from tondo.training.evaluation_page.charts import Chart, VerticalMarker
from tondo.training.package import Bins, load_package

_REQUEST_WINDOW, _DRIFT_WINDOW = DAY, 30 * DAY
"""The time ranges of the request charts and the drift chart."""


def build_deployment_charts(
    platform: Platform,
    name: str,
    spec: DeploymentSpec,
    versions: Iterable[int],
    events: list[ResourceEvent],
) -> list[Chart]:
    """Builds the charts for a deployment that recently served ``versions``."""
    now = platform.clock.now()
    request_history = SloLedger(platform.home.levels).course(
        spec.served_name, now - _REQUEST_WINDOW
    )
    with platform.catalog() as catalog:
        monitors = _monitor_names(catalog, spec.family)
    charts = [
        *build_slo_charts(request_history, now),
        build_time_chart(
            "Scores",
            "median",
            _median_score_lines(platform, spec.family, versions, now - _REQUEST_WINDOW),
        ),
        build_time_chart(
            "Drift",
            "of all columns",
            [_drift_line(platform.home, monitor, now - _DRIFT_WINDOW) for monitor in monitors],
            is_share=True,
        ),
    ]
    addresses = {f"Deployment/{name}", *(f"Monitor/{monitor}" for monitor in monitors)}
    marks = [*_rollout_marks(events), *_alert_marks(platform.home, platform.clock, addresses)]
    return [_with_marks(chart, marks) for chart in charts if chart is not None]


def histogram_median(bins: Bins, counts: Sequence[int]) -> float:
    """Estimates a histogram's median, clamped to the outer bin edges."""
    cumulative_counts = np.cumsum(counts[: len(bins.edges)])
    return float(np.interp(sum(counts) / 2, cumulative_counts, bins.edges))


def _median_score_lines(
    platform: Platform, family: str, versions: Iterable[int], since: int
) -> Iterator[MetricLine]:
    """Yields each version's median score over time, one line per model output."""
    ledger = InputLedger(platform.home.inputs)
    with platform.gallery() as gallery:
        digests = {version: gallery.get(family, version).digest for version in sorted(versions)}
    for version, digest in digests.items():
        try:
            bins = load_package(platform.artifacts().path(digest), digest).baseline().scores
        except NotFound:
            continue
        spans = ledger.course(digest, since)
        for output, baseline in bins.items():
            if baseline.edges:
                medians = tuple(_median_points(spans, score_name(output), baseline))
                yield MetricLine((f"version {version}", output), medians)


def _median_points(
    spans: Sequence[InputHistograms], name: str, baseline: Bins
) -> Iterator[tuple[int, float]]:
    for span in spans:
        if name in span.counts:
            counts = histogram_from_counts(
                reference_histogram(baseline), span.counts[name].tolist()
            ).counts
            if any(counts):
                yield span.start, histogram_median(baseline, counts)


def _monitor_names(catalog: Catalog, family: str) -> list[str]:
    monitors = [stored.resource for stored in catalog.list("Monitor")]
    return [monitor.name for monitor in monitors if monitor.spec["family"] == family]


def _drift_line(home: Home, monitor: str, since: int) -> MetricLine:
    """Returns the fraction of columns that drifted in each check."""
    checks = ((parse_time(check["until"]), check) for check in load_monitor_history(home, monitor))
    points = (
        (timestamp, len(check["drifted"]) / max(1, check["compared"]))
        for timestamp, check in checks
    )
    return MetricLine((monitor,), tuple(point for point in points if point[0] >= since))


def _rollout_marks(events: Iterable[ResourceEvent]) -> Iterator[VerticalMarker]:
    for event in events:
        if event["action"] == PHASE_ACTION:
            yield VerticalMarker(
                parse_time(event["at"]) / MINUTE, f"{event['from']} → {event['to']}"
            )


def _alert_marks(home: Home, clock: Clock, addresses: set[str]) -> Iterator[VerticalMarker]:
    alerts, _ = AlertStore(home.alerts).read(clock.now())
    for alert in alerts:
        if alert.resource in addresses:
            yield VerticalMarker(alert.since / MINUTE, alert.text, "alert")


def _with_marks(chart: Chart, marks: Iterable[VerticalMarker]) -> Chart:
    visible_marks = [mark for mark in marks if chart.x.low <= mark.x <= chart.x.high]
    return replace(chart, marks=visible_marks)

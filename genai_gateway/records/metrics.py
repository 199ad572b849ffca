"""Request, token, cost and latency metrics. Labels never contain client-supplied text."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping
from typing import Protocol

from tondo.genai_gateway.records.record import ANSWERED, ExchangeRecord, Recorder

REQUESTS_METRIC = "tondo_llm_requests_total"
TOKENS_METRIC = "tondo_llm_tokens_total"
COST_METRIC = "tondo_llm_cost_nano_usd_total"
EXCESS_COST_METRIC = "tondo_llm_excess_nano_usd_total"
FINDINGS_METRIC = "tondo_llm_findings_total"
RETRIES_METRIC = "tondo_llm_retries_total"
DURATION_METRIC = "tondo_llm_duration_ms"
FIRST_TOKEN_METRIC = "tondo_llm_time_to_first_token_ms"
INTER_TOKEN_METRIC = "tondo_llm_inter_token_ms"
_MAX_SAMPLES = 1_000
_SeriesKey = tuple[str, tuple[tuple[str, str], ...]]


class MetricsSink(Protocol):
    """A sink for counters and histograms."""

    def count(self, name: str, amount: int, labels: Mapping[str, str]) -> None:
        """Increments a counter by ``amount``."""
        ...

    def observe(self, name: str, value: float, labels: Mapping[str, str]) -> None:
        """Adds a value to a histogram."""
        ...


class MetricsRecorder(Recorder):
    """Aggregates records into metrics, which are flushed once per second.

    Counts are exact. Histograms keep at most 1,000 values per label set between flushes.
    """

    def __init__(self, meters: MetricsSink) -> None:
        self._meters = meters
        self._counts: Counter[_SeriesKey] = Counter()
        self._values: defaultdict[_SeriesKey, list[float]] = defaultdict(list)

    def flush(self) -> None:
        """Exports and resets the collected metrics."""
        counts, self._counts = self._counts, Counter()
        histograms, self._values = self._values, defaultdict(list)
        for (name, labels), amount in counts.items():
            self._meters.count(name, amount, dict(labels))
        for (name, labels), values in histograms.items():
            for value in values:
                self._meters.observe(name, value, dict(labels))

    def _increment(self, name: str, amount: int, labels: Mapping[str, str]) -> None:
        if amount:
            self._counts[name, tuple(labels.items())] += amount

    def _observe(self, name: str, value: float, labels: Mapping[str, str]) -> None:
        values = self._values[name, tuple(labels.items())]
        if len(values) < _MAX_SAMPLES:
            values.append(value)

    def record(self, record: ExchangeRecord) -> None:
        model_labels = {"model": record.model, "served": record.served}
        project_labels = {**model_labels, "project": record.project}
        outcome_labels = {
            "surface": record.surface,
            "outcome": record.outcome,
            "cache": record.cache,
        }
        self._increment(REQUESTS_METRIC, 1, {**project_labels, **outcome_labels})
        self._increment(RETRIES_METRIC, max(record.attempts - 1, 0), model_labels)
        for kind in ("input", "output", "cached", "reasoning"):
            if amount := getattr(record.usage, kind):
                self._increment(TOKENS_METRIC, amount, {**project_labels, "kind": kind})
        self._increment(COST_METRIC, record.cost_nano_usd, project_labels)
        self._increment(EXCESS_COST_METRIC, record.excess_nano_usd, project_labels)
        self._observe_latencies(record, model_labels)
        self._count_findings(record)

    def _observe_latencies(self, record: ExchangeRecord, labels: dict[str, str]) -> None:
        if record.outcome != ANSWERED:
            return
        self._observe(DURATION_METRIC, (record.finished - record.at) / 1_000, labels)
        self._observe(FIRST_TOKEN_METRIC, (record.first_token - record.at) / 1_000, labels)
        if record.events > 1:
            interval_ms = (record.finished - record.first_token) / (record.events - 1) / 1_000
            self._observe(INTER_TOKEN_METRIC, interval_ms, labels)

    def _count_findings(self, record: ExchangeRecord) -> None:
        report = record.scanned or {}
        for name, count in report.get("found", {}).items():
            # The name of a topic may contain slashes.
            side, step, finding = name.split("/", 2)
            kind, _, action = finding.rpartition("/")
            labels = {"policy": report["policy"], "side": side, "step": step}
            self._increment(FINDINGS_METRIC, count, {**labels, "kind": kind, "action": action})

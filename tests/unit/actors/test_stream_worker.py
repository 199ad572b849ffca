"""A stream's worker without Ray: what it tells while its log is away, and when it is back."""

from __future__ import annotations

import gc
from contextlib import closing
from typing import Any
from unittest.mock import Mock

import pytest

from tests.servers.collector import otlp_collector
from tests.support.app.installation import wait_until
from tondo.actors.online.stream_worker import StreamWorker, TracedEvents
from tondo.features import Source
from tondo.features.durations import FOREVER, MINUTE, SECOND
from tondo.features.errors import (
    BadInput,
    Conflict,
    Interrupted,
    StreamPaused,
    TablePaused,
    Unavailable,
)
from tondo.features.stream.classifier import OUTCOMES
from tondo.features.testing import ManualClock
from tondo.serving.tracing.tracer import create_tracer

NOW = 1_700_000_000 * SECOND


def no_topic(_: Source) -> Any:
    """Must not be called: the source has a log of its own."""
    raise AssertionError


class Partition:
    """A processor with nothing to read, whose log may be away; keeps up to when it has heard."""

    source = Source("taps", table="lake.taps", stream="taps", event_time="at")
    waits_for_appends = False

    def __init__(self) -> None:
        self.away = False
        self.heard: list[int] = []
        self.steps = 0

    def step(self, before: int) -> int:
        """Nothing, or no answer."""
        self.steps += 1
        if self.away:
            raise Unavailable("the log does not answer")
        return 0

    def flush(self, through: int | None = None) -> None:
        """Takes note."""
        self.heard.append(through or 0)

    def backlog(self) -> int:
        """None."""
        return 0

    def snapshot(self) -> int:
        """Nothing to copy."""
        return 0

    def stats(self) -> dict[str, Any]:
        """Nothing yet."""
        counts = [*OUTCOMES, "offset", "quarantined", "rejected_after_copy"]
        return dict.fromkeys(counts, 0) | {"oldest": None}

    def close(self) -> None:
        """Nothing to do."""


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_an_outage_is_told_and_never_heard_as_silence() -> None:
    """An idle worker says up to when it has heard everything; one that cannot read does not."""
    clock, partition = ManualClock(NOW), Partition()
    built: Any = partition
    thresholds = gc.get_threshold()  # a worker takes the process for its own
    worker = StreamWorker("tondo:stream:taps:0", lambda: built, no_topic, 0.001, clock=clock)
    try:
        wait_until(lambda: partition.heard, 30, "a first round")
        assert set(partition.heard) == {NOW - 10 * SECOND}
        partition.away = True
        wait_until(lambda: worker.health()["failing"], 30, "it fails")
        partition.heard.clear()
        clock.advance(5 * MINUTE)
        wait_until(lambda: worker.health()["behind_seconds"] == 300, 30, "it is behind")
        assert "does not answer" in worker.health()["failing"]
        assert partition.heard == []
        partition.away = False
        wait_until(lambda: not worker.health()["failing"], 30, "it is back")
        assert worker.health()["behind_seconds"] == 0
        assert set(partition.heard) == {NOW + 5 * MINUTE - 10 * SECOND}
    finally:
        worker.close()
        gc.set_threshold(*thresholds)


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize(
    ("refusal", "is_planned"), [(TablePaused, True), (StreamPaused, True), (Conflict, False)]
)
def test_only_an_erasures_refusal_is_no_failure(refusal, is_planned, monkeypatch):
    class Refused(Partition):
        def land(self):
            raise refusal("not now")

    monkeypatch.setattr(gc, "set_threshold", lambda _: None)
    with closing(StreamWorker("tondo:stream:taps:0", Refused, no_topic, land_s=0)) as worker:
        wait_until(lambda: worker.health()["failing"], 30, "it is refused")
        assert worker.health()["is_paused"] == is_planned
        assert (worker._failure_count == 0) == is_planned


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize(("waits", "cutoff"), [(True, NOW - SECOND // 5), (False, FOREVER)])
def test_new_events_wait_only_if_they_depend_on_other_appends(waits, cutoff, monkeypatch):
    partition = Partition()
    partition.waits_for_appends, partition.step = waits, Mock(return_value=0)
    monkeypatch.setattr(gc, "set_threshold", lambda _: None)
    name, clock = "tondo:stream:taps:0", ManualClock(NOW)
    with closing(StreamWorker(name, lambda: partition, no_topic, 0.001, clock=clock)):
        wait_until(lambda: partition.heard, 30, "a first round")
        partition.step.assert_called_with(before=cutoff)


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_a_stopping_worker_does_not_blame_the_call_for_its_closed_copier(monkeypatch):
    """Its last snapshot comes after the copier has stopped, and before the processor does."""
    partition, errors = Partition(), []

    def settle():
        try:
            worker.settled()
        except (BadInput, Interrupted) as error:
            errors.append(type(error))
        return 0

    partition.snapshot = settle
    monkeypatch.setattr(gc, "set_threshold", lambda _: None)
    with closing(StreamWorker("tondo:stream:taps:0", lambda: partition, no_topic)) as worker:
        settle()
    assert errors == [BadInput, Interrupted]


def test_the_span_of_an_event_lasts_until_it_is_online() -> None:
    """Of two events, only the first is online."""
    with otlp_collector() as collector:
        traces = create_tracer(collector.url, rate=0)
        events = TracedEvents("tondo:stream:taps:0", lambda: traces)
        for end in (3, 7):
            events.follow(end, f"00-{end:032x}-b7ad6b7169203331-01", NOW)
        events.end_spans_before(2)
        events.end_spans_before(6)
        events.end_spans_before(6)
        traces.close()
        (span,) = collector.spans
    assert (span.name, int(span.trace_id.hex(), 16)) == ("online", 3)
    assert span.start_time_unix_nano == NOW * 1_000 < span.end_time_unix_nano

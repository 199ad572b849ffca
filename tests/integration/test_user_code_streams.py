"""A Python function holds back only its own view, which then catches up exactly."""

from __future__ import annotations

import gc
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import pytest

import tondo.features as f
from tests.support.app.installation import assert_eventually, wait_until
from tests.support.features.function_streams import CLICKS, CRASHES, RAISES, USER, Streams, Switch
from tondo.actors.online.stream_worker import StreamWorker
from tondo.app.monitoring.diagnostics.service.log_owners import subject_of_line
from tondo.features.errors import Conflict
from tondo.features.online.view_ids import view_id
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.function_heads.positions import HeadPositions
from tondo.features.user_code.failures import FunctionUnavailable
from tondo.features.user_code.process_cache import current_cache

pytestmark = pytest.mark.thorough
N = f.col("n")
Start = Callable[..., Streams]


def view_of(name: str = "v", source: f.Source = CLICKS, **features: Any) -> f.FeatureView:
    return f.FeatureView(name, entity=USER, source=source, features=features)


PLAIN = view_of("plain", total=f.sum(N))


@pytest.fixture
def switch(tmp_path: Path) -> Iterator[Switch]:
    switch = Switch(tmp_path, time_limit=f.minutes(5))
    yield switch
    switch.set("")
    current_cache().close()


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """Starts processors, and publishes an empty version of each view."""
    with ExitStack() as stack:

        def start(*views: f.FeatureView) -> Streams:
            streams = stack.enter_context(closing(Streams(tmp_path, *views)))
            for view in views:
                streams.materialize(view)
            return streams

        yield start


@pytest.mark.parametrize("mode", ["slow load", "unavailable", "hang", "crash"])
def test_an_outage_holds_back_one_view_across_restarts_and_retention(
    start: Start, switch: Switch, mode: str
) -> None:
    @f.function
    def triple(n: int) -> int:
        return 3 * n

    view, other_version = (view_of(total=f.sum(call(N))) for call in (switch.double, triple))
    streams = start(view, other_version, PLAIN)
    streams.push(1)
    streams.process()
    switch.set(mode)
    streams.push(2, 1, 3)
    streams.process(wait=mode in ("unavailable", "crash"))
    streams.logs["clicks"].expire()
    streams.restart()
    streams.push(3, 4)
    streams.clock.advance(f.minutes(5))
    streams.process(wait=mode in ("unavailable", "crash"))

    assert streams.read(PLAIN, max_staleness=f.minutes(1)).substitutes == ["none"]
    assert streams.read(PLAIN).values == [10]
    assert streams.lake.scan(CLICKS.table)["n"].to_pylist() == [1, 2, 3, 4]
    assert_eventually(lambda: streams.read(other_version).values == [30], 60, "the other version")
    held = streams.read(view, max_staleness=f.minutes(1))
    assert (held.values, held.substitutes) == ([2], ["stale"])
    (lag,) = streams.lags()
    assert (lag["view"], lag["events"]) == (view_id(view), 5)
    assert "double" in lag["cause"]

    switch.set("")
    assert_eventually(lambda: not streams.lags(), 60, "the view catches up")
    served = streams.read(view, max_staleness=f.minutes(1))
    assert (served.values, served.substitutes) == ([20], ["none"])
    assert streams.processors["clicks", 0].stats()["quarantined"] == 0


def test_timeouts_for_all_events_are_not_stored_as_errors(start: Start, tmp_path: Path) -> None:
    switch = Switch(tmp_path, time_limit=f.seconds(1))
    view = view_of(total=f.sum(switch.double(N)))
    streams = start(view)
    streams.push(1)
    streams.process()
    switch.set("hang")
    streams.push(2)
    streams.process()
    assert streams.lags()[0]["is_failing"]
    switch.set("")
    assert_eventually(lambda: streams.read(view).values == [6], 60, "the view catches up")


@pytest.mark.parametrize("count", [1, 7])
def test_events_that_crash_a_working_function_are_errors(
    start: Start, switch: Switch, count: int
) -> None:
    view = view_of(total=f.sum(switch.double(N)), events=f.count())
    streams = start(view)
    streams.push(*range(CRASHES - count, CRASHES), key="b")
    streams.push(1)
    streams.process()
    assert streams.read(view).values == [2, 1]
    assert streams.read(view, "b").states == ["error", "value"]
    assert streams.read(view, "b").values == [None, count]


def test_each_event_is_computed_once(start: Start, switch: Switch) -> None:
    doubled = switch.double(N)
    view = view_of(total=f.sum(doubled), big=f.count().where(doubled > 4).over(f.hours(1)))
    other = view_of("other", step=f.max(doubled - f.previous(doubled)))
    streams = start(view, other)
    streams.materialize(view)  # the previous version has a head too
    streams.push(*range(1_000), 7)
    streams.process()
    streams.restart()
    streams.process()
    assert streams.read(view).values + streams.read(other).values == [999_000, 997, 2]
    assert switch.pop_calls() == [*range(1_000)]


def test_a_traceback_is_logged_under_its_event(
    start: Start, switch: Switch, caplog: pytest.LogCaptureFixture
) -> None:
    view = view_of(total=f.sum(switch.double(N)))
    streams = start(view)
    streams.materialize(view)
    streams.push(1, 1, 2, RAISES, 3)
    streams.process()
    (record,) = (vars(each) for each in caplog.records if each.name == "tondo.stream")
    assert record["request_id"] == "clicks/0/3"
    assert "raise ValueError" in record["error"]
    assert subject_of_line({**record, "stream": "clicks"}) == f"FeatureView/{view.name}"


@pytest.mark.parametrize("expires", [False, True])
@pytest.mark.parametrize("is_derived", [False, True])
def test_a_joined_function_holds_back_only_the_views_that_read_it(
    start: Start, switch: Switch, is_derived: bool, expires: bool
) -> None:
    doubled = switch.double(f.last(N)) if is_derived else f.last(switch.double(N))
    prices = view_of("prices", doubled=doubled, plain=f.last(N))
    buys = replace(CLICKS, name="buys", table="lake.buys", stream="buys", joins=[prices])
    view, plain = (view_of(n, buys, total=f.sum(f.col(f"prices__{n}"))) for n in prices.features)
    streams = start(prices, view, plain)
    for n in (1, 10, 100):
        streams.push(n)
        streams.push(n, source="buys")
        streams.process()
        switch.set("unavailable")
    assert streams.read(plain).values + streams.read(view).values == [111, 2]
    for log in streams.logs.values() if expires else ():
        log.expire()
    switch.set("")
    streams.restart()
    streams.process()
    assert streams.read(view).values == [222]


def test_a_version_whose_head_fails_is_not_published(start: Start, switch: Switch) -> None:
    view = view_of(total=f.sum(switch.double(N)))
    streams = start(view)
    switch.set("unavailable")
    streams.push(1, 2)
    with pytest.raises(FunctionUnavailable, match="no model"):
        streams.materialize(view, back=2)
    assert len(streams.store.versions(view_id(view))) == 1
    switch.set("")
    streams.materialize(view, back=2)
    assert streams.read(view).values == [6]


def test_retired_heads_leave_the_checkpoint(start: Start, switch: Switch) -> None:
    view = view_of(total=f.sum(switch.double(N)))
    streams = start(view)
    for n in range(4):
        streams.materialize(view)
        streams.push(n)
        streams.process()
    streams.close()
    with Checkpoint(streams.folder / "clicks" / "0") as checkpoint:
        assert sum(space.startswith("v@") for space in checkpoint.spaces()) == 2
        positions, outdated_positions = HeadPositions(checkpoint), HeadPositions(checkpoint)
        older, newer = positions.by_version
        assert (older.number, newer.number) == (4, 5)
        positions.remove(older)
        with pytest.raises(Conflict):
            outdated_positions.remove(newer)


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_a_worker_reports_the_cause_and_serves_other_calls(start: Start, switch: Switch) -> None:
    view = view_of(total=f.sum(switch.double(N)))
    streams = start(view, PLAIN)
    streams.close()
    versions = [replace(streams.store.versions(view_id(v))[0], number=2) for v in (view, PLAIN)]
    for version in versions:
        streams.store.write_tail(version, [])
    switch.set("slow load")
    thresholds, no_feed = gc.get_threshold(), pytest.fail
    worker = StreamWorker("tondo:stream:clicks:0", streams.open, no_feed, 0.05, clock=streams.clock)  # type: ignore[arg-type]
    with ThreadPoolExecutor() as pool, closing(worker):
        gc.set_threshold(*thresholds)
        streams.push(1, 2)
        assert worker.land() == {"rows": 2}
        new_head = pool.submit(worker.start_head, asdict(versions[0]))
        worker.start_head(asdict(versions[1]))
        worker.reload()
        streams.clock.advance(f.minutes(2))
        wait_until(
            lambda: "function 'double'" in str(worker.health()["held_views"]), 60, "the cause"
        )
        assert (worker.health()["backlog_events"], worker.health()["behind_seconds"]) == (2, 120)
        assert not new_head.done()
        switch.set("")
        assert new_head.result(60)["offset"] == 2
        wait_until(lambda: not worker.health()["held_views"], 60, "the recovery")
    assert streams.read(view).values == [6]

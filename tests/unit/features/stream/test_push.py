"""Events that are sent: what is let through is what a file would bring, and is accepted."""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from typing import Any

import orjson
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.memory_log import MemoryLog
from tondo.features import Source
from tondo.features.errors import BadInput, Conflict, Unavailable
from tondo.features.stream.classifier import OUTCOMES, EventClassifier
from tondo.features.stream.intake import partition_log_rows
from tondo.features.stream.push import MAX_EVENTS, SharedAppender, cast_events, parse_events
from tondo.features.testing import ManualClock

NOW = 1_700_000_000_000_000
DAY = 86_400_000_000
SOURCE = Source("taps", table="lake.taps", stream="taps", event_time="at", available_at="known",
                partitions=3, bucket_by="k", lateness=60_000_000,
                schema={"k": str, "x": float, "n": int, "b": bool, "at": "time",
                        "known": "time"})  # fmt: skip
TAP = {"k": "a", "x": 1.5, "at": "2023-11-14T22:13:20Z"}
ANYTHING = st.one_of(
    st.none(), st.booleans(), st.integers(-(2**64), 2**64), st.floats(allow_nan=False),
    st.text(max_size=3), st.lists(st.integers(), max_size=1),
    st.datetimes(timezones=st.just(UTC)).map(datetime.isoformat),
    st.datetimes().map(datetime.isoformat),
)  # fmt: skip


def read(given: Any, *, lines: bool = False) -> list[dict[str, Any]]:
    """The events of a body; text is sent as it is."""
    return parse_events(given if isinstance(given, bytes) else orjson.dumps(given), lines=lines)


def test_one_event_or_many() -> None:
    """As an object, as a list with or without its key, or one a line; blank lines are nothing."""
    two = [{"k": "a"}, {"k": "b"}]
    assert read({"k": "a"}) == [{"k": "a"}]
    assert read({"events": two}) == read(two) == two
    assert read(b'{"k":"a"}\n\n{"k":"b"}\r\n', lines=True) == two


@pytest.mark.parametrize(
    ("body", "lines", "told"),
    [
        (b"", False, "not valid JSON"),
        (b"{", False, "not valid JSON"),
        (b"[]", False, "no event"),
        (b'{"events":[]}', False, "no event"),
        (b"\n", True, "no event"),
        (b'{"k":"a"}\n{"k":', True, "line 2 is not valid JSON"),
        (b'[{"k":"a"},7]', False, "row 2 is not a JSON object"),
        (b'{"k":"a","x":1,"x":2}', False, "duplicate key 'x'"),
        (b'{"events":[{"k":"a"}],"events":[{"k":"b"}]}', False, "duplicate key 'events'"),
        (b'{"k":"a"}\n{"k":"a","k":"b"}', True, "line 2 contains the duplicate key"),
        (b"7", False, "row 1 is not a JSON object"),
        (b"[" + b"{}," * MAX_EVENTS + b"{}]", False, "events in one request"),
    ],
)
def test_what_is_no_events_is_refused(body: bytes, lines: bool, told: str) -> None:
    """With its place and a hint."""
    with pytest.raises(BadInput, match=told) as caught:
        read(body, lines=lines)
    assert caught.value.hint


def test_events_are_read_as_files_are() -> None:
    """Local times use the source's zone; numeric times and nested fields are supported."""
    source = Source("taps", table="lake.taps", stream="taps", event_time="at", times="Europe/Oslo",
                    schema={"shop.city": str, "n": int, "at": "time"})  # fmt: skip
    events = [
        {"at": "2023-11-14 23:13:20", "n": "7", "shop": {"city": "Oslo"}},
        {"at": NOW // 1_000, "n": 8.0, "shop": None},
    ]
    rows = cast_events(source, events, NOW + DAY).to_pylist()
    assert [row["at"] for row in rows] == [datetime.fromtimestamp(NOW / 1e6, UTC)] * 2
    assert [(row["n"], row["shop.city"]) for row in rows] == [(7, "Oslo"), (8, None)]
    with pytest.raises(BadInput, match=r"row 1: unknown field 'shop\.town'"):
        cast_events(source, [{"at": NOW, "shop": {"town": "Oslo"}}], NOW + DAY)


@pytest.mark.parametrize(
    ("event", "told"),
    [
        ({"x": "soon"}, "'x', row 2: 'soon' is not float"),
        ({"n": 1.5}, "'n', row 2: 1.5 is not int"),
        ({"n": 2**63}, "'n'"),
        ({"colour": "red"}, "row 2: unknown field 'colour'"),
        ({"at": "2023-11-14T22:13:20"}, "'at', row 2: '2023-11-14T22:13:20' has no time zone"),
        ({"at": None}, "row 2: 'at' is missing"),
        ({"at": 5}, "'at', row 2: 5 is not a valid timestamp"),
        ({"known": "2023-11-17T00:00:00Z"}, "row 2: 'known' is too far in the future"),
    ],
)
def test_a_bad_event_names_its_row_and_field(event: dict[str, Any], told: str) -> None:
    """And says what to send instead."""
    with pytest.raises(BadInput) as caught:
        cast_events(SOURCE, [TAP, TAP | event], NOW + DAY)
    assert told in caught.value.what
    assert caught.value.hint


@given(st.lists(st.fixed_dictionaries({}, optional=dict.fromkeys(SOURCE.columns, ANYTHING)),
                min_size=1, max_size=4))  # fmt: skip
def test_what_is_let_through_is_accepted(events: list[dict[str, Any]]) -> None:
    """Nobody is told that an event stands which then becomes a malformed or refused one."""
    try:
        rows = cast_events(SOURCE, events, NOW + DAY)
    except BadInput:
        return
    log = MemoryLog(3, ManualClock(NOW))
    for partition, placed in partition_log_rows(SOURCE, rows, 3).items():
        log.append(partition, placed)
        block = EventClassifier(SOURCE, partition, tolerance=DAY, quarantined={})(
            log.read(partition, 0, 9)
        )
        assert {OUTCOMES[place] for place in block.outcomes} <= {"accepted", "late"}
    assert sum(log.end(partition) for partition in range(3)) == len(events)


class SlowLog(MemoryLog):
    """Waits in every append until it may go on; counts them."""

    def __init__(self) -> None:
        super().__init__(1, ManualClock(NOW))
        self.appends, self.fails_with = 0, [Unavailable("x")][:0]
        self.entered, self.may = threading.Event(), threading.Event()

    def append(self, partition: int, rows: Sequence[Mapping[str, Any]]) -> int:
        """Appends, unless it is to fail."""
        self.appends += 1
        self.entered.set()
        assert self.may.wait(30)
        if self.fails_with:
            raise self.fails_with.pop()
        if {"by": "too long"} in rows:
            raise BadInput("a row is too long")
        return super().append(partition, rows)


def wait_for(appender: SharedAppender, count: int) -> None:
    """Waits until so many calls wait for their turn."""
    never = threading.Event()
    while len(appender._pending_appends) < count:
        never.wait(0.001)


def test_who_comes_meanwhile_shares_the_next_append() -> None:
    """Each call's rows stand in one piece, where it was told that they do."""
    log = SlowLog()
    appender = SharedAppender(log, 0, 30.0)
    with ThreadPoolExecutor(21) as threads:
        first = threads.submit(appender.append, [{"by": -1}])
        assert log.entered.wait(30)
        calls = [threads.submit(appender.append, [{"by": n}] * (n % 3)) for n in range(20)]
        wait_for(appender, 20)
        log.may.set()
        offsets = [call.result() for call in calls]
    assert (first.result(), log.appends) == (0, 2)
    for number, offset in enumerate(offsets):
        assert [e.row["by"] for e in log.read(0, offset, number % 3)] == [number] * (number % 3)
    assert log.end(0) == 1 + sum(number % 3 for number in range(20))


def test_a_row_that_cannot_be_written_refuses_no_other() -> None:
    """Who shares an append with it is answered as if it had come alone."""
    log = SlowLog()
    appender = SharedAppender(log, 0, 30.0)
    with ThreadPoolExecutor(4) as threads:
        threads.submit(appender.append, [{"by": 0}])
        assert log.entered.wait(30)
        good = threads.submit(appender.append, [{"by": 1}])
        bad = threads.submit(appender.append, [{"by": "too long"}])
        wait_for(appender, 2)
        log.may.set()
        assert good.result() == 1
        with pytest.raises(BadInput, match="too long"):
            bad.result()
    assert [event.row["by"] for event in log.read(0, 0, 9)] == [0, 1]


def test_a_log_that_is_slow_is_no_place_to_queue() -> None:
    """Who does not get his turn in time is refused, and what he sent is never appended."""
    log = SlowLog()
    appender = SharedAppender(log, 0, 0.01)
    with ThreadPoolExecutor(2) as threads:
        first = threads.submit(appender.append, [{"by": 0}])
        assert log.entered.wait(30)
        with pytest.raises(Unavailable, match="overloaded"):
            appender.append([{"by": 1}])
        log.may.set()
        assert first.result() == 0
    assert appender.append([{"by": 2}]) == 1
    assert log.end(0) == 2


def test_a_log_that_fails_says_so_to_everybody() -> None:
    """Nobody is told that his events stand; one that was taken over is taken back."""
    log = SlowLog()
    log.may.set()
    appender = SharedAppender(log, 0, 30.0)
    log.fails_with = [Unavailable("no disk")]
    with pytest.raises(Unavailable, match="no disk"):
        appender.append([{"by": 0}])
    log.fails_with = [Conflict("somebody else")]
    assert appender.append([{"by": 1}]) == 0
    log.fails_with = [Conflict("somebody else"), Conflict("somebody else")]
    with pytest.raises(Conflict):
        appender.append([{"by": 2}])
    assert log.end(0) == 1

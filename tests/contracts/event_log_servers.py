"""What a log that a server keeps promises beside what every log does: the promises themselves.

A module of tests that imports all of it has three fixtures: ``open_log``, which opens a log of a
server by its name; ``mortal``, a server that a test may kill, and how to open a log there; and
``copying``, the method that copies the events of a log for an erasure.
"""

from __future__ import annotations

import itertools
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from typing import Any, NamedTuple, Protocol
from unittest.mock import patch

import pytest
from hypothesis import given, settings

from tests.contracts import event_log as promises
from tests.contracts import event_log_erasure as erasure_promises
from tests.contracts.event_log import Place, closed_afterwards, numbered
from tondo.features.errors import BadInput, Conflict, Unavailable
from tondo.features.stream.log import Event, EventLog
from tondo.features.system.clock import Clock, SystemClock
from tondo.features.testing import ManualClock

TIMEOUT_S = 3.0
_PATIENCE_S = 90.0
_names = (f"tondo.test{number}" for number in itertools.count())

OpenLog = Callable[[str, int, Clock], Any]
"""Opens the log of a name, whose number of partitions is given."""


class Process(Protocol):
    """A server's process."""

    def kill(self) -> None:
        """Ends it as a crash would."""
        ...

    def freeze(self) -> None:
        """Stops it: nobody answers."""
        ...

    def thaw(self) -> None:
        """Lets it go on."""
        ...


class Server(Protocol):
    """A server whose data outlive it."""

    process: Process

    def start(self) -> None:
        """Starts it, with the data that it had."""
        ...


class Mortal(NamedTuple):
    """A server of a test's own, and how to open its one log of so many partitions."""

    server: Server
    open: Callable[[int], EventLog]


@pytest.fixture
def name() -> str:
    """The name of a log that nobody has used."""
    return next(_names)


@pytest.fixture(scope="module")
def place(open_log: OpenLog) -> Place:
    """The server, where each log has a name that nobody has used."""
    return lambda: closed_afterwards(partial(open_log, next(_names)))


@pytest.fixture(scope="module")
def lasting(place: Place) -> Place:
    """What is in the server outlives who put it there."""
    return place


@pytest.fixture
def own(open_log: OpenLog, name: str) -> Iterator[EventLog]:
    """A log of one partition with ten events in five appends."""
    with closing(open_log(name, 1, ManualClock(promises.START))) as log:
        for number in range(0, 10, 2):
            log.append(0, numbered(number, number + 1))
        yield log


_few = settings(max_examples=5)
test_any_rows_survive = _few(given(promises.BATCHES)(promises.any_rows_survive))
test_erased_are_gone = _few(
    given(promises.BATCHES, erasure_promises.CHOSEN)(erasure_promises.erased_are_gone)
)
test_times_lead_to_offsets = _few(
    given(promises.APPENDS, promises.QUESTIONS)(promises.times_lead_to_offsets)
)
test_reads_anywhere_agree = _few(
    given(promises.SIZES, promises.READS)(promises.reads_anywhere_agree)
)


def test_a_log_that_grows_is_not_erased_from(
    own: EventLog, open_log: OpenLog, name: str, copying: tuple[type, str]
) -> None:
    """Whoever appends even during the last copy is not lost: the erasure gives up."""
    erasure, method = copying
    copy = getattr(erasure, method)

    def and_grows(*given: Any) -> None:
        copy(*given)
        with closing(open_log(name, 1, ManualClock())) as other:
            other.append(0, numbered(other.end(0)))

    with patch.object(erasure, method, and_grows), pytest.raises(Conflict, match="append"):
        own.erase({0: [1]})
    assert [event.row["number"] for event in own.read(0, 0, 99)] == list(range(12))
    assert own.erase({0: [1]}) == 1
    assert len([event for event in own.read(0, 0, 99) if not event.erased]) == 11


@pytest.mark.parametrize("fault", ["kill", "freeze"])
def test_a_server_that_does_not_answer_is_told(mortal: Mortal, fault: str) -> None:
    """Gone or silent: every call says Unavailable in time, never that there are no events.

    Only a bad row is refused for what it is. Once the server is back, the same log goes on.
    """
    log = mortal.open(5)
    log.append(0, numbered(0))
    assert len(log.read(0, 0, 9)) == 1
    getattr(mortal.server.process, fault)()
    try:
        refuses_in_time(
            lambda: log.append(0, numbered(1)),
            lambda: log.append(1, []),
            lambda: log.read(2, 0, 10),
            lambda: log.end(3),
            lambda: log.offset_at(4, 1),
            lambda: mortal.open(5).end(0),
        )
        with pytest.raises(BadInput):
            log.append(0, [{"raw": b"bytes"}])
    finally:
        if fault == "kill":
            mortal.server.start()
        else:
            mortal.server.process.thaw()
    end = settled(log)
    assert log.append(0, numbered(2)) == end + 1
    events = list(log.read(0, 0, 9))
    assert [event.offset for event in events] == list(range(end + 1))
    assert events[-1].row["number"] == 2


def refuses_in_time(*asks: Callable[[], Any]) -> None:
    """Each says Unavailable, with a hint, before the deadline and what a busy machine adds."""
    began = time.monotonic()
    with ThreadPoolExecutor(len(asks)) as pool:
        errors = [job.exception() for job in [pool.submit(ask) for ask in asks]]
    assert time.monotonic() - began < 5 * TIMEOUT_S
    for error in errors:
        assert isinstance(error, Unavailable)
        assert error.hint


def test_nothing_acknowledged_is_lost(mortal: Mortal) -> None:
    """The server is killed in the midst of appends and reads: all is there, once, in order."""
    story = Story(mortal)
    with ThreadPoolExecutor(2) as pool:
        writing, reading = pool.submit(story.write), pool.submit(story.read)
        try:
            story.wait_for_more(20)
            story.up.clear()
            mortal.server.process.kill()
            mortal.server.start()
            story.up.set()
            story.wait_for_more(20)
        finally:
            story.up.set()
            story.stop.set()
        written, read = writing.result(), reading.result()
    assert len(written) >= 3 * 20 * 2
    assert [event.row["number"] for event in read] == list(range(len(written)))
    assert [event.offset for event in read] == list(range(len(written)))
    times = [event.appended_at for event in read]
    assert times == sorted(times)
    assert list(mortal.open(1).read(0, 0, len(written) + 1)) == read
    assert story.failures > 0


class Story:
    """One who appends and one who reads while the server dies and comes back."""

    def __init__(self, mortal: Mortal) -> None:
        # Opened before the threads start, because the kill waits only for the writer.
        self._writer, self._reader = mortal.open(1), mortal.open(1)
        self._acknowledged = threading.Semaphore(0)
        self.up, self.stop, self.written = (threading.Event() for _ in range(3))
        self.up.set()
        self.failures = 0

    def wait_for_more(self, appends: int) -> None:
        """Returns after so many more were acknowledged."""
        for _ in range(appends):
            assert self._acknowledged.acquire(timeout=_PATIENCE_S)

    def write(self) -> list[int]:
        """Appends three rows at a time; one that failed is looked for before it is tried again."""
        log, end = self._writer, 0
        while not self.stop.is_set():
            try:
                assert log.append(0, numbered(end, end + 1, end + 2)) == end + 3
                self._acknowledged.release()
                end += 3
            except Unavailable:
                self.failures += 1
                self.up.wait(_PATIENCE_S)
                found = settled(log)
                assert found in (end, end + 3)
                end = found
        self.written.set()
        return list(range(end))

    def read(self) -> list[Event]:
        """Reads on and on, to the end that there is once nobody appends."""
        log, found, is_last = self._reader, list[Event](), False
        while not is_last or len(found) < settled(log):
            is_last = self.written.is_set()
            try:
                found += list(log.read(0, len(found), 7))
            except Unavailable:
                self.up.wait(_PATIENCE_S)
        return found


def settled(log: EventLog) -> int:
    """The end of a log whose server was started again, once nothing is in doubt any more."""
    deadline = time.monotonic() + _PATIENCE_S
    while True:
        try:
            log.append(0, [])
            return log.end(0)
        except Unavailable:
            if time.monotonic() > deadline:
                raise


def test_writers_do_not_mix(place: Place) -> None:
    """Of several at once, what is acknowledged stands whole, once, in each one's order."""
    threads, appends = 3, 25

    def write(log: EventLog, writer: int) -> list[int]:
        done = []
        for number in range(appends):
            with suppress(Conflict):  # another one has the partition; this append was not made
                log.append(0, [{"writer": writer, "number": number, "part": p} for p in range(3)])
                done.append(number)
        return done

    with place() as make:
        logs = [make(1, SystemClock()) for _ in range(threads)]  # type: ignore[arg-type]
        with ThreadPoolExecutor(threads) as pool:
            acknowledged = list(pool.map(write, logs, range(threads)))
        events = make(1, SystemClock()).read(0, 0, 1_000)  # type: ignore[arg-type]
    assert [event.offset for event in events] == list(range(len(events)))
    assert [event.row["part"] for event in events] == [0, 1, 2] * (len(events) // 3)
    times = [event.appended_at for event in events]
    assert times == sorted(times)
    for writer, numbers in enumerate(acknowledged):
        assert [e.row["number"] for e in [*events][::3] if e.row["writer"] == writer] == numbers
    assert any(acknowledged)

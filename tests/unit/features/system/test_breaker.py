"""The breaker: opens on failures, on a share of them, on slowness; closes after good probes."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.online_world import Store
from tondo.features.durations import MILLISECOND, SECOND
from tondo.features.errors import BadInput, DeadlinePassed, Unavailable
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import Version
from tondo.features.online.tiers.breaker import DeadlineReads, GuardedReads
from tondo.features.system.breaker import Breaker
from tondo.features.system.deadline import Deadline, set_deadline
from tondo.features.testing import ManualClock


class Server:
    """Answers behind a breaker whose trials are done at once; fails and dawdles when told to."""

    def __init__(self, **options: int) -> None:
        self.clock, self.asked = ManualClock(), 0
        self.error: Exception | None = None
        self.takes = 0
        self.breaker = Breaker(self.clock, beside=lambda work: work(), **options)

    def answer(self) -> str:
        """What it answers, if it does."""
        self.asked += 1
        self.clock.advance(self.takes)
        if self.error is not None:
            raise self.error
        return "answer"

    def ask(self) -> str:
        """What the caller gets."""
        try:
            return self.breaker.call(self.answer)
        except Unavailable as error:
            return error.what


def test_it_opens_after_failures_in_a_row() -> None:
    """Then only one trial a second reaches the server, and who asks is told what was wrong."""
    server = Server(failures=3)
    server.error = Unavailable("gone")
    assert [server.ask() for _ in range(9)] == ["gone"] * 9
    assert server.asked == 3
    server.clock.advance(SECOND)
    server.ask()
    server.ask()
    assert server.asked == 4


def test_a_black_hole_opens_it_within_a_second() -> None:
    """What costs a time-out each is not waited for three times."""
    server = Server(failures=3)
    server.error, server.takes = Unavailable("no answer in time"), 300 * MILLISECOND
    began = server.clock.now()
    while not server.breaker.is_open:
        server.ask()
    assert server.clock.now() - began <= SECOND


@pytest.mark.parametrize("kind", ["failing", "slow"])
def test_it_opens_when_half_of_the_calls_are_bad(kind: str) -> None:
    """A server that answers every other time is not one to wait for; one in four is."""
    for every, opens in ((2, True), (4, False)):
        server = Server(failures=99, slow_us=100 * MILLISECOND)
        for number in range(64):
            is_bad = number % every == 0
            server.error = Unavailable("no") if is_bad and kind == "failing" else None
            server.takes = 100 * MILLISECOND if is_bad and kind == "slow" else 0
            if not server.breaker.is_open:
                server.ask()
        assert server.breaker.is_open is opens


def test_who_is_refused_for_slowness_is_told_so() -> None:
    """Not what was wrong last week, nor that nothing was asked yet."""
    server = Server(failures=3, slow_us=100 * MILLISECOND)
    server.error = Unavailable("gone")
    server.ask()
    server.error, server.takes = None, 100 * MILLISECOND
    while not server.breaker.is_open:
        assert server.ask() == "answer"
    assert "took too long" in server.ask()


def test_it_closes_within_five_seconds_after_good_probes() -> None:
    """A bad one among them begins the count anew; nobody waits for any of them."""
    server = Server(failures=1, probes=3)
    server.error = Unavailable("gone")
    server.ask()
    server.error = None
    healed = server.clock.now()
    while server.breaker.is_open:
        server.clock.advance(100 * MILLISECOND)
        assert server.ask() == "gone"
    assert server.clock.now() - healed <= 5 * SECOND
    assert (server.asked, server.ask()) == (4, "answer")


@pytest.mark.parametrize("is_down", [False, True])
def test_one_lost_wait_is_enough_and_one_good_trial_too(is_down: bool) -> None:
    """Others do not wait as well: the server is tried beside them, and at once."""
    server = Server(failures=3, probes=2, patience_us=20 * MILLISECOND)
    server.error, server.takes = DeadlinePassed("too late"), 40 * MILLISECOND
    server.ask()
    server.error, server.takes = Unavailable("gone") if is_down else None, 0
    server.ask()
    assert (server.asked, server.breaker.is_open) == (2, is_down)
    server.error = None
    said = server.ask()
    assert (server.asked, said) == ((2, "gone") if is_down else (3, "answer"))


def test_a_late_batch_says_nothing_while_others_are_answered() -> None:
    """It began to wait before they did: what was lost is the time since the last answer."""
    clock = ManualClock()
    breaker = Breaker(clock, failures=3, patience_us=20 * MILLISECOND)
    for _ in range(99):
        clock.advance(100 * MILLISECOND)
        breaker.note(None, MILLISECOND)
        clock.advance(MILLISECOND)
        breaker.note(DeadlinePassed("a large one, in a hurry"), 100 * MILLISECOND)
    assert not breaker.is_open


def test_an_answer_that_is_no_is_an_answer() -> None:
    """Only silence is held against a server."""
    server = Server()
    server.error = BadInput("no such thing")
    for _ in range(99):
        with pytest.raises(BadInput):
            server.ask()
    assert not server.breaker.is_open


def test_the_impatient_say_nothing_about_a_server() -> None:
    """Who leaves after a millisecond does not shut it for others, as long as those are answered."""
    server = Server()
    for _ in range(999):
        server.error, server.takes = DeadlinePassed("too late"), MILLISECOND
        server.ask()
        server.error = None
        assert server.ask() == "answer"


@given(st.lists(st.tuples(st.integers(0, 700), st.booleans()), max_size=300), st.integers(1, 4))
def test_whatever_happens_it_spares_and_finds_its_way_back(
    calls: list[tuple[int, bool]], probes: int
) -> None:
    """Open, it lets one call a second through; healed, it closes after its probes."""
    server = Server(failures=3, probes=probes)
    tried = -SECOND
    for pause, is_down in calls:
        now = server.clock.advance(pause * MILLISECOND)
        server.error = Unavailable("gone") if is_down else None
        was_open, asked = server.breaker.is_open, server.asked
        said = server.ask()
        if was_open:
            assert said == "gone"
            if server.asked > asked:
                assert now - tried >= SECOND
                tried = now
        else:
            assert server.asked == asked + 1
            tried = now if server.breaker.is_open else tried
    server.error = None
    for _ in range(probes):
        server.clock.advance(SECOND)
        server.ask()
    assert server.ask() == "answer"


class Stuck(Store):
    """Does not answer before it is let go."""

    def __init__(self) -> None:
        super().__init__()
        self.go = threading.Event()

    def read(self, entities: Sequence[tuple[str, bytes]], at: int) -> list[EntityCells]:
        """Waits."""
        assert self.go.wait(60)
        return super().read(entities, at)

    def versions(self, view: str) -> tuple[Version, ...]:
        """Nobody should ask."""
        raise AssertionError("there was no time for it")


def in_context(work: Callable[[], None]) -> None:
    """Does the work where a deadline ends with it."""
    import contextvars

    contextvars.copy_context().run(work)


def test_a_read_has_the_time_that_its_request_has() -> None:
    """It ends before the deadline; when that is past, the store is not even asked."""
    store, clock = Stuck(), ManualClock()
    reads = DeadlineReads(store)

    def work() -> None:
        set_deadline(Deadline(clock, clock.now() + 20 * MILLISECOND))
        with pytest.raises(DeadlinePassed):
            reads.read([("v@1", b"a")], 0)
        clock.advance(SECOND)
        with pytest.raises(DeadlinePassed):
            reads.versions("v@1")

    in_context(work)
    store.go.set()
    assert reads.read([("v@1", b"a")], 0) == [EntityCells()]


def test_who_gives_up_in_time_is_asked_first() -> None:
    """The most patient way that fits into four fifths of the time; without a deadline the store."""
    clock, whole = ManualClock(), Store()
    patient, hasty = Store(), Store()
    reads = DeadlineReads(whole, [(80 * MILLISECOND, patient), (8 * MILLISECOND, hasty)])

    def asked(left: int) -> list[int]:
        set_deadline(Deadline(clock, clock.now() + left))
        reads.read([("v@1", b"a")], 0)
        return [len(store.asked) for store in (whole, patient, hasty)]

    def work() -> None:
        assert asked(100 * MILLISECOND) == [0, 1, 0]
        assert asked(99 * MILLISECOND) == [0, 1, 1]

    in_context(work)
    reads.read([("v@1", b"a")], 0)
    assert len(whole.asked) == 1


class Steady(Store):
    """Takes 200 µs for each entity, as a busy Cassandra does."""

    def __init__(self, clock: ManualClock) -> None:
        super().__init__()
        self.clock = clock

    def read(self, entities: Sequence[tuple[str, bytes]], at: int) -> list[EntityCells]:
        """As the memory store does, after a while."""
        self.clock.advance(200 * len(entities))
        return super().read(entities, at)


@pytest.mark.sampled
@pytest.mark.parametrize("is_timely", [False, True])
def test_a_large_request_says_nothing_about_a_store(is_timely: bool) -> None:
    """It is read in parts: each has the time that there is, and none is taken for a slow answer."""
    clock = ManualClock()
    store = Steady(clock)
    breaker = Breaker(clock, failures=3, slow_us=500 * MILLISECOND)
    reads = DeadlineReads(store) if is_timely else GuardedReads(store, breaker)
    wanted = [("v@1", b"%d" % number) for number in range(10_000)]
    for _ in range(16):
        assert reads.read(wanted, 0) == [EntityCells()] * 10_000
    assert breaker.is_clean
    assert [one for part in store.asked[: len(store.asked) // 16] for one in part] == wanted
    assert max(map(len, store.asked)) * 200 < 500 * MILLISECOND

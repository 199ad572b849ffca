"""Event loops on cores of their own: seen from threads that each run one."""

import asyncio
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from uuid import uuid4

import pytest

from tondo.serving.capacity import cpu_affinity as own_core
from tondo.serving.capacity.cpu_affinity import CorePinner, unpin_thread

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux lets a thread stay")

SITS = """
import asyncio, sys
from tondo.serving.capacity.cpu_affinity import CorePinner
async def sit():
    seat = CorePinner([int(sys.argv[1])], name=sys.argv[2])
    seat.rebalance()
    print(seat.core, flush=True)
    sys.stdin.read()
asyncio.run(sit())
"""


class Sitter:
    """An event loop in a thread, which has waited for its core as long as the test says."""

    def __init__(self, name: str) -> None:
        self.waited, self.luck = 0, 0.0
        self.seat = CorePinner(
            os.sched_getaffinity(0), lambda: self.waited, name, lambda: self.luck
        )
        self.thread = ThreadPoolExecutor(1)

    def looks(self) -> set[int]:
        """Looks for a core; returns where the thread may run after that."""
        return self.thread.submit(asyncio.run, self._look()).result()

    async def _look(self) -> set[int]:
        self.seat.rebalance()
        return os.sched_getaffinity(0)


@pytest.fixture
def name() -> str:
    """Platforms of other tests sit on the same cores, by another name."""
    return f"tondo-test-{uuid4().hex}"


def test_each_loop_has_a_core_and_who_finds_none_is_moved_about(name: str) -> None:
    """As many stay as there are cores, each on another."""
    everywhere = os.sched_getaffinity(0)
    sitters = [Sitter(name) for _ in everywhere]
    places = [sitter.looks() for sitter in sitters]
    assert sorted(core for place in places for core in place) == sorted(everywhere)
    assert Sitter(name).looks() == everywhere


def test_who_has_to_wait_takes_another_core_if_one_is_free(name: str) -> None:
    """The one it leaves can be had by others."""
    if len(os.sched_getaffinity(0)) < 2:
        pytest.skip("one core")
    sitter = Sitter(name)
    first = sitter.looks()
    assert sitter.looks() == first  # it did not wait
    sitter.waited, sitter.luck = 9_000_000_000, 0.9
    assert sitter.looks() == first  # whom it cannot see may move as well: not both should
    sitter.waited, sitter.luck = 18_000_000_000, 0.1
    second = sitter.looks()
    assert second.isdisjoint(first)
    assert sitter.looks() == second  # nor did it again
    others = [Sitter(name) for _ in os.sched_getaffinity(0)]
    assert first in [other.looks() for other in others]  # what it left is free
    sitter.waited += 9_000_000_000
    assert sitter.looks() == second  # all are taken


def test_a_core_is_free_again_when_its_process_was_killed(name: str) -> None:
    """No file is left that says otherwise."""
    place = min(os.sched_getaffinity(0))
    for _ in range(2):
        with sitting(place, name) as process:
            assert process.stdout is not None
            assert process.stdout.readline() == f"{place}\n"
            seat = CorePinner([place], name=name)
            asyncio.run(look(seat))
            assert seat.core is None


def test_threads_started_from_the_loop_may_go_elsewhere(monkeypatch: pytest.MonkeyPatch) -> None:
    """A thread begins where the one was that started it, unless it roams."""
    everywhere = os.sched_getaffinity(0)
    monkeypatch.setattr(own_core, "_everywhere", everywhere)

    def started_while_staying() -> list[set[int]]:
        os.sched_setaffinity(0, {min(everywhere)})
        with (
            ThreadPoolExecutor(1, initializer=unpin_thread) as free,
            ThreadPoolExecutor(1) as bound,
        ):
            return [pool.submit(os.sched_getaffinity, 0).result() for pool in (free, bound)]

    with ThreadPoolExecutor(1) as thread:
        assert thread.submit(started_while_staying).result() == [everywhere, {min(everywhere)}]


def test_threads_of_libraries_are_let_go(name: str) -> None:
    """They know nothing of ``unpin_thread``: the loop sees to it when it looks again."""
    sitter, is_done = Sitter(name), threading.Event()
    sitter.looks()
    bound = sitter.thread.submit(threading.Thread, target=is_done.wait, args=(60,)).result()
    sitter.thread.submit(bound.start).result()
    assert bound.native_id is not None
    try:
        assert len(os.sched_getaffinity(bound.native_id)) == 1
        sitter.looks()
        assert os.sched_getaffinity(bound.native_id) == os.sched_getaffinity(0)
    finally:
        is_done.set()


def test_how_long_a_thread_waited_only_grows() -> None:
    """The kernel says it, in nanoseconds."""
    before = own_core.run_queue_wait_ns()
    assert 0 <= before <= own_core.run_queue_wait_ns()


async def look(seat: CorePinner) -> None:
    """Looks once, from an event loop."""
    seat.rebalance()


@contextmanager
def sitting(place: int, name: str) -> Iterator[subprocess.Popen[str]]:
    """Another process on that core, killed at the end."""
    command = [sys.executable, "-c", SITS, str(place), name]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            yield process
        finally:
            process.kill()

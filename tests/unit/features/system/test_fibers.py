"""Fibers, and the batcher and worker pool that keep requests from waiting for each other."""

import asyncio
import threading
import weakref
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import ContextVar

import pytest

from tondo.features.system import fibers
from tondo.features.system.batcher import Batcher
from tondo.features.system.worker_pool import WorkerPool, call_server

NAME = ContextVar("name", default="")


def test_a_call_that_does_not_wait_returns_directly():
    assert fibers.start(fibers.can_wait) is True
    assert not fibers.can_wait()
    with pytest.raises(ZeroDivisionError):
        fibers.start(divmod, 1, 0)
    assert fibers.start(fibers.has_waited) is False


def test_an_idle_fiber_retains_nothing():
    data = {1}
    reference = weakref.ref(data)
    fibers.start(lambda value: NAME.set(value) and value, data)
    del data
    assert reference() is None


def test_each_fiber_keeps_its_own_context_and_error():
    def work(name, future):
        NAME.set(name)
        return 6 // fibers.wait(future), NAME.get()

    async def main():
        futures = {name: asyncio.Future() for name in "abc"}
        outcomes = [fibers.start(work, *pair) for pair in futures.items()]
        for name, value in zip("cba", (1, 0, 3), strict=True):
            futures[name].set_result(value)
        return await asyncio.gather(*outcomes, return_exceptions=True)

    first, second, third = asyncio.run(main())
    assert (first, type(second), third) == ((2, "a"), ZeroDivisionError, (6, "c"))


def test_a_result_after_the_timeout_does_not_end_a_later_wait():
    def work(late, following):
        with pytest.raises(TimeoutError):
            fibers.wait(late, 0)
        late.set_result("late")
        late.get_loop().call_later(0.001, following.set_result, "following")
        return fibers.wait(following)

    async def main():
        return await fibers.run(work, asyncio.Future(), asyncio.Future())

    assert asyncio.run(main()) == "following"


def test_gathered_calls_wait_concurrently():
    futures = [Future(), Future()]

    def swap(index):
        futures[1 - index].set_result(index)
        return fibers.wait_for_thread(futures[index], 30)

    assert asyncio.run(fibers.run(fibers.gather, swap, [0, 1])) == [1, 0]


def test_batches_respect_their_size():
    batches = []

    def double(items):
        batches.append(items)
        return [2 * item for item in items]

    async def main(batcher):
        return await asyncio.gather(
            *[fibers.start(batcher.call, n, n, 30) for n in (1, 2, 3, 9, 4)]
        )

    with ThreadPoolExecutor() as threads:
        assert asyncio.run(main(Batcher(double, threads, max_size=6))) == [2, 4, 6, 18, 8]
    assert batches == [[1, 2, 3], [9], [4]]


def test_a_batch_that_nobody_waits_for_does_not_run():
    batches, release = [], threading.Event()

    def run(items):
        batches.append(items)
        release.wait(30)
        return items

    async def main(batcher):
        first = fibers.start(batcher.call, "first", 1, 30)
        with pytest.raises(TimeoutError):
            await fibers.run(batcher.call, "impatient", 1, 0.001)
        release.set()
        return await first, await fibers.run(batcher.call, "last", 1, 30)

    with ThreadPoolExecutor() as threads:
        assert asyncio.run(main(Batcher(run, threads, max_size=1))) == ("first", "last")
    assert batches == [["first"], ["last"]]


def test_only_a_stalled_worker_gives_up_its_slot():
    server, computing, started = threading.Event(), threading.Event(), threading.Event()
    with WorkerPool(1, "test", lambda: None) as pool:
        stalled = pool.submit(call_server, lambda: server.wait(30))
        pool.submit(lambda: (started.set(), computing.wait(30)))
        assert started.wait(20)
        queued = pool.submit(computing.is_set)
        server.set()
        assert stalled.result(30)
        computing.set()
        assert queued.result(30)

"""Lets synchronous code wait on an event loop without blocking it.

A prediction is one synchronous call stack, shared by servers, threads and scripts. Most predictions
never wait, and making every layer a coroutine would slow all of them down. So the event loop runs
each one in a fiber (a greenlet), which is suspended only if it has to wait for a store or a model.

Other requests run on the same thread during a wait, so never wait while holding a thread lock.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import threading
from collections.abc import Callable, Iterable
from contextvars import Context, copy_context
from typing import Any

from greenlet import getcurrent, greenlet

from tondo.features.system.deadline import NO_DEADLINE, Deadline, current_deadline, set_deadline
from tondo.features.system.worker_pool import call_server

_MAX_IDLE_FIBERS = 256
_SUSPENDED = object()


class _Fiber(greenlet):  # type: ignore[misc]
    """Runs one call after another. Reusing a fiber is much cheaper than creating one.

    ``outcome`` receives the result of a call that was suspended.
    """

    __slots__ = ("call", "outcome")
    call: tuple[Callable[..., Any], tuple[Any, ...]]
    outcome: asyncio.Future[Any] | None


class _ThreadState(threading.local):
    def __init__(self) -> None:
        self.idle_fibers: list[_Fiber] = []


_thread = _ThreadState()


def start[T](function: Callable[..., T], *arguments: Any) -> T | asyncio.Future[T]:
    """Calls a function in a fiber, with a copy of the current context.

    Returns the function's result, or a future for it if the function had to wait.
    """
    idle_fibers = _thread.idle_fibers
    fiber = idle_fibers.pop() if idle_fibers else _Fiber(_run_calls)
    fiber.call, fiber.outcome = (function, arguments), None
    fiber.gr_context = copy_context()
    result: T = _switch_to(fiber)
    if result is not _SUSPENDED:
        return result
    fiber.outcome = asyncio.get_running_loop().create_future()
    return fiber.outcome


async def run[T](function: Callable[..., T], *arguments: Any) -> T:
    """Calls a function in a fiber. If the caller is canceled, the function still finishes."""
    result = start(function, *arguments)
    return await result if isinstance(result, asyncio.Future) else result


def can_wait() -> bool:
    """Whether the caller runs in a fiber."""
    return type(getcurrent()) is _Fiber


def has_waited() -> bool:
    """Whether the caller runs in a fiber whose current call has been suspended before."""
    fiber = getcurrent()
    return type(fiber) is _Fiber and fiber.outcome is not None


def delegate[T](task: asyncio.Task[T]) -> T:
    """Waits for a task that continues the current request, which therefore stays active."""
    _suspend(task, None, NO_DEADLINE)
    return task.result()


def wait[T](future: asyncio.Future[T], timeout_s: float | None = None) -> T:
    """Suspends the current fiber until a future is done, and returns its result.

    Raises TimeoutError without canceling the future, which other fibers may be waiting for.
    """
    if not future.done():
        _suspend(future, timeout_s, current_deadline())
    if not future.done():
        raise TimeoutError
    return future.result()


def wait_for_thread[T](future: concurrent.futures.Future[T], timeout_s: float | None = None) -> T:
    """Like ``future.result``, but a fiber is suspended instead of blocking its event loop."""
    if future.done():
        return future.result()
    if not can_wait():
        return call_server(lambda: future.result(timeout_s))
    loop = asyncio.get_running_loop()
    finished: asyncio.Future[None] = loop.create_future()
    future.add_done_callback(
        lambda _: loop.is_closed() or loop.call_soon_threadsafe(finished.set_result, None)
    )
    _suspend(finished, timeout_s, current_deadline())
    return future.result(0)


def gather[Item, T](function: Callable[[Item], T], items: Iterable[Item]) -> list[T]:
    """Calls a function for each item; in a fiber, the calls wait concurrently."""
    if not can_wait():
        return [function(item) for item in items]
    outcomes = [start(_call_as_part, function, item) for item in items]
    if pending := [outcome for outcome in outcomes if isinstance(outcome, asyncio.Future)]:
        wait(asyncio.gather(*pending))
    return [each.result() if isinstance(each, asyncio.Future) else each for each in outcomes]


def spawn[T](function: Callable[..., T], *arguments: Any) -> asyncio.Task[T]:
    """Starts a call that is independent of the current request, and may be left unawaited."""
    task = asyncio.create_task(run(function, *arguments), context=Context())
    task.add_done_callback(lambda done: done.cancelled() or done.exception())
    return task


def _call_as_part[Item, T](function: Callable[[Item], T], item: Item) -> T:
    """Calls a function under the request's deadline, without suspending the request itself."""
    set_deadline(current_deadline().detached())
    return function(item)


def _run_calls() -> None:
    # No variable may refer to the fiber: a suspended greenlet in a cycle is never collected.
    while True:
        _switch_to_parent([_run_call()])


def _run_call() -> Any:
    fiber: Any = getcurrent()
    function, arguments = fiber.call
    del fiber.call
    return function(*arguments)


def _switch_to_parent(box: list[Any]) -> None:
    """Passes a result in a list, which the parent empties so that idle fibers retain nothing."""
    parent: Any = getcurrent().parent
    parent.switch(box)


def _switch_to(fiber: _Fiber) -> Any:
    """Runs a fiber until its call returns or waits. An exception ends the fiber and propagates."""
    fiber.parent = getcurrent()
    result = fiber.switch().pop()
    if result is not _SUSPENDED and len(idle_fibers := _thread.idle_fibers) < _MAX_IDLE_FIBERS:
        fiber.outcome = fiber.gr_context = None
        idle_fibers.append(fiber)
    return result


def _suspend(future: asyncio.Future[Any], timeout_s: float | None, request: Deadline) -> None:
    fiber = getcurrent()
    assert isinstance(fiber, _Fiber), "only a fiber can wait"
    sleepers = [fiber]

    def wake(_: object = None) -> None:
        if sleepers:  # both the future and the timer may fire
            _resume(sleepers.pop())

    future.add_done_callback(wake)
    timer = None if timeout_s is None else future.get_loop().call_later(timeout_s, wake)
    request.on_suspend()
    _switch_to_parent([_SUSPENDED])
    request.on_resume()
    if timer is not None:
        timer.cancel()


def _resume(fiber: _Fiber) -> None:
    outcome = fiber.outcome
    assert outcome is not None
    try:
        result = _switch_to(fiber)
    except asyncio.CancelledError:
        outcome.cancel()
    except Exception as error:
        if not outcome.done():
            outcome.set_exception(error)
    else:
        if result is not _SUSPENDED and not outcome.done():
            outcome.set_result(result)

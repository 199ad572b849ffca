"""Starts calls early on a second thread, while a run waits for its trainer or its validation.

A head start never changes a result. The call stays where it is needed, as ``result_of``, and is
made there unless it was started with the very same objects. Errors are raised there too.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, NamedTuple, TypeVarTuple, cast

Arguments = TypeVarTuple("Arguments")


class _Scope(NamedTuple):
    thread: ThreadPoolExecutor
    calls: list[tuple[tuple[object, ...], Future[Any]]]


_scope: ContextVar[_Scope | None] = ContextVar("head_starts", default=None)


@contextmanager
def head_starts() -> Iterator[None]:
    """Enables ``start_early``. No call is running once the block has ended."""
    thread = ThreadPoolExecutor(1, "tondo:head-start")
    token = _scope.set(_Scope(thread, []))
    try:
        yield
    finally:
        _scope.reset(token)
        thread.shutdown(cancel_futures=True)


def start_early[*Arguments](
    function: Callable[[*Arguments], object], *arguments: *Arguments
) -> None:
    """Queues a call, whose arguments must not change. Does nothing outside ``head_starts``."""
    if scope := _scope.get():
        future = scope.thread.submit(lambda: function(*arguments))
        scope.calls.append(((function, *arguments), future))


def result_of[*Arguments, T](function: Callable[[*Arguments], T], *arguments: *Arguments) -> T:
    """Waits for this call if it has started early, and otherwise makes it."""
    scope, ids = _scope.get(), [id(function), *(id(each) for each in arguments)]
    for call, future in scope.calls if scope else ():
        if [*map(id, call)] == ids and not future.cancel():
            return cast(T, future.result())
    return function(*arguments)

"""Loads several views at once.

Any order is correct. A view of a joined source reads the other source from the lake and the event
log, never from the online store, and each load first flushes the streams that it depends on.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextvars import copy_context
from itertools import islice


def load_concurrently[Result](
    views: Sequence[str], load: Callable[[str], Result], concurrency: int
) -> Iterator[tuple[str, Future[Result]]]:
    """Runs at most ``concurrency`` loads at a time, and yields each one as it succeeds or fails."""
    waiting_views = iter(views)
    running: dict[Future[Result], str] = {}
    while True:
        for view in islice(waiting_views, concurrency - len(running)):
            running[_start(load, view)] = view
        if not running:
            return
        for future in wait(running, return_when=FIRST_COMPLETED).done:
            yield running.pop(future), future


def _start[Result](load: Callable[[str], Result], view: str) -> Future[Result]:
    future: Future[Result] = Future()

    def run() -> None:
        try:
            future.set_result(load(view))
        except BaseException as error:
            future.set_exception(error)

    # After Ctrl-C, a ThreadPoolExecutor would keep the process alive until its loads had finished.
    threading.Thread(target=copy_context().run, args=(run,), daemon=True).start()
    return future

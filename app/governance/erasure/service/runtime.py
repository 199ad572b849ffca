"""The steps of an erasure that depend on whether other processes are using the stores."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from typing import Any

from tondo.app.installation.compose import Platform
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView

LOCK_TIMEOUT_S = 600.0
_POLL_INTERVAL_S = 0.25


class ErasureRuntime:
    """A stopped installation, in which no other process needs to be coordinated."""

    is_live = False

    def sync(self) -> None:
        """Waits until all processes respect the pending erasures."""

    def commit_predictions(self) -> None:
        """Moves the logged predictions of all nodes to the lake."""

    @contextmanager
    def pause(self, sources: Sequence[Source], views: Sequence[FeatureView]) -> Iterator[None]:
        """Keeps the sources' streams from being processed and the views from being materialized."""
        yield

    def resume(self) -> None:
        """Lets paused streams continue."""

    def clear_caches(self) -> None:
        """Empties the cache actors."""

    def when_unlocked[T](self, action: Callable[[], T]) -> T:
        """Runs an action that raises Conflict while another process holds its lock."""
        return action()

    def run_isolated[T](self, action: Callable[[], T]) -> T:
        """Runs an action that opens database files, which releases its process's locks on them."""
        return action()

    def run_on_other_nodes[T](self, action: Callable[[], T]) -> list[T]:
        """Runs an action once on each other node."""
        return []

    def erase_events(
        self, platform: Platform, source: Source, offsets: Mapping[int, Collection[int]]
    ) -> int:
        """Erases events from a source's log, and returns their number."""
        log: Any = platform.event_log(str(source.stream), source.partitions)
        with closing(log):
            return int(log.erase(offsets))


def retry[T](
    action: Callable[[], T],
    error_type: type[Exception] | tuple[type[Exception], ...],
    timeout_s: float,
) -> T:
    """Repeats an action for as long as it raises ``error_type``, up to a timeout."""
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            return action()
        except error_type:
            if time.monotonic() >= deadline:
                raise
        threading.Event().wait(_POLL_INTERVAL_S)

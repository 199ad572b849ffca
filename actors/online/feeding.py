"""Runs a partition's topic feed in a thread, and handles commands between steps."""

from __future__ import annotations

import logging
import threading
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

from tondo.features.definitions.sources import Source
from tondo.features.errors import BadInput, ErasureInProgress, TondoError, Unavailable

if TYPE_CHECKING:
    from tondo.features.stream.topics.feed import TopicFeed

FeedFactory = Callable[[Source], "TopicFeed"]
_RETRY_DELAY_S, _BAD_INPUT_DELAY_S = 1.0, 10.0
_log = logging.getLogger("tondo.stream")


class Feeding:
    """Copies topic messages to the event log until closed, reopening the feed after errors.

    ``wake`` is called when there are new events.
    """

    def __init__(
        self, name: str, open_feed: FeedFactory, source: Source, wake: Callable[[], object]
    ) -> None:
        self._name, self._open_feed, self._source, self._wake = name, open_feed, source, wake
        self._feed: TopicFeed | None = None
        self._lock, self._fairness_lock = threading.Lock(), threading.Lock()
        self._retry_event = threading.Event()
        self._is_closed = False
        self._report: dict[str, Any] = {}
        self._current_error: str | None = None
        threading.Thread(target=self._run, name=f"{name}:topic", daemon=True).start()

    def report(self) -> dict[str, Any]:
        """Returns the latest report. ``failing`` is the current error, or None if unknown."""
        return {**self._report, "failing": self._current_error}

    def settle(self) -> None:
        """Waits until all events produced before this call have been copied to the log.

        Raises Unavailable if they cannot be copied.
        """
        with self._opened() as feed:
            feed.settle()

    def replay(self, first: int) -> dict[str, Any]:
        """Replays dead letters between copy steps. See ``TopicFeed.replay``."""
        with self._opened() as feed:
            return feed.replay(first)

    def resume(self, start: str, dry_run: bool) -> list[str]:
        """Resumes a stopped feed at ``start``. See ``TopicFeed.resume``."""
        with self._opened() as feed:
            actions = feed.resume(start, dry_run=dry_run)
        self._retry_event.set()
        return actions

    def restart(self, source: Source) -> None:
        """Restarts the feed with a new source definition."""
        with self._between_steps():
            self._source = source
            self._close_feed()
        self._retry_event.set()

    def close(self) -> None:
        """Stops after the current step and releases the log to other writers."""
        self._is_closed = True
        self.restart(self._source)

    @contextmanager
    def _between_steps(self) -> Iterator[None]:
        with (
            self._fairness_lock
        ):  # locks are not fair, so the next step would otherwise overtake a command
            self._lock.acquire()
        try:
            yield
        finally:
            self._lock.release()

    @contextmanager
    def _opened(self) -> Iterator[TopicFeed]:
        with self._between_steps():
            if self._is_closed:
                raise Unavailable(f"{self._name} is stopping", "Try again.")
            feed = self._feed = self._feed or self._open_feed(self._source)
            try:
                yield feed
            except Exception:
                self._close_feed()
                raise
            finally:
                self._report = feed.report() or self._report

    def _close_feed(self) -> None:
        feed, self._feed = self._feed, None
        if feed is not None:
            with suppress(Unavailable):
                feed.close()

    def _run(self) -> None:
        while not self._is_closed:
            self._retry_event.clear()
            try:
                with self._opened() as feed:
                    if feed.step():
                        self._wake()
                    # A new connection may take several steps to reach the failing message.
                    if feed.is_reading:
                        self._current_error = ""
            except Exception as error:
                if isinstance(error, Unavailable) and self._current_error == "":
                    self._current_error = (
                        None  # reconnect before alerting: the leader may have changed
                    )
                    self._retry_event.wait(_RETRY_DELAY_S)
                    continue
                text = format_error_line(error)
                is_expected = self._is_closed or isinstance(error, ErasureInProgress)
                if text != self._current_error and not is_expected:
                    _log.error("%s: failed to copy the topic", self._name, exc_info=error)
                self._current_error = text
                self._retry_event.wait(
                    _BAD_INPUT_DELAY_S if isinstance(error, BadInput) else _RETRY_DELAY_S
                )


class PlannedWait(str):
    """The message of a refusal that is no failure, because an erasure causes it."""

    __slots__ = ()


def format_error_line(error: Exception) -> str:
    """Formats an error and its hint as one line, for a status or an alert."""
    if isinstance(error, TondoError):
        line = " ".join(f"{error.what.rstrip('.')}. {error.hint}".split())
        return PlannedWait(line) if isinstance(error, ErasureInProgress) else line
    return " ".join("".join(traceback.format_exception_only(error)).split())

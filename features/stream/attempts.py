"""Records the events in progress, so that a restarted processor can find the cause of a crash.

Exceptions can be caught, but when an event kills the process, this file is the only way to identify
the event. The file is not fsynced because it only has to survive a process crash: a machine failure
is not caused by an event.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from pathlib import Path

import orjson

from tondo.features.system.files import storage

MAX_CRASHES = 3
"""The number of consecutive crashes after which an isolated event is skipped."""


@dataclass(frozen=True, slots=True)
class Attempt:
    """An attempt to process the events before the offset ``until``.

    ``view`` is set if the attempt only builds that view's head. ``offset`` is the last event
    processed in isolation and ``tries`` counts its consecutive tries. ``is_open`` stays true until
    a try finishes without a crash.
    """

    until: int = 0
    view: str = ""
    offset: int = -1
    tries: int = 0
    is_open: bool = False

    @property
    def poison_offset(self) -> int | None:
        """The offset of the event that caused ``MAX_CRASHES`` consecutive crashes, or None."""
        return self.offset if self.is_open and self.tries >= MAX_CRASHES else None

    @property
    def skip_reason(self) -> str:
        """The reason for skipping the event."""
        return f"the process died {self.tries} times in a row while processing this event"


class AttemptFile:
    """A file that tracks a partition's in-progress events, to identify the cause of a crash."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._previous_attempt = self._current_attempt = Attempt()

    def last(self, offset: int) -> Attempt:
        """Returns the last recorded attempt, or an empty attempt if the file is unreadable.

        ``offset`` is the checkpoint's offset. If the checkpoint came from a node that already
        processed the suspected event, the event is no longer a suspect.
        """
        try:
            self._current_attempt = Attempt(**orjson.loads(self._path.read_bytes()))
        except OSError, ValueError, TypeError:
            self._current_attempt = Attempt()
        if not self._current_attempt.view and self._current_attempt.offset < offset:
            self._current_attempt = replace(self._current_attempt, is_open=False)
        self._previous_attempt = self._current_attempt
        return self._current_attempt

    def suspect_end_offset(self, view: str = "") -> int:
        """Returns the end offset of the events in progress when the previous process died."""
        return self._previous_attempt.until if self._previous_attempt.view == view else 0

    def begin(self, end_offset: int, view: str = "") -> None:
        """Records the start of processing for events up to ``end_offset`` (exclusive)."""
        attempt = self._current_attempt if self._current_attempt.view == view else Attempt()
        self._write(replace(attempt, until=end_offset, view=view))

    @contextmanager
    def isolate(self, offset: int) -> Iterator[None]:
        """Records that the ``with`` block processes only this event.

        The event is blamed if the process dies or runs out of memory, but not for other exceptions.
        """
        last_attempt = self._previous_attempt
        attempt_count = (
            last_attempt.tries + 1 if last_attempt.is_open and last_attempt.offset == offset else 1
        )
        self._write(
            replace(self._current_attempt, offset=offset, tries=attempt_count, is_open=True)
        )
        try:
            yield
        except MemoryError:
            raise
        except Exception:
            self.clear_suspect()
            raise
        self.clear_suspect()

    def clear_suspect(self) -> None:
        """Records that the last event processed in isolation did not cause a crash."""
        self._write(replace(self._current_attempt, is_open=False))

    def clear(self, view: str = "") -> None:
        """Stops treating the previous process's unfinished events as crash suspects."""
        if self._previous_attempt.view == view:
            self._previous_attempt = Attempt()

    def end(self) -> None:
        """Resets the file to show that no events are in progress or suspected."""
        self.clear(self._previous_attempt.view)
        self._write(Attempt())

    def _write(self, attempt: Attempt) -> None:
        if attempt != self._current_attempt:
            with storage(self._path):
                self._path.write_bytes(orjson.dumps(asdict(attempt)))
            self._current_attempt = attempt

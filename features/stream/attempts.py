"""Records which events a processor is about to process, so that its successor knows them.

An exception can be caught, but if an event kills the process, only this file shows which one it
was. The file is not synced to disk: it must survive the process, and if the machine fails, no event
is to blame.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from pathlib import Path

import orjson

from tondo.features.system.files import storage

TRIES = 3
"""An event is left out after this many deaths in a row, each while it was processed alone."""


@dataclass(frozen=True, slots=True)
class Attempt:
    """The events before ``until`` were being processed; only for a head of ``view`` if it is set.

    ``offset`` is the event that was last processed alone, for the ``tries``-th time in a row.
    ``is_open`` is true until that has ended without a crash.
    """

    until: int = 0
    view: str = ""
    offset: int = -1
    tries: int = 0
    is_open: bool = False

    @property
    def culprit(self) -> int | None:
        """The event that has killed ``TRIES`` processes in a row, if there is one."""
        return self.offset if self.is_open and self.tries >= TRIES else None

    @property
    def sentence(self) -> str:
        """Why the event is left out."""
        return f"the process died {self.tries} times in a row while processing this event"


class Attempts:
    """The file of one partition, used only by the partition's processor."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._before = self._now = Attempt()

    def last(self, offset: int) -> Attempt:
        """The last recorded attempt; an empty one if it cannot be read.

        ``offset`` is that of the checkpoint. If the checkpoint came from another node that has
        processed the suspected event, the event is not to blame.
        """
        try:
            self._now = Attempt(**orjson.loads(self._path.read_bytes()))
        except (OSError, ValueError, TypeError):
            self._now = Attempt()
        if not self._now.view and self._now.offset < offset:
            self._now = replace(self._now, is_open=False)
        self._before = self._now
        return self._now

    def suspect_until(self, view: str = "") -> int:
        """The offset up to which events were being processed when the previous process died."""
        return self._before.until if self._before.view == view else 0

    def begin(self, until: int, view: str = "") -> None:
        """Records that the events before an offset are about to be processed."""
        known = self._now if self._now.view == view else Attempt()
        self._write(replace(known, until=until, view=view))

    @contextmanager
    def alone(self, offset: int) -> Iterator[None]:
        """Records that only this event is being processed in the block.

        It is to blame if the process dies or runs out of memory, but not for other exceptions.
        """
        before = self._before
        tries = before.tries + 1 if before.is_open and before.offset == offset else 1
        self._write(replace(self._now, offset=offset, tries=tries, is_open=True))
        try:
            yield
        except MemoryError:
            raise
        except Exception:
            self.acquit()
            raise
        self.acquit()

    def acquit(self) -> None:
        """Records that the event that was last processed alone is not to blame."""
        self._write(replace(self._now, is_open=False))

    def clear(self, view: str = "") -> None:
        """Clears earlier events of suspicion."""
        if self._before.view == view:
            self._before = Attempt()

    def end(self) -> None:
        """Records that no event is being processed and none is suspect."""
        self.clear(self._before.view)
        self._write(Attempt())

    def _write(self, attempt: Attempt) -> None:
        if attempt != self._now:
            with storage(self._path):
                self._path.write_bytes(orjson.dumps(asdict(attempt)))
            self._now = attempt

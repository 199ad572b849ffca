"""Marks the trainings that run in a process, so that quotas see them from their first moment.

A slot is a file that its process keeps locked, so it is free again however the process ends.
"""

from __future__ import annotations

import fcntl
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import NamedTuple
from uuid import uuid4

import orjson

from tondo.app.access.keys import locked
from tondo.app.installation.home import Home

_FOLDER = "training-slots"


class Slot(NamedTuple):
    """A training that has not ended, and the Ray job that started it, if one did."""

    run: str
    family: str
    job: str


def admission_lock(home: Home) -> AbstractContextManager[None]:
    """Held from a check of the quota until the new training counts, so that two cannot race."""
    return locked(home.run / "training-slots.lock")


@contextmanager
def holding(home: Home, slot: Slot) -> Iterator[None]:
    """Holds a slot until the block ends. It must be entered under the ``admission_lock``."""
    folder = home.run / _FOLDER
    folder.mkdir(parents=True, exist_ok=True)
    for left in folder.glob("*.json"):
        with suppress(FileNotFoundError, BlockingIOError), left.open("rb") as abandoned:
            fcntl.flock(abandoned, fcntl.LOCK_SH | fcntl.LOCK_NB)
            left.unlink()
    path = folder / f"{uuid4().hex}.json"
    with path.open("wb", buffering=0) as file:
        file.write(orjson.dumps(tuple(slot)))
        fcntl.flock(file, fcntl.LOCK_EX)  # last, because readers trust a locked file
        try:
            yield
        finally:
            path.unlink(missing_ok=True)


def held_slots(home: Home) -> Iterator[Slot]:
    """The slots whose processes are alive."""
    for path in (home.run / _FOLDER).glob("*.json"):
        with suppress(FileNotFoundError), path.open("rb") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                yield Slot(*orjson.loads(file.read()))

"""Tracks in-process training runs, so that quotas count them from the start.

A slot is a locked file, so it is released no matter how the process exits.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import NamedTuple
from uuid import uuid4

import orjson

from tondo.app.access.keys import exclusive_file_lock
from tondo.app.installation.home import Home
from tondo.features.system.file_locks import file_lock, is_locked

_SLOTS_DIR = "training-slots"


class TrainingSlot(NamedTuple):
    """An active training run and the Ray job that started it, if any."""

    run: str
    family: str
    job: str


def admission_lock(home: Home) -> AbstractContextManager[object]:
    """Returns the lock that makes checking a quota and claiming a slot atomic."""
    return exclusive_file_lock(home.run / "training-slots.lock")


@contextmanager
def hold_slot(home: Home, slot: TrainingSlot) -> Iterator[None]:
    """Holds a slot until the block exits. The caller must hold ``admission_lock`` on entry."""
    folder = home.run / _SLOTS_DIR
    folder.mkdir(parents=True, exist_ok=True)
    for slot_path in folder.glob("*.json"):
        if not is_locked(slot_path):
            slot_path.unlink(missing_ok=True)
    path = folder / f"{uuid4().hex}.json"
    path.write_bytes(orjson.dumps(tuple(slot)))
    with file_lock(path):  # last, because readers trust a locked file
        try:
            yield
        finally:
            path.unlink(missing_ok=True)


def held_slots(home: Home) -> Iterator[TrainingSlot]:
    """Yields the slots held by live processes."""
    for path in (home.run / _SLOTS_DIR).glob("*.json"):
        with suppress(FileNotFoundError):
            if is_locked(path):
                yield TrainingSlot(*orjson.loads(path.read_bytes()))

"""The record of changes that leave no new resource or model version.

It is a file to which any process of this installation adds, so that none has to wait for another.
Each line has the hash of the one before, as in the audit of the GenAI Gateway.
"""

from __future__ import annotations

import fcntl
import logging
import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass

import orjson

from tondo.app.errors import TondoError, Unavailable
from tondo.app.platform.client import whoami
from tondo.app.platform.compose import Platform
from tondo.genai_gateway.records.chain import chained_line, last_line

PLATFORM = "Platform"
"""The kind of the installation as a whole."""
_log = logging.getLogger("tondo.record")


@dataclass(frozen=True, slots=True)
class Change:
    """What somebody did to something, at a time in UTC µs."""

    at: int
    actor: str
    action: str
    kind: str
    name: str
    what: str = ""


def put_on_record(
    platform: Platform, kind: str, name: str, action: str, what: str = "", actor: str = ""
) -> None:
    """Adds a change. Raises Unavailable if it cannot, such as for a full disk."""
    change = Change(platform.clock.now(), actor or whoami(), action, kind, name, what)
    path = platform.home.changes
    try:
        platform.home.make()
        path.parent.mkdir(exist_ok=True)
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            before, end = last_line(descriptor)
            _, line = chained_line(before, asdict(change))
            os.ftruncate(descriptor, end)  # a crash may have left half a line
            if os.pwrite(descriptor, line, end) < len(line):
                os.ftruncate(descriptor, end)
                raise OSError("no space is left")
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
    except OSError as error:
        why = error.strerror or error
        what = f"{action} {name}: this cannot be recorded in {path}: {why}"
        raise Unavailable(what, "Nothing was changed. Free some disk space.") from error


@contextmanager
def on_record(
    platform: Platform, kind: str, name: str, action: str, what: str = ""
) -> Iterator[None]:
    """Puts a change on record before it is made, so that none is without; and also if it fails."""
    put_on_record(platform, kind, name, action, what)
    try:
        yield
    except BaseException as error:
        why = error.what if isinstance(error, TondoError) else type(error).__name__
        put_on_record(platform, kind, name, f"{action} failed", why)
        raise


def try_on_record(platform: Platform, kind: str, name: str, action: str, what: str = "") -> None:
    """The same for what must be possible in any case, such as a backup."""
    try:
        put_on_record(platform, kind, name, action, what)
    except Unavailable as error:
        _log.warning("%s", error.what)


def recorded_changes(platform: Platform) -> Iterator[Change]:
    """All changes, the oldest first."""
    if platform.home.changes.exists():
        with platform.home.changes.open("rb") as file:
            for line in file:
                yield Change(**orjson.loads(line)["record"])

"""Lets only one data center's platform write, even if the others cannot reach it.

A record in Cassandra names the primary. Its processes may write for a short lease after they have
read that record in *every* data center that was not declared lost. Another data center takes over
by writing a newer record locally, and waiting for the lease to end: the former primary then either
sees that record or cannot renew its lease.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import astuple, dataclass

import orjson

from tondo.features.durations import SECOND
from tondo.features.errors import Conflict, TondoError, Unavailable
from tondo.features.online.sealing import seal_cell, unseal_cell
from tondo.features.system.clock import Clock

LEASE = 30 * SECOND
TAKEOVER_DELAY = LEASE + 5 * SECOND
"""Also allows for a write that began just before the lease ended."""
_RENEW_AFTER, _RETRY_AFTER = 5 * SECOND, SECOND
_EXTRA_READS = 3
RECORD_KEY = "primary"


@dataclass(frozen=True, slots=True, order=True)
class PrimaryRecord:
    """Names the data center that may write from ``since`` (UTC µs). The highest term counts."""

    term: int
    data_center: str
    since: int
    lost: tuple[str, ...] = ()

    def encode(self) -> bytes:
        """Serializes the record with a checksum."""
        return seal_cell(RECORD_KEY.encode(), orjson.dumps(astuple(self)))

    @classmethod
    def decode(cls, raw: bytes) -> PrimaryRecord:
        """Deserializes a record. Raises DamagedData."""
        text = unseal_cell(RECORD_KEY.encode(), raw, "the record of the primary region")
        term, data_center, since, lost = orjson.loads(text)
        return cls(term, data_center, since, tuple(lost))


Records = Mapping[str, PrimaryRecord | None]
"""The record that each responding data center has."""


def newest_record(records: Records) -> PrimaryRecord | None:
    """Returns the record that counts, or None if no data center has one."""
    return max(filter(None, records.values()), default=None)


def refusal(records: Records, home: str, names: tuple[str, ...], now: int) -> TondoError | None:
    """Returns why ``home`` may not write, or None if it may. ``names`` are all data centers.

    The error is a Conflict if an operator must act, and Unavailable if waiting may help.
    """
    record = newest_record(records)
    if record is not None and record.data_center != home:
        return Conflict(
            f"region {home} may not write, because {record.data_center} is the primary",
            f"Use the platform in {record.data_center}, and stop this one with: tondo down",
        )
    lost = record.lost if record else ()
    if silent := [name for name in names if name not in records and name not in lost]:
        options = "".join(f" --lost {name}" for name in (*lost, *silent))
        return Unavailable(
            f"region {home} may not write while Cassandra in {', '.join(silent)} does not respond",
            f"If no platform runs there, run: tondo region promote{options}"
            if home not in silent
            else "Run `nodetool status` to check that enough replicas are up.",
        )
    if record is None:
        return Conflict("no region is the primary yet", "Run: tondo region promote")
    if now < record.since:
        return Unavailable(f"region {home} is still taking over", "Try again in half a minute.")
    return None


class PatientReader:
    """Reads the records again when a data center first misses an answer, as a distant one may.

    During an outage it reads them only once, so that writes are refused quickly.
    """

    def __init__(
        self,
        read_records: Callable[[tuple[str, ...]], Records],
        names: tuple[str, ...],
        pause: Callable[[float], None] = time.sleep,
    ) -> None:
        self._read_records, self._names, self._pause = read_records, names, pause
        self._silent: set[str] = set()

    def __call__(self, skipped: tuple[str, ...]) -> Records:
        """Returns the records of the data centers that respond, apart from the skipped ones."""
        expected, records = set(self._names) - set(skipped), dict(self._read_records(skipped))
        for _ in range(_EXTRA_READS):
            if expected - records.keys() <= self._silent:
                break
            self._pause(_RETRY_AFTER / SECOND)
            records |= self._read_records((*skipped, *records))
        self._silent = expected - records.keys()
        return records


class Fence:
    """Checks whether this process may write. ``read_records`` takes data centers to skip."""

    def __init__(
        self,
        read_records: Callable[[tuple[str, ...]], Records],
        home: str,
        names: tuple[str, ...],
        clock: Clock,
    ) -> None:
        self._read_records, self._home, self._names, self._clock = read_records, home, names, clock
        self._lock = threading.Lock()
        self._granted_at: int | None = None
        self._checked_at: int | None = None
        self._refusal: TondoError | None = None
        self._lost: tuple[str, ...] = ()

    def check(self) -> None:
        """Raises Conflict or Unavailable unless this data center holds the lease."""
        if self._is_recent(self._granted_at, _RENEW_AFTER):
            return
        # While the lease lasts, one thread renews it and the others go ahead.
        if self._lock.acquire(blocking=not self._is_recent(self._granted_at, LEASE)):
            try:
                if not self._is_recent(self._checked_at, _RETRY_AFTER):
                    self._renew()
            finally:
                self._lock.release()
        if not self._is_recent(self._granted_at, LEASE):
            error = self._refusal or Unavailable("the lease of the primary region has ended")
            raise type(error)(error.what, error.hint)

    def _renew(self) -> None:
        started_at = self._clock.now()
        records = self._read_records(self._lost)
        record = newest_record(records)
        if record and record.data_center == self._home and set(self._lost) - set(record.lost):
            records = self._read_records(record.lost)  # one that was skipped counts again
        self._refusal = refusal(records, self._home, self._names, started_at)
        record = newest_record(records)
        self._lost = record.lost if record and record.data_center == self._home else ()
        if self._refusal is None:
            self._granted_at = started_at
        elif isinstance(self._refusal, Conflict):
            self._granted_at = None
        self._checked_at = self._clock.now()

    def _is_recent(self, moment: int | None, limit: int) -> bool:
        # The wall clock keeps running while a machine is suspended. If it is set back, renew.
        return moment is not None and 0 <= self._clock.now() - moment < limit

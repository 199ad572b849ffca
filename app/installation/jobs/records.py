"""Tracks running and failed background jobs, one file per job."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Literal
from urllib.parse import quote

import orjson

from tondo.app.installation.home import Home
from tondo.app.installation.jobs.files import write_json_atomically

JobKind = Literal["experiment", "maintain", "online-repair", "rollout", "snapshot"]


@dataclass(frozen=True, slots=True)
class JobRecord:
    """The state of a background job that is running or waiting to be retried.

    ``retry`` is the time of the next attempt (UTC µs), ``failure`` is the last error message, and
    ``failures`` is the number of consecutive failures.
    """

    kind: JobKind
    subject: str
    retry: int | None = None
    failure: str = ""
    failures: int = 0


def read_records(home: Home) -> list[JobRecord]:
    """Returns all background job records, sorted by kind and subject."""
    records = []
    for path in sorted(home.jobs.glob("*.json")):
        with suppress(FileNotFoundError, ValueError):  # just deleted, or corrupted by a crash
            records.append(JobRecord(**orjson.loads(path.read_bytes())))
    return records


def write_record(home: Home, record: JobRecord) -> None:
    """Creates or overwrites a background job's record."""
    home.jobs.mkdir(parents=True, exist_ok=True)
    write_json_atomically(_record_path(home, record.kind, record.subject), asdict(record))


def clear_record(home: Home, kind: JobKind, subject: str = "") -> None:
    """Deletes a job's record after a successful run, which clears its alert and retries."""
    _record_path(home, kind, subject).unlink(missing_ok=True)


def _record_path(home: Home, kind: JobKind, subject: str) -> Path:
    return home.jobs / f"{kind}-{quote(subject, safe='')}.json"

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

JobKind = Literal["experiment", "maintain", "rollout", "snapshot"]


@dataclass(frozen=True, slots=True)
class JobRecord:
    """A job that is running, or is due again at ``retry`` (UTC µs).

    ``failure`` says why it last failed, and ``failures`` how often it has since its last success.
    """

    kind: JobKind
    subject: str
    retry: int | None = None
    failure: str = ""
    failures: int = 0


def read_records(home: Home) -> list[JobRecord]:
    """All records, by kind and subject."""
    records = []
    for path in sorted(home.jobs.glob("*.json")):
        with suppress(FileNotFoundError, ValueError):  # it just succeeded, or the power failed
            records.append(JobRecord(**orjson.loads(path.read_bytes())))
    return records


def write_record(home: Home, record: JobRecord) -> None:
    """Adds or replaces a record."""
    home.jobs.mkdir(parents=True, exist_ok=True)
    write_json_atomically(_path(home, record.kind, record.subject), asdict(record))


def clear_record(home: Home, kind: JobKind, subject: str = "") -> None:
    """Marks a job's work as done, even if it was run manually, clearing its alert and retries."""
    _path(home, kind, subject).unlink(missing_ok=True)


def _path(home: Home, kind: JobKind, subject: str) -> Path:
    return home.jobs / f"{kind}-{quote(subject, safe='')}.json"

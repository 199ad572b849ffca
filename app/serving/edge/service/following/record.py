"""What a follower remembers about itself between restarts."""

from __future__ import annotations

import threading
from collections.abc import Collection
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any
from uuid import uuid4

import orjson

from tondo.app.errors import BadInput, Conflict, DamagedData
from tondo.features.durations import DAY
from tondo.features.system.files import write_private_file

_FORMAT = 2
DEFAULT_LEASE = DAY
"""The lease of a copy whose platform stated none, because its release had no leases."""


@dataclass(frozen=True, slots=True)
class FollowerRecord:
    """A follower's identity and counters.

    Attributes:
        signer: The platform's signing key, once it has responded.
        updated_at: When the copy of the features was last known to be current (UTC µs).
        dropped: The number of predictions that were ever dropped from the log.
        lease_starts_at: When it last had the platform's keys and erasures (UTC µs).
        lease_ends_at: When it must stop serving, unless it renews the lease (UTC µs).
    """

    id: str
    name: str
    signer: str = ""
    updated_at: int = 0
    dropped: int = 0
    lease_starts_at: int = 0
    lease_ends_at: int = 0


class RecordFile:
    """Keeps a FollowerRecord in a file. Threads may share it."""

    def __init__(self, path: Path, name: str, default_name: str) -> None:
        self._path, self._lock = path, threading.Lock()
        self.record = self._read() or FollowerRecord(uuid4().hex, name or default_name)
        if name and name != self.record.name:
            if self.record.signer:
                raise Conflict(
                    f"{path.parent} belongs to the follower {self.record.name}",
                    "Remove --name, or give this follower its own TONDO_HOME.",
                )
            self.record = replace(self.record, name=name)  # it has never been registered
        self.update()

    def update(self, **changes: Any) -> None:
        """Changes fields, and saves the record durably."""
        with self._lock:
            record = replace(self.record, **changes)
            text = orjson.dumps({"format": _FORMAT, **asdict(record)}).decode()
            write_private_file(self._path, text)
            self.record = record  # only now, so that a failed write is repeated

    def check_signer(self, trusted: Collection[str], key: str) -> None:
        """Raises BadInput unless a key is trusted. Without any, the first one seen is trusted."""
        if key not in (trusted or [self.record.signer or key]):
            raise BadInput(
                f"the platform's signing key {key} is not trusted",
                f"If `tondo followers signing-key` prints that key there, pass --trust {key}",
            )
        if key != self.record.signer:
            self.update(signer=key)

    def _read(self) -> FollowerRecord | None:
        try:
            data = orjson.loads(self._path.read_bytes())
            version = data.pop("format")
            if version == 1 and (updated_at := data["updated_at"]):
                data |= {"lease_starts_at": updated_at, "lease_ends_at": updated_at + DEFAULT_LEASE}
            if version not in (1, _FORMAT):
                raise Conflict(f"{self._path} was written by a newer release", "Upgrade Tondo.")
            return FollowerRecord(**data)
        except FileNotFoundError:
            return None
        except ValueError, LookupError, TypeError, AttributeError:
            raise DamagedData(
                f"{self._path} is damaged",
                "Remove it, and remove the follower on the platform: tondo followers remove NAME",
            ) from None

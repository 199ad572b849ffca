"""The record of how a derived table was computed, which is stored in the commit of its rows."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

import orjson

from tondo.features.definitions.fingerprint import derivation_digest
from tondo.features.definitions.sources import Source
from tondo.features.errors import Conflict, DamagedData, NotFound
from tondo.features.lineage.columns import signature
from tondo.features.offline.lake import MARK_PREFIX, Lake
from tondo.features.values.dtypes import DType
from tondo.features.values.time_ranges import Ranges

DERIVED_KEY = f"{MARK_PREFIX}derived"
"""The summary key of the state, as JSON."""
_FORMAT = 3
"""Format 2 adds ``signatures``, ``read_settings`` and ``type_changes``. It has only the first half
of each signature, until the next run."""
CheckStatus = Literal["passed", "deferred", "inconclusive", "skipped"]


@dataclass(frozen=True, slots=True)
class CheckState:
    """The leak check's result for all of a table's rows.

    Attributes:
        status: ``deferred`` if the newest rows had no later input to be compared with, which is
            normal for a small run. Readers are warned if it is ``inconclusive`` or ``skipped``.
        days: The days that the next run computes and checks again.
        attempts: The number of runs that could not check those days.
    """

    status: CheckStatus
    days: Ranges = ()
    attempts: int = 0


@dataclass(frozen=True, slots=True)
class ExternalVersion:
    """An external table's snapshot, its bookmark for ``columns``, and its last erasure (UTC µs)."""

    snapshot: int
    bookmark: str
    erased_at: int
    columns: Mapping[str, DType]


@dataclass(frozen=True, slots=True)
class InputState:
    """The version of an input that was read.

    Attributes:
        rows: The row count of a lake snapshot, which only an erasure changes.
        checksums: For an external table, (start, end, checksum) of consecutive event time ranges.
        external: The version of the external table. Earlier releases did not record it.
    """

    table: str
    snapshot: int
    rows: int = 0
    checksums: tuple[tuple[int, int, int], ...] = ()
    external: ExternalVersion | None = None

    @property
    def erased_at(self) -> int:
        """The time of the last erasure from the external table before it was read, or 0."""
        return self.external.erased_at if self.external else 0


@dataclass(frozen=True, slots=True)
class DerivedState:
    """How a derived table was computed. Times are in UTC µs.

    Attributes:
        digest: The ``derivation_digest`` of the source.
        settings: A digest of the other options and schemas that affect the stored rows.
        run_id: The id in the names of the files that the last run wrote.
        at: The time of the last run.
        columns: The result's columns. The table also retains those of earlier definitions.
        horizon: Rows before this event time are final, because their inputs have expired.
        pending: The days of the rows that were withheld because they were not available yet.
        due: The time at which the first withheld row becomes available.
        signatures: The ``signature`` of each column, by which other definitions recognize theirs.
        read_settings: Like ``settings``, but without the input columns that the code ignores.
        type_changes: How often columns have changed their types. That makes older rows unreadable.
    """

    digest: str
    settings: str
    run_id: str
    at: int
    inputs: Mapping[str, InputState]
    columns: Mapping[str, DType]
    check: CheckState
    horizon: int | None = None
    pending: Ranges = ()
    due: int | None = None
    signatures: Mapping[str, str] = field(default_factory=dict)
    read_settings: str = ""
    type_changes: int = 0
    format: int = _FORMAT

    def has_rows_of(self, source: Source) -> bool:
        """Whether the table has each of the source's columns, computed as the source defines it."""
        if not (source.schema or {}).items() <= self.columns.items():
            return False
        return self.digest == derivation_digest(source) or (
            source.schema is not None
            and all(
                signature(source, n).startswith(self.signatures.get(n, "-")) for n in source.schema
            )
        )

    def to_summary(self) -> dict[str, str]:
        """Returns the entry to add to a commit's summary."""
        data = orjson.loads(orjson.dumps(self))
        for input in data["inputs"].values():
            if input["external"] is None:
                del input["external"]
        return {DERIVED_KEY: orjson.dumps(data).decode()}


def parse_state(summary: Mapping[str, str]) -> DerivedState | None:
    """Returns the state in a snapshot's summary, or None if the table was not derived."""
    if not summary.get(DERIVED_KEY):
        return None
    data = orjson.loads(summary[DERIVED_KEY])
    if data.pop("format") > _FORMAT:
        raise DamagedData("the table was derived by a newer release", "Upgrade Tondo.")
    inputs = {name: _parse_input(input) for name, input in data["inputs"].items()}
    check = CheckState(**data["check"] | {"days": tuple(map(tuple, data["check"]["days"]))})
    pending = tuple(map(tuple, data["pending"]))
    return DerivedState(**data | {"inputs": inputs, "check": check, "pending": pending})


def _parse_input(data: dict[str, Any]) -> InputState:
    external = ExternalVersion(**data["external"]) if "external" in data else None
    checksums = tuple(map(tuple, data["checksums"]))
    fields: dict[str, Any] = {**data, "checksums": checksums, "external": external}
    return InputState(**fields)


def read_state(lake: Lake, table: str, snapshot: int | None = None) -> DerivedState | None:
    """Returns a table's state at a snapshot (the latest by default), or None if it has none."""
    try:
        return None if snapshot == 0 else parse_state(lake.summary(table, snapshot))
    except NotFound:
        return None


def require_derived(lake: Lake, source: Source, snapshot: int | None = None) -> DerivedState:
    """Returns the state. Raises NotFound if there is none, or Conflict for another definition."""
    state = read_state(lake, source.table, snapshot)
    latest_state = state if snapshot is None else read_state(lake, source.table)
    if state and latest_state and state.type_changes != latest_state.type_changes:
        raise Conflict(
            f"a column of {source.table} has changed its type since the requested time",
            f"Choose a later time from: tondo lake history {source.table}",
        )
    if state is not None and state.has_rows_of(source):
        return state
    hint = f"Run: tondo features derive {source.name}"
    if state != latest_state:
        raise Conflict(
            f"source {source.name!r} was not derived with this definition at the requested time",
            f"Choose another time from: tondo lake history {source.table}",
        )
    if state is None:
        raise NotFound(f"source {source.name!r} has not been derived yet", hint)
    raise Conflict(
        f"source {source.name!r} was derived with a different definition",
        f"An earlier definition is kept for model versions that have an alias. {hint}",
    )

"""Tracks the source tables of training sets, runs and batch predictions.

Erasure uses this lineage to find copied rows. It cannot be derived from the definitions.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

import orjson

from tondo.app.errors import DamagedData
from tondo.features.offline.lake import MARK_PREFIX
from tondo.features.system.files import atomic_write, unique_temp_path

CREATOR_PREFIX = "project."
"""The prefix of the marker files that record which projects created a training set."""
_ORIGIN_PREFIX = "origin."


@dataclass(frozen=True, slots=True)
class RowLineage:
    """The lineage of copied rows: their source table and the model family that uses them.

    ``table`` is empty if the rows came from a file. ``columns`` maps the copy's column names to the
    table's. It is empty for batch predictions, which copy all columns.
    """

    table: str = ""
    columns: Mapping[str, str] = field(default_factory=dict)
    family: str = ""

    def data(self) -> dict[str, object]:
        """Returns the origin as JSON-serializable data."""
        return {"table": self.table, "columns": dict(self.columns), "family": self.family}

    @property
    def name(self) -> str:
        """A unique name for this origin, derived from a hash of its content."""
        text = orjson.dumps(self.data(), option=orjson.OPT_SORT_KEYS)
        return f"{_ORIGIN_PREFIX}{hashlib.sha256(text).hexdigest()[:12]}"


def record_origin(folder: Path, origin: RowLineage) -> None:
    """Adds an origin to the folder of a training set or run."""
    path = folder / f"{origin.name}.json"
    # Other processes may record the same origin concurrently.
    with atomic_write(path, unique_temp_path(path)) as temporary_path:
        temporary_path.write_bytes(orjson.dumps(origin.data()))


def read_origins(folder: Path) -> list[RowLineage]:
    """Reads the origins of a training set or run.

    Returns an empty list for data from older releases. Raises DamagedData if a file is corrupt.
    """
    origins = []
    for path in sorted(folder.glob(f"{_ORIGIN_PREFIX}*.json")):
        try:
            origins.append(RowLineage(**orjson.loads(path.read_bytes())))
        except (orjson.JSONDecodeError, TypeError) as error:
            raise DamagedData(f"{path} is damaged: {error}", f"Remove {path}.") from None
    return origins


def origin_summary_entry(origin: RowLineage) -> dict[str, str]:
    """Encodes an origin as an entry for a table's snapshot summary.

    Later snapshots inherit the entry.
    """
    return {f"{MARK_PREFIX}{origin.name}": orjson.dumps(origin.data()).decode()}


def origins_from_summary(summary: Mapping[str, str]) -> list[RowLineage]:
    """Decodes the origins stored in a table's snapshot summary."""
    origin_entries = (
        text
        for key, text in sorted(summary.items())
        if key.startswith(f"{MARK_PREFIX}{_ORIGIN_PREFIX}")
    )
    # The offsets of a stream named "origin" have the same prefix.
    return [RowLineage(**orjson.loads(text)) for text in origin_entries if not text.isdigit()]


def creator_projects(folder: Path) -> set[str]:
    """Returns the projects that created a training set with ``tondo sets create``."""
    return {path.name.removeprefix(CREATOR_PREFIX) for path in folder.glob(f"{CREATOR_PREFIX}*")}

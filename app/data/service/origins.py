"""Records which table the rows of a training set, a run or batch predictions were copied from.

Erasure needs this to find the copies, and it cannot be derived from the definitions.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

import orjson

from tondo.app.errors import DamagedData
from tondo.features.offline.lake import MARK_PREFIX
from tondo.features.system.files import atomic_write, unique_temporary

CREATOR_PREFIX = "project."
"""The prefix of the marker files that record which projects created a training set."""
_ORIGIN = "origin."


@dataclass(frozen=True, slots=True)
class Origin:
    """The table that rows were copied from ("" for a file), and the model they were copied for.

    ``columns`` maps the columns of the copy to those of the table. Batch predictions leave it
    empty, because they copy all columns.
    """

    table: str = ""
    columns: Mapping[str, str] = field(default_factory=dict)
    family: str = ""

    def data(self) -> dict[str, object]:
        """Returns the origin as JSON-serializable data."""
        return {"table": self.table, "columns": dict(self.columns), "family": self.family}

    @property
    def name(self) -> str:
        """A name derived from the origin's content, since a copy can have several origins."""
        text = orjson.dumps(self.data(), option=orjson.OPT_SORT_KEYS)
        return f"{_ORIGIN}{hashlib.sha256(text).hexdigest()[:12]}"


def record_origin(folder: Path, origin: Origin) -> None:
    """Adds an origin to the folder of a training set or run."""
    path = folder / f"{origin.name}.json"
    # Others may record the same origin at the same time.
    with atomic_write(path, unique_temporary(path)) as temporary:
        temporary.write_bytes(orjson.dumps(origin.data()))


def read_origins(folder: Path) -> list[Origin]:
    """The origins of a training set or run; earlier releases recorded none. Raises DamagedData."""
    origins = []
    for path in sorted(folder.glob(f"{_ORIGIN}*.json")):
        try:
            origins.append(Origin(**orjson.loads(path.read_bytes())))
        except (orjson.JSONDecodeError, TypeError) as error:
            raise DamagedData(f"{path} is damaged: {error}", f"Remove {path}.") from None
    return origins


def origin_mark(origin: Origin) -> dict[str, str]:
    """Encodes an origin as a snapshot summary entry, which later snapshots inherit."""
    return {f"{MARK_PREFIX}{origin.name}": orjson.dumps(origin.data()).decode()}


def marked_origins(summary: Mapping[str, str]) -> list[Origin]:
    """The origins in the summary of a table."""
    marks = (
        text for key, text in sorted(summary.items()) if key.startswith(f"{MARK_PREFIX}{_ORIGIN}")
    )
    # The offsets of a stream named "origin" have the same prefix.
    return [Origin(**orjson.loads(text)) for text in marks if not text.isdigit()]


def creator_projects(folder: Path) -> set[str]:
    """The projects that created a training set with ``tondo sets create``."""
    return {path.name.removeprefix(CREATOR_PREFIX) for path in folder.glob(f"{CREATOR_PREFIX}*")}

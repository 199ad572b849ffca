"""Models from elsewhere may have learned from any rows, unless their importer says until when."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.training.dataset import Dataset
from tondo.training.gallery import ModelVersion

IMPORTED, UNTIL = "imported", "learned_until"
"""Parameters of a version: the name of its file, and the time of the newest row it learned from."""
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def latest_row(parameters: Mapping[str, Any], otherwise: datetime) -> datetime | None:
    """Until when a model may have learned from rows that were tests here; None if never."""
    if IMPORTED not in parameters:
        return None
    return datetime.fromisoformat(parameters[UNTIL]) if UNTIL in parameters else otherwise


def latest_row_of(version: ModelVersion) -> datetime | None:
    """The same for a version, which cannot know what happened after its import."""
    imported = _EPOCH + timedelta(microseconds=version.created_at)
    return latest_row(version.lineage.parameters, imported)


def may_know(latest: datetime | None, dataset: Dataset, time: str) -> bool:
    """Whether a model may have learned from some test rows, whose times are in a column."""
    if latest is None:
        return False
    rows = dataset.test.table
    first = pc.min(rows.column(time)).as_py() if time in rows.column_names else None
    return bool(first is None or first <= latest)


def why_tested_on_learned(parameters: Mapping[str, Any], dataset: Dataset, time: str) -> str:
    """Why the test rows are not new to a model by its importer's own account; "" otherwise."""
    rows = dataset.test.table
    if IMPORTED not in parameters or UNTIL not in parameters or time not in rows.column_names:
        return ""
    times, latest = rows.column(time), datetime.fromisoformat(parameters[UNTIL])
    earlier = pc.sum(pc.less_equal(times, pa.scalar(latest))).as_py()
    if not earlier:
        return ""
    return (
        f"{parameters[IMPORTED]} may have learned from the test rows: {earlier:,} of {len(rows):,} "
        f"are not later than its newest training row, {parameters[UNTIL]}; give the model a "
        "TimeSplit whose test period begins after that, and import it again"
    )

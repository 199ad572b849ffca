"""Detects when a version's dataset omits rows that the champion used, e.g. due to a filter."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.features.errors import DamagedData, NotFound
from tondo.features.offline.training_set import load_training_set
from tondo.training.learned_rows import identity_columns, row_identity_keys

_MIN_MISSING_FRACTION = 0.005
"""A smaller fraction of missing rows is attributed to corrections and deletions."""


def narrowed_row_remarks(champion_set: Path, candidate_set: Path) -> Iterator[str]:
    """Warns if the candidate is missing rows from the period that both training sets cover."""
    try:
        sets = [load_training_set(folder) for folder in (champion_set, candidate_set)]
        before, after = (pq.read_table(each.spine) for each in sets)
    except (NotFound, DamagedData, OSError, pa.ArrowInvalid):
        return
    columns, time = identity_columns(before, after), sets[0].time_column
    if time in columns:
        before, after = _clip_to_period(before, after, time), _clip_to_period(after, before, time)
    missing = before.num_rows - after.num_rows
    if columns:  # new rows may hide the drop in the row count
        is_kept = pc.is_in(row_identity_keys(before, columns), row_identity_keys(after, columns))
        missing = max(missing, before.num_rows - (pc.sum(is_kept).as_py() or 0))
    if missing > _MIN_MISSING_FRACTION * before.num_rows:
        yield (
            f"This version's dataset lacks {missing:,} of the {before.num_rows:,} rows that the "
            "champion used for the same period. Rows excluded by where= are not covered by the "
            "metrics and gates, so the model may perform much worse on them."
        )


def _clip_to_period(rows: pa.Table, others: pa.Table, time: str) -> pa.Table:
    ends = pc.min_max(others[time])
    return rows.filter((pc.field(time) >= ends["min"]) & (pc.field(time) <= ends["max"]))

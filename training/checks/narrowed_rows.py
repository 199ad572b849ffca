"""Detects when a version's dataset omits rows that the champion used, e.g. due to a filter."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.features.algebra.view import to_micros_array
from tondo.features.errors import DamagedData, NotFound
from tondo.features.findings import Finding
from tondo.features.offline.training_set import load_training_set
from tondo.training.gates.learned_rows import identity_columns, row_identity_keys

_MIN_MISSING_FRACTION = 0.005
"""A smaller fraction of missing rows is attributed to corrections and deletions."""


def narrowed_row_remarks(
    champion_set: Path, candidate_set: Path, gaps: Iterable[tuple[int, int]] = ()
) -> Iterator[Finding]:
    """Warns if the candidate is missing rows from the period that both training sets cover.

    ``gaps`` are the periods (UTC µs) that it leaves out between its splits.
    """
    try:
        training_sets = [load_training_set(folder) for folder in (champion_set, candidate_set)]
        old_rows, new_rows = (pq.read_table(each.spine) for each in training_sets)
    except NotFound, DamagedData, OSError, pa.ArrowInvalid:
        return
    columns, time_column = identity_columns(old_rows, new_rows), training_sets[0].time_column
    for start, end in gaps:
        times = to_micros_array(old_rows[time_column])
        old_rows = old_rows.filter((times < start) | (times >= end))
    if time_column in columns:
        old_rows, new_rows = (
            _clip_to_period(old_rows, new_rows, time_column),
            _clip_to_period(new_rows, old_rows, time_column),
        )
    missing_count = old_rows.num_rows - new_rows.num_rows
    if columns:  # new rows may hide the drop in the row count
        is_retained = pc.is_in(
            row_identity_keys(old_rows, columns), row_identity_keys(new_rows, columns)
        )
        missing_count = max(missing_count, old_rows.num_rows - (pc.sum(is_retained).as_py() or 0))
    if missing_count > _MIN_MISSING_FRACTION * old_rows.num_rows:
        yield Finding(
            "narrowed-rows",
            f"This version's dataset lacks {missing_count:,} of the {old_rows.num_rows:,} "
            "rows that the champion used for the same period. Rows excluded by where= are not "
            "covered by the metrics and gates, so the model may perform much worse on them.",
        )


def _clip_to_period(rows: pa.Table, other_rows: pa.Table, time_column: str) -> pa.Table:
    bounds = pc.min_max(other_rows[time_column])
    return rows.filter(
        (pc.field(time_column) >= bounds["min"]) & (pc.field(time_column) <= bounds["max"])
    )

"""Finds the test rows that a champion has learned from, on which it cannot be compared.

Validation rows count as learned, because early stopping and tuning fit a model to them.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.features.definitions.facts import ARRIVED
from tondo.features.errors import DamagedData, NotFound
from tondo.features.language.expressions import micros
from tondo.features.offline.splits import EntitySplit, is_in_split
from tondo.features.offline.training_set import TrainingSet, load_training_set
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import Dataset
from tondo.training.elsewhere import latest_row_of
from tondo.training.gallery import ModelVersion
from tondo.training.results import ModelInputs
from tondo.training.spine import LABEL

Mask = npt.NDArray[np.bool_]
LEARNED_UNTIL: Final = "learned_until"
"""A version's inputs have this time (UTC µs) if its own ``prepare`` step moved its periods."""
_TIME = pa.timestamp("us", tz="UTC")


@dataclass(frozen=True, slots=True, eq=False)
class LearnedRows:
    """What is known about the rows that a version has learned from.

    They are before ``until`` (UTC µs), and in the train and validate parts of ``training_set``.
    With neither, any row may be one of them. ``is_imported`` if it was trained outside of Tondo.
    """

    until: int | None = None
    training_set: TrainingSet | None = None
    is_imported: bool = False

    def among(self, model: CanvasModel, rows: pa.Table) -> tuple[Mask, bool]:
        """Which of a model's rows were learned, and whether that is known rather than feared."""
        recorded, time = self.training_set, model.spine.time
        if recorded is not None:
            time = recorded.time_column
        # When rows were loaded says nothing about the periods of a split by time.
        has_time = time in rows.column_names and (time != ARRIVED or self.is_imported)
        if self.until is not None and has_time:
            # Rows before its first one count too: it has learned from what followed them.
            return _times(rows, time) < self.until, not self.is_imported
        if recorded is not None and (shared := _in_training_set(recorded, model, rows)) is not None:
            return shared
        return np.ones(rows.num_rows, np.bool_), False


def learned_rows(version: ModelVersion, training_sets: Path) -> LearnedRows:
    """What a version's record and its training set, in the folder of all, say about its rows."""
    if (latest := latest_row_of(version)) is not None:
        return LearnedRows(micros(latest) + 1, is_imported=True)
    until = version.inputs.get(LEARNED_UNTIL, version.lineage.parameters.get("validate_until"))
    if not version.lineage.training_set:
        return LearnedRows(until)
    try:
        return LearnedRows(until, load_training_set(training_sets / version.lineage.training_set))
    except (NotFound, DamagedData):
        return LearnedRows(until)


def moved_end(model: CanvasModel, dataset: Dataset) -> ModelInputs:
    """Records when a model's training rows end, if that is later than its split says."""
    declared, time = model.split.ends().get("validate_until"), model.spine.time
    tables = [part.table for part in (dataset.train, dataset.validate)]
    if declared is None or any(time not in table.column_names for table in tables):
        return {}
    end = max(int(_times(table, time).max(initial=0)) for table in tables) + 1
    return {LEARNED_UNTIL: end} if end > declared else {}


def _in_training_set(
    recorded: TrainingSet, model: CanvasModel, rows: pa.Table
) -> tuple[Mask, bool] | None:
    """Which rows a set has for training or validation, and whether that is certain.

    None if they cannot be recognized.
    """
    try:
        spine = pq.read_table(recorded.spine)
        splits = [recorded.splits[name] for name in ("train", "validate")]
    except (OSError, KeyError, pa.ArrowInvalid):
        return None
    shared, time = identity_columns(spine, rows), recorded.time_column
    if not shared:
        return None
    is_used = np.logical_or(*(is_in_split(spine, time, split) for split in splits))
    learned = spine.filter(is_used)
    by = splits[0].columns if isinstance(splits[0], EntitySplit) else ()
    if by and set(by) <= set(shared):
        # Other columns may have been corrected since, which does not make a row new.
        is_learned = _is_among(rows, learned, [name for name in shared if name in (*by, time)])
        is_certain = True
    else:
        # Without the columns of its split, rows that it was only tested on may look the same.
        is_learned = _is_among(rows, learned, shared)
        is_certain = not (is_learned & _is_among(rows, spine.filter(~is_used), shared)).any()
    # A split by entity tests on unseen entities, so they must be new to the champion as well.
    entity = model.split.columns
    if by and entity and set(entity) <= set(rows.column_names):
        is_learned = _is_among(rows, rows.filter(is_learned), entity)
        if set(entity) <= set(shared):
            return is_learned | _is_among(rows, learned, entity), True
    return is_learned, is_certain


def _is_among(rows: pa.Table, others: pa.Table, columns: Sequence[str]) -> Mask:
    """Which rows have the same values in these columns as one of the others."""
    return np.asarray(pc.is_in(identities(rows, columns), identities(others, columns)), np.bool_)


def identity_columns(spine: pa.Table, rows: pa.Table) -> list[str]:
    """The columns by which the rows of a spine can be recognized among others."""
    return [
        field.name
        for field in spine.schema
        if field.name in rows.column_names
        and field.name not in (LABEL, ARRIVED)
        and not pa.types.is_nested(field.type)
    ]


def identities(rows: pa.Table, columns: Sequence[str]) -> Any:
    """A text for each row, equal for rows with the same values in these columns."""
    texts = []
    for column in rows.select(columns).columns:
        is_time = pa.types.is_timestamp(column.type)
        values = column.cast(_TIME, safe=False).cast(pa.int64()) if is_time else column
        texts.append(values.cast(pa.large_string()).fill_null("\x00"))
    return pc.binary_join_element_wise(*texts, pa.scalar("\x1f", pa.large_string()))


def _times(rows: pa.Table, column: str) -> npt.NDArray[np.int64]:
    """The times in UTC µs; a missing one is earlier than all others."""
    times = rows.column(column).cast(_TIME, safe=False).cast(pa.int64())
    return np.asarray(times.fill_null(np.iinfo(np.int64).min), np.int64)

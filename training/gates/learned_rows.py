"""Finds the test rows that a champion was trained on, which comparisons must exclude.

Validation rows count as training rows, because early stopping and tuning fit a model to them.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.features.definitions.facts import ARRIVAL_COLUMN
from tondo.features.errors import DamagedData, NotFound
from tondo.features.offline.retrieval.splits import EntitySplit, is_in_split
from tondo.features.offline.training_set import TrainingSet, load_training_set
from tondo.features.values.timestamps import to_epoch_micros
from tondo.training.canvas import CanvasModel, RandomSplit
from tondo.training.dataset import Dataset, learned_mask
from tondo.training.gallery import ModelVersion
from tondo.training.gates.import_leakage import version_training_cutoff
from tondo.training.results import InheritedRows, ModelInputs
from tondo.training.rows.groups import RETRIEVED
from tondo.training.rows.spine import KNOWN_AT, LABEL
from tondo.training.rows.times import NO_TIME, times_to_micros
from tondo.training.rows.weights import WEIGHT
from tondo.training.warm_start.inherited_rows import merge_inherited

Mask = npt.NDArray[np.bool_]
TRAINING_CUTOFF_KEY: Final = "learned_until"
"""The key for the training cutoff (UTC µs), recorded if it is after the validation period."""
_TIMESTAMP_TYPE = pa.timestamp("us", tz="UTC")


@dataclass(frozen=True, slots=True, eq=False)
class SeenRows:
    """Identifies the rows that a model version was trained on.

    If both ``until`` and ``training_set`` are None, any row may have been used.

    Attributes:
        until: The exclusive training cutoff, in UTC µs.
        training_set: The training set whose train and validate splits were used.
        is_imported: Whether the version was trained outside Tondo.
        held_out: The held-out model's rows, if the version was refitted on all rows.
        inherited: The rows that it knows from the versions whose training it continued.
        has_own_rows: False if its own training rows are known to include no test row.
    """

    until: int | None = None
    training_set: TrainingSet | None = None
    is_imported: bool = False
    held_out: SeenRows | None = None
    inherited: Sequence[InheritedRows] = ()
    has_own_rows: bool = True

    def seen_mask(self, model: CanvasModel, rows: pa.Table) -> tuple[Mask, bool]:
        """Returns a mask of the rows used in training, and whether the mask is certain."""
        is_inherited = learned_mask(model, self.inherited, rows)
        if not self.has_own_rows:
            return is_inherited, True
        mask, is_certain = self._own_mask(model, rows)
        return mask | is_inherited, is_certain

    def _own_mask(self, model: CanvasModel, rows: pa.Table) -> tuple[Mask, bool]:
        training_set, time_column = self.training_set, model.spine.time
        if training_set is not None:
            time_column = training_set.time_column
        # Arrival times cannot be compared with the periods of a time split.
        has_time = time_column in rows.column_names and (
            time_column != ARRIVAL_COLUMN or self.is_imported
        )
        if self.until is not None and has_time:
            # Rows before the training period count too, since the model has seen their future.
            return times_to_micros(rows[time_column]) < self.until, not self.is_imported
        if (
            training_set is not None
            and self.held_out is None
            and (overlap := _in_training_set(training_set, model, rows)) is not None
        ):
            return overlap
        return np.ones(rows.num_rows, np.bool_), False


def load_seen_rows(version: ModelVersion, training_sets: Path) -> SeenRows:
    """Determines a version's training rows from its lineage and stored training set."""
    if (cutoff := version_training_cutoff(version)) is not None:
        return SeenRows(to_epoch_micros(cutoff) + 1, is_imported=True)
    training_set, declared_end = None, version.lineage.parameters.get("validate_until")
    if version.lineage.training_set:
        with suppress(NotFound, DamagedData):
            training_set = load_training_set(training_sets / version.lineage.training_set)
    inherited = version.inputs.get("inherited", [])

    def seen_until(end: int | None) -> SeenRows:
        if end is not None:
            end = max([end, *(each["until"] for each in inherited if "until" in each)])
        return SeenRows(end, training_set, inherited=inherited)

    refit = version.inputs.get("refit")
    held_out = seen_until(refit.get("held_out_until", declared_end)) if refit else None
    end_time = version.inputs.get(TRAINING_CUTOFF_KEY, None if refit else declared_end)
    return replace(seen_until(end_time), held_out=held_out)


def rows_to_inherit(
    model: CanvasModel, parent: ModelVersion, training_sets: Path, *, has_same_split: bool
) -> tuple[InheritedRows, ...]:
    """Returns the rows that a model knows once it starts from ``parent``, before any refit.

    ``has_same_split`` tells the parent's random split if its training set is gone.
    """
    seen, parameters = load_seen_rows(parent, training_sets), parent.lineage.parameters
    if seen.held_out is not None and not model.refits_all:
        return merge_inherited([*seen.inherited, *_describe(seen.until, seen.until)])
    seen, is_refit = seen.held_out or seen, parameters.get("refit") is True
    if seen.until is not None:
        fitted_until = seen.until if is_refit else parameters.get("train_until", seen.until)
        return merge_inherited([*seen.inherited, *_describe(fitted_until, seen.until)])
    splits: Any = seen.training_set.splits if seen.training_set else {}
    if not splits and has_same_split and isinstance(model.split, RandomSplit):
        splits = model.split.bounds()
    until = _newest_time(seen.training_set)
    entries = _describe(until, until)
    if isinstance(validate := splits.get("validate"), EntitySplit):
        for entry in entries:
            entry["by"], entry["seed"] = [*validate.columns], validate.seed
            entry["buckets"] = validate.first if entry["fitted"] and not is_refit else validate.end
    return merge_inherited([*seen.inherited, *entries])


def _describe(fitted_until: int | None, until: int | None) -> list[InheritedRows]:
    return [
        {"fitted": is_fitted} if end is None else {"fitted": is_fitted, "until": end}
        for is_fitted, end in ((True, fitted_until), (False, until))
    ]


def _newest_time(training_set: TrainingSet | None) -> int | None:
    if training_set is None or (time_column := training_set.time_column) == ARRIVAL_COLUMN:
        return None
    try:
        names = {time_column, KNOWN_AT}.intersection(pq.read_schema(training_set.spine).names)
        return _cutoff(time_column, [pq.read_table(training_set.spine, columns=[*names])])
    except OSError, pa.ArrowInvalid:
        return None


def training_cutoff_override(model: CanvasModel, dataset: Dataset) -> ModelInputs:
    """Returns the actual training cutoff if it is later than the split's declared cutoff."""
    if (declared_end := model.split.ends().get("validate_until")) is None:
        return {}
    end = knowledge_cutoff(model, [dataset.train.table, dataset.validate.table])
    return {TRAINING_CUTOFF_KEY: end} if end is not None and end > declared_end else {}


def knowledge_cutoff(model: CanvasModel, tables: Sequence[pa.Table]) -> int | None:
    """Returns the time (UTC µs) up to which rows and their labels reach; None if it is unknown."""
    return _cutoff(model.spine.time, tables)


def _cutoff(time_column: str, tables: Sequence[pa.Table]) -> int | None:
    ends = []
    for table in tables:
        if time_column not in table.column_names:
            return None
        ends.append(int(times_to_micros(table[time_column]).max(initial=NO_TIME)) + 1)
        if KNOWN_AT in table.column_names:
            ends.append(int(times_to_micros(table[KNOWN_AT]).max(initial=NO_TIME)))
    return max(ends)


def _in_training_set(
    training_set: TrainingSet, model: CanvasModel, rows: pa.Table
) -> tuple[Mask, bool] | None:
    """Returns a mask of the rows used for training or validation, and whether it is certain.

    Returns None if the rows cannot be matched to the training set.
    """
    try:
        spine = pq.read_table(training_set.spine)
        splits = [training_set.splits[name] for name in ("train", "validate")]
    except OSError, KeyError, pa.ArrowInvalid:
        return None
    key_columns, time_column = identity_columns(spine, rows), training_set.time_column
    if not key_columns:
        return None
    is_used = np.logical_or(*(is_in_split(spine, time_column, split) for split in splits))
    seen_rows = spine.filter(is_used)
    split_columns = splits[0].columns if isinstance(splits[0], EntitySplit) else ()
    if split_columns and set(split_columns) <= set(key_columns):
        # Other columns may have been corrected since, which does not make a row new.
        is_seen = _match_rows(
            rows, seen_rows, [name for name in key_columns if name in (*split_columns, time_column)]
        )
        is_certain = True
    else:
        # Without the split columns, test rows may be indistinguishable from training rows.
        is_seen = _match_rows(rows, seen_rows, key_columns)
        is_certain = not (is_seen & _match_rows(rows, spine.filter(~is_used), key_columns)).any()
    # A split by entity tests on unseen entities, so they must be new to the champion as well.
    entity_columns = model.split.columns
    if split_columns and entity_columns and set(entity_columns) <= set(rows.column_names):
        is_seen = _match_rows(rows, rows.filter(is_seen), entity_columns)
        if set(entity_columns) <= set(key_columns):
            return is_seen | _match_rows(rows, seen_rows, entity_columns), True
    return is_seen, is_certain


def _match_rows(rows: pa.Table, other_rows: pa.Table, columns: Sequence[str]) -> Mask:
    """Returns a mask of the rows that match any row of ``other_rows`` on the given columns."""
    return np.asarray(
        pc.is_in(row_identity_keys(rows, columns), row_identity_keys(other_rows, columns)), np.bool_
    )


def identity_columns(spine: pa.Table, rows: pa.Table) -> list[str]:
    """Returns the columns that can be used to match a spine's rows to ``rows``."""
    return [
        field.name
        for field in spine.schema
        if field.name in rows.column_names
        and field.name not in (LABEL, WEIGHT, KNOWN_AT, RETRIEVED, ARRIVAL_COLUMN)
        and not pa.types.is_nested(field.type)
    ]


def row_identity_keys(rows: pa.Table, columns: Sequence[str]) -> Any:
    """Returns a string key for each row, built from the given columns."""
    key_parts = []
    for column in rows.select(columns).columns:
        is_time = pa.types.is_timestamp(column.type)
        values = column.cast(_TIMESTAMP_TYPE, safe=False).cast(pa.int64()) if is_time else column
        key_parts.append(values.cast(pa.large_string()).fill_null("\x00"))
    return pc.binary_join_element_wise(*key_parts, pa.scalar("\x1f", pa.large_string()))

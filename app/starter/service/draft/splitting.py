"""Decides which rows must stay together when a table is split for training and testing."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa

from tondo.app.starter.service.draft.ids import is_category
from tondo.app.starter.service.draft.key_names import is_person_name
from tondo.app.starter.service.draft.measures import (
    correlation,
    count_groups,
    group_agreement,
    group_codes,
    group_means,
    key_codes,
    to_floats,
)
from tondo.app.starter.service.draft.outcomes import Outcome
from tondo.app.starter.service.draft.tables import DraftColumn, Table
from tondo.features.offline.joining.splits import select_split
from tondo.training.package.arrays import Floats
from tondo.training.splits import RandomSplit

_SAMPLE_SIZE = 50_000
_MIN_GROUPS, _MIN_PEOPLE = 20, 6
_MIN_REPEATS, _SMALL_GROUP_COUNT = 10, 60
_HIGH_AGREEMENT, _MIN_AGREEMENT = 0.9, 0.1
"""Within-group agreement thresholds for near-identical and for correlated rows."""
_MAX_MEASUREMENTS, _MAX_LEVELS = 8, 100
_MAX_GROUP_FRACTION = 0.2
"""A value in more than this fraction of rows is a default or a cap, not a subject."""
_MAX_COLUMNS, _MIN_UNIQUE_FRACTION, _MIN_NON_NULL_FRACTION = 6, 0.95, 0.98
"""Limits for a row key: its column count, its fraction of unique rows, and each column's
non-null fraction."""


@dataclass(frozen=True, slots=True)
class RowGrouping:
    """An entity with multiple rows, such as a patient.

    ``has_one_outcome`` is true if all of an entity's rows have the same label, so that a model
    could score well just by memorizing the entity.
    """

    key: tuple[str, ...]
    has_one_outcome: bool


def find_subject(
    table: Table,
    outcome: Outcome,
    columns: Sequence[str],
    ids: Mapping[str, tuple[str, ...]],
    key: Sequence[str],
) -> RowGrouping | None:
    """Finds the entity to group by when splitting, or None if rows are independent.

    ``key`` overrides the detection. ``ids`` maps each id column to its full key, which may include
    a tenant.
    """
    outcomes = replace(outcome, column=_head(outcome.column)).numbers()
    if key:
        codes = key_codes(table, key)[:_SAMPLE_SIZE]
        return RowGrouping(
            tuple(key), has_one_label_per_group(group_agreement(codes, outcomes), outcome)
        )
    head_columns = [_head(table.columns[name]) for name in columns]
    numeric_columns = [c for c in head_columns if c.dtype in ("int", "float") and c.name not in ids]
    numeric_columns = [c for c in numeric_columns if c.distinct_count >= _MIN_GROUPS][
        : _MAX_MEASUREMENTS + 1
    ]
    measurements = {column.name: to_floats(column) for column in numeric_columns}
    ranks = {}
    for column in _group_candidates(head_columns):
        codes = group_codes(
            [_head(table.columns[n]).values for n in ids.get(column.name, [column.name])]
        )
        if count_groups(codes) > column.non_null_count - _MIN_REPEATS:
            continue
        agreement = group_agreement(codes, outcomes)
        has_same_label = has_one_label_per_group(agreement, outcome)
        is_id = column.name in ids
        is_person = is_id and _may_identify_people(column)
        other_measurements = [
            values for name, values in measurements.items() if name != column.name
        ]
        group_attributes = [
            values
            for values in other_measurements
            if group_agreement(codes, values) > _HIGH_AGREEMENT
        ]
        group_attributes = (
            group_attributes if len(group_attributes) >= max(2, len(other_measurements) / 2) else []
        )
        if is_id:
            has_similar_labels = agreement > _MIN_AGREEMENT and (
                bool(group_attributes) or not is_category(column)
            )
            is_subject = is_person or has_same_label or has_similar_labels
        else:
            signals = [*group_attributes, *([outcomes[:, 0]] if has_same_label else [])]
            is_balanced = np.bincount(codes + 1)[1:].max() < _MAX_GROUP_FRACTION * len(codes)
            is_subject = is_balanced and any(
                has_arbitrary_order(column, values) for values in signals
            )
        if not is_subject:
            continue
        if column.non_null_count >= (0.8 if has_same_label else _MIN_NON_NULL_FRACTION) * len(
            codes
        ):
            # If a coarser id decides the outcome, as a household may, its rows stay together.
            size = -column.distinct_count if is_id and has_same_label else column.distinct_count
            ranks[column.name] = has_same_label, is_id, is_person and not has_same_label, size
    best_column = max(ranks, key=lambda name: ranks[name], default="")
    return RowGrouping((best_column,), ranks[best_column][0]) if best_column else None


def _may_identify_people(column: DraftColumn) -> bool:
    """Checks whether a column's name suggests a person or is just ``id``."""
    return is_person_name(column.name) or column.name == "id"


def _head(column: DraftColumn) -> DraftColumn:
    """Returns a column's first rows. Random sampling would break up adjacent groups."""
    return (
        column
        if len(column.values) <= _SAMPLE_SIZE
        else replace(column, values=column.values[:_SAMPLE_SIZE])
    )


def _group_candidates(columns: Sequence[DraftColumn]) -> Iterator[DraftColumn]:
    for column in columns:
        min_groups = _MIN_PEOPLE if _may_identify_people(column) else _MIN_GROUPS
        if (
            column.has_key_type
            and min_groups <= column.distinct_count <= column.non_null_count - _MIN_REPEATS
        ):
            yield column


def has_one_label_per_group(agreement: float, outcome: Outcome) -> bool:
    """Checks whether a ``group_agreement`` score implies one label per group."""
    # A quantity may legitimately be almost constant, as latitude is within a state.
    return agreement > (0.999 if outcome.answer == "value" else _HIGH_AGREEMENT)


def has_arbitrary_order(column: DraftColumn, values: Floats) -> bool:
    """Checks whether a column's numeric order is unrelated to ``values``, as is true of ids."""
    if column.dtype == "str":
        return True
    keys = to_floats(column)
    ranks = np.where(np.isnan(keys), -1, np.unique(keys, return_inverse=True)[1])
    means = group_means(ranks, values)
    return correlation(means[1:], means[:-1]) < 0.5


def find_balanced_seed(
    table: Table, split_by: Sequence[str], validation_fraction: float, test_fraction: float
) -> int:
    """Returns a seed that keeps split sizes close to their targets, even with few groups."""
    if count_groups(key_codes(table, split_by)) > _SMALL_GROUP_COUNT:
        return 0
    rows = pa.table({name: table.columns[name].values[:_SAMPLE_SIZE] for name in split_by})

    def measure_imbalance(seed: int) -> float:
        parts = RandomSplit(tuple(split_by), validation_fraction, test_fraction, seed).bounds()
        fractions = {
            name: len(select_split(rows, "", part)) / len(rows) for name, part in parts.items()
        }
        return max(
            abs(fractions["validate"] / validation_fraction - 1),
            abs(fractions["test"] / test_fraction - 1),
            0.4,
        )

    return min(range(40), key=measure_imbalance)


def find_identifying_columns(table: Table, outcome: DraftColumn) -> list[str]:
    """Returns a minimal, nearly unique key. Rows with a null key are excluded from training."""
    dense_columns = [
        candidate
        for candidate in table.columns.values()
        if candidate.non_null_count > _MIN_NON_NULL_FRACTION * table.rows
    ]
    dense_columns = [
        candidate for candidate in dense_columns if candidate.name != outcome.name
    ] or list(table.columns.values())
    usable_columns = [
        candidate
        for candidate in dense_columns
        if candidate.name != outcome.name and "<" not in candidate.dtype
    ]
    usable_columns.sort(key=lambda column: (-column.distinct_count, not column.has_key_type))
    non_null_columns = [column for column in usable_columns if column.non_null_count == table.rows][
        :_MAX_COLUMNS
    ]
    names = [column.name for column in non_null_columns]
    if names and count_groups(key_codes(table, names)) > _MIN_UNIQUE_FRACTION * table.rows:
        usable_columns = non_null_columns
    key_names: list[str] = []
    for column in usable_columns[:_MAX_COLUMNS]:
        key_names.append(column.name)
        if count_groups(key_codes(table, key_names)) > _MIN_UNIQUE_FRACTION * table.rows:
            break
    return key_names


def are_chance_duplicates(table: Table, names: Sequence[str]) -> bool:
    """Checks whether duplicates in these columns are explained by low cardinality.

    Splitting on such columns would hold out whole segments, such as first-class women.
    """
    cardinalities = [table.columns[name].distinct_count for name in names]
    group_count = count_groups(key_codes(table, names))
    return (
        max(cardinalities) <= _MAX_LEVELS
        and math.prod(cardinalities) / 4 <= group_count < table.rows / 2
    )

"""Chooses the columns and the seed of a random split."""

from __future__ import annotations

import math
from collections.abc import Sequence

import pyarrow as pa

from tondo.features.offline.retrieval.splits import select_split
from tondo.training.drafting.profile.measures import count_keys
from tondo.training.drafting.tables import DraftColumn, Table
from tondo.training.splits import RandomSplit

_SAMPLE_SIZE, _SMALL_GROUP_COUNT, _MAX_LEVELS = 50_000, 60, 100

_MAX_COLUMNS, _MIN_UNIQUE_FRACTION, _MIN_NON_NULL_FRACTION = 6, 0.95, 0.98
"""Limits for a row key: its column count, its fraction of unique rows, and each column's
non-null fraction."""


def find_balanced_seed(
    table: Table, split_by: Sequence[str], validation_fraction: float, test_fraction: float
) -> int:
    """Returns a seed that keeps split sizes close to their targets, even with few groups."""
    if count_keys(table, split_by) > _SMALL_GROUP_COUNT:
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
        if candidate.name != outcome.name and not candidate.is_list
    ]
    usable_columns.sort(key=lambda column: (-column.distinct_count, not column.has_key_type))
    non_null_columns = [column for column in usable_columns if column.non_null_count == table.rows][
        :_MAX_COLUMNS
    ]
    names = [column.name for column in non_null_columns]
    if names and count_keys(table, names) > _MIN_UNIQUE_FRACTION * table.rows:
        usable_columns = non_null_columns
    key_names: list[str] = []
    for column in usable_columns[:_MAX_COLUMNS]:
        key_names.append(column.name)
        if count_keys(table, key_names) > _MIN_UNIQUE_FRACTION * table.rows:
            break
    return key_names


def are_chance_duplicates(table: Table, names: Sequence[str]) -> bool:
    """Checks whether duplicates in these columns are explained by low cardinality.

    Splitting on such columns would hold out whole segments, such as first-class women.
    """
    cardinalities = [table.columns[name].distinct_count for name in names]
    group_count = count_keys(table, names)
    return (
        max(cardinalities) <= _MAX_LEVELS
        and math.prod(cardinalities) / 4 <= group_count < table.rows / 2
    )

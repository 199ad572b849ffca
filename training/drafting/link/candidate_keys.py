"""Describes the columns that may be keys, and compares their values."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.training.drafting.profile.ids import is_row_id, looks_like_id
from tondo.training.drafting.profile.key_names import (
    is_row_number_name,
    key_stem,
    table_stems,
)
from tondo.training.drafting.tables import ColumnName, DraftColumn, Table

LOW_OVERLAP, MAJORITY_OVERLAP, HIGH_OVERLAP = 0.05, 0.5, 0.9
"""Thresholds for the fraction of one column's values that occur in another."""
MIN_VALUES = 10
"""The minimum number of matching values needed to rule out coincidence."""
HIGH_CARDINALITY = 20
_MIN_SPARSE_GAP = 4
"""The median gap at which integer keys are too sparse to match by chance."""
_SAMPLE_SIZE = 200


@dataclass(frozen=True, eq=False)
class CandidateKey:
    """A column that may be a key."""

    table: Table
    column: DraftColumn

    @property
    def name(self) -> ColumnName:
        """The table and the column."""
        return self.table.name, self.column.name

    @cached_property
    def stems(self) -> frozenset[str]:
        """The entity names in the column's name, or in the table's name for a bare ``id``."""
        entity = key_stem(self.column.name)
        return frozenset({entity}) if entity else table_stems(self.table.name)

    @cached_property
    def is_unique(self) -> bool:
        """Whether no value repeats."""
        return self.column.distinct_count == self.column.non_null_count

    @cached_property
    def is_primary(self) -> bool:
        """Whether the column identifies its table's entities. Row versions may share it."""
        if self.stems & table_stems(self.table.name):
            return True
        return is_row_id(self.column) and (
            self.column.dtype == "str" or self.has_id_name or self.is_first_column
        )

    @cached_property
    def is_row_number(self) -> bool:
        """Whether it only counts the rows of its file."""
        is_counter = self.column.dtype == "int" and self.is_unique
        matches_table_name = bool(self.stems & table_stems(self.table.name))
        return is_counter and is_row_number_name(self.column.name) and not matches_table_name

    @cached_property
    def is_serial(self) -> bool:
        """Whether the column is a row id that starts too high to be mistaken for a count."""
        if self.column.dtype != "int" or not is_row_id(self.column):
            return False
        return bool(pc.min(self.values).as_py() > len(self.values) >= HIGH_CARDINALITY)

    @property
    def is_first_column(self) -> bool:
        """Whether it is where a table usually has its key."""
        return self.column.name == next(iter(self.table.columns))

    @cached_property
    def has_id_name(self) -> bool:
        """Whether it is named like an id."""
        return looks_like_id(self.column)

    @cached_property
    def values(self) -> pa.Array:
        """The distinct values."""
        return self.column.values.unique().drop_null()

    @cached_property
    def string_values(self) -> frozenset[str]:
        """The distinct values as strings, so that 7 matches "7"."""
        return frozenset(self.values.cast(pa.string()).to_pylist())

    @cached_property
    def sample_strings(self) -> list[str]:
        """An even sample of the distinct values."""
        step = max(1, len(self.values) // _SAMPLE_SIZE)
        return list(self.values[::step].cast(pa.string()).to_pylist())

    @cached_property
    def is_distinctive(self) -> bool:
        """Whether the values are unlikely to occur in another column by chance."""
        if len(self.values) < MIN_VALUES:
            return False
        if self.column.dtype == "str":
            is_short = [text.isdecimal() and len(text) < 5 for text in self.sample_strings]
            return sum(is_short) < MAJORITY_OVERLAP * len(is_short)
        return bool(np.median(np.diff(np.sort(np.asarray(self.values)))) >= _MIN_SPARSE_GAP)

    def fraction_in(self, other: CandidateKey) -> float:
        """Estimates the fraction of this column's distinct values that occur in ``other``."""
        return sum(text in other.string_values for text in self.sample_strings) / len(
            self.sample_strings
        )

    def overlap(self, other: CandidateKey) -> float:
        """Estimates the fraction of the smaller column's values that both columns contain."""
        smaller_key, larger_key = sorted((self, other), key=lambda key: len(key.values))
        return smaller_key.fraction_in(larger_key)

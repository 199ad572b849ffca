"""NumPy helpers for keys and group statistics."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import reduce

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.values.distinct import sorted_distinct
from tondo.training.drafting.tables import DraftColumn, Floats, Ints, Table


def is_numeric(column: DraftColumn) -> bool:
    """Checks whether a column is numeric."""
    return column.dtype in ("int", "float")


def take_rows(column: DraftColumn, rows: Ints) -> DraftColumn:
    """Returns a column's values at the given row indices. An index of -1 gives null."""
    return replace(column, values=column.values.take(pa.array(rows, mask=rows < 0)))


def combine_codes(first: Ints, second: Ints) -> Ints:
    """Returns a zero-based code for each distinct pair of codes, and -1 if either is -1."""
    pairs = _pair_numbers(first, second)
    return DraftColumn("", "int", pa.array(pairs, mask=pairs < 0)).codes


def _pair_numbers(first: Ints, second: Ints) -> Ints:
    return np.where((first < 0) | (second < 0), -1, first * (count_groups(second) + 1) + second)


def group_codes(columns: Iterable[DraftColumn]) -> Ints:
    """Returns a zero-based code for each distinct row, and -1 for rows with a null."""
    return reduce(combine_codes, (column.codes for column in columns))


def key_codes(table: Table, names: Iterable[str]) -> Ints:
    """Returns the ``group_codes`` of a table's named columns."""
    return group_codes(table.select(names))


def count_groups(codes: Ints) -> int:
    """Counts the groups in an array returned by ``group_codes``."""
    return int(codes.max(initial=-1)) + 1


def count_keys(table: Table, names: Iterable[str]) -> int:
    """Counts the distinct rows of the named columns, without those that have a null."""
    *others, last = table.select(names)
    if not others:
        return last.distinct_count
    pairs = _pair_numbers(group_codes(others), last.codes)
    return len(sorted_distinct(pairs[pairs >= 0]))


def count_pairs(codes: Ints) -> int:
    """Counts the pairs of rows that share a code. Codes must be non-negative."""
    counts = np.bincount(codes)
    return int((counts * (counts - 1) // 2).sum())


def is_unique(table: Table, names: Sequence[str]) -> bool:
    """Checks whether the columns form a unique key, ignoring rows with nulls."""
    return count_keys(table, names) == _count_complete_rows(table, names)


def has_last_row(table: Table, key: Sequence[str], time: str) -> bool:
    """Checks whether an entity's last row means something, because few rows share their time."""
    return count_keys(table, [*key, time]) >= 0.9 * _count_complete_rows(table, [*key, time])


def _count_complete_rows(table: Table, names: Sequence[str]) -> int:
    return int(reduce(pc.and_, (each.values.is_valid() for each in table.select(names))).true_count)


def shared_codes(left: Sequence[DraftColumn], right: Sequence[DraftColumn]) -> tuple[Ints, Ints]:
    """Encodes two tables' keys so that equal keys have equal group codes."""
    pairs = [*zip(left, right, strict=True)]
    if all(a is b for a, b in pairs):
        return (codes := group_codes(left)), codes
    codes = group_codes(
        [replace(a, values=pa.concat_arrays([a.values, b.values])) for a, b in pairs]
    )
    return codes[: len(left[0].values)], codes[len(left[0].values) :]


def matching_rows(left: Sequence[DraftColumn], right: Sequence[DraftColumn]) -> Ints:
    """Returns the index of a matching right row for each left row, or -1."""
    left_codes, right_codes = shared_codes(left, right)
    rows = np.full(max(count_groups(left_codes), count_groups(right_codes)) + 1, -1)
    rows[right_codes] = np.arange(len(right_codes))
    rows[-1] = -1  # the code of null keys
    return np.asarray(rows[left_codes], dtype=np.int64)


def group_means(codes: Ints, values: Floats) -> Floats:
    """Returns each group's mean, ignoring NaN. The mean of an empty group is NaN."""
    is_valid = (codes >= 0) & ~np.isnan(values)
    size = count_groups(codes)
    counts = np.bincount(codes[is_valid], minlength=size)
    sums = np.bincount(codes[is_valid], values[is_valid], minlength=size)
    return np.asarray(sums / np.where(counts, counts, np.nan))


def group_agreement(codes: Ints, values: Floats) -> float:
    """Measures similarity within groups: 1 for equal values, about 0 at chance level.

    This is one minus the ratio of the variance within groups to the total variance. ``values``
    may have several columns.
    """
    within_variance = total_variance = 0.0
    for column in values.reshape(len(values), -1).T:
        is_valid = (codes >= 0) & ~np.isnan(column)
        degrees_of_freedom = int(is_valid.sum()) - np.count_nonzero(np.bincount(codes[is_valid]))
        if degrees_of_freedom > 0:
            deviations = column[is_valid] - group_means(codes, column)[codes[is_valid]]
            within_variance += float((deviations**2).sum()) / degrees_of_freedom
            total_variance += float(column[is_valid].var(ddof=1))
    return 1 - within_variance / total_variance if total_variance else 0.0


def correlation(a: Floats, b: Floats) -> float:
    """Returns the Pearson correlation, ignoring NaN, or 0 if either input is constant."""
    is_valid = ~(np.isnan(a) | np.isnan(b))
    if is_valid.sum() < 3 or not (np.ptp(a[is_valid]) and np.ptp(b[is_valid])):
        return 0.0
    return float(np.corrcoef(a[is_valid], b[is_valid])[0, 1])


_MAX_COUNTED_VALUES = 8
"""The maximum cardinality of a string column that gets a count per value."""


def category_values(column: DraftColumn) -> list[str]:
    """Returns the distinct values of a low-cardinality string column, or else []."""
    if column.dtype != "str" or not 1 < column.distinct_count <= min(
        _MAX_COUNTED_VALUES, column.non_null_count // 5
    ):
        return []
    return sorted(column.values.unique().drop_null().to_pylist())


def as_numbers(column: DraftColumn) -> list[Floats]:
    """Returns a column's values, or an indicator for each of a few strings."""
    if column.dtype != "str":
        return [column.floats]
    codes = range(len(category_values(column)))
    return [np.where(column.codes < 0, np.nan, column.codes == code) for code in codes]

"""NumPy helpers for encoding columns and computing group statistics."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.starter.service.draft.damaged_cells import FLOAT32_MAX
from tondo.app.starter.service.draft.tables import DraftColumn, Table
from tondo.training.package.arrays import Floats

Ints = npt.NDArray[np.int64]
Mask = npt.NDArray[np.bool_]


def is_numeric(column: DraftColumn) -> bool:
    """Checks whether a column is numeric."""
    return column.dtype in ("int", "float")


def to_floats(column: DraftColumn, largest: float = FLOAT32_MAX) -> Floats:
    """Converts a column to floats: nulls to NaN, strings to codes and lists to lengths.

    Magnitudes of ``largest`` or more become NaN, because statistics on them would overflow.
    """
    values = column.values
    if column.dtype == "str":
        values = values.dictionary_encode().indices
    elif column.dtype.startswith("list"):
        values = pc.list_value_length(values)
    elif column.dtype == "time":
        values = values.cast(pa.int64())
    floats = values.cast(pa.float64(), safe=False).to_numpy(zero_copy_only=False)
    return np.where(np.abs(floats) < largest, floats, np.nan)


def take_rows(column: DraftColumn, rows: Ints) -> DraftColumn:
    """Returns a column's values at the given row indices. An index of -1 gives null."""
    return replace(column, values=column.values.take(pa.array(rows, mask=rows < 0)))


def group_codes(columns: Sequence[pa.Array]) -> Ints:
    """Factorizes columns into zero-based group codes. Rows with a null are coded as -1."""
    codes = _factorize(columns[0])
    for values in columns[1:]:
        next_codes = _factorize(values)
        pair_codes = codes * (next_codes.max(initial=0) + 1) + next_codes
        codes = _factorize(pa.array(pair_codes, mask=(codes < 0) | (next_codes < 0)))
    return codes


def _factorize(values: pa.Array) -> Ints:
    if pa.types.is_nested(values.type):  # Arrow cannot compare lists
        values = pa.array([v if v is None else repr(v) for v in values.to_pylist()], pa.string())
    return np.asarray(values.dictionary_encode().indices.fill_null(-1), dtype=np.int64)


def key_codes(table: Table, names: Sequence[str]) -> Ints:
    """Factorizes a table's named columns into group codes. Rows with a null are coded as -1."""
    return group_codes([table.columns[name].values for name in names])


def count_groups(codes: Ints) -> int:
    """Counts the groups in an array returned by ``group_codes``."""
    return int(codes.max(initial=-1)) + 1


def combine_codes(*codes: Ints) -> Ints:
    """Combines several code arrays into one zero-based group code per row."""
    return group_codes([pa.array(code_array) for code_array in codes])


def count_pairs(codes: Ints) -> int:
    """Counts the pairs of rows that share a code. Codes must be non-negative."""
    counts = np.bincount(codes)
    return int((counts * (counts - 1) // 2).sum())


def ranks_in_groups(codes: Ints) -> Ints:
    """Returns each row's zero-based position within its group."""
    order = np.argsort(codes, kind="stable")
    ranks = np.empty_like(order)
    ranks[order] = np.arange(len(order)) - np.searchsorted(codes[order], codes[order])
    return ranks


def is_unique(table: Table, names: Sequence[str]) -> bool:
    """Checks whether the columns form a unique key, ignoring rows with nulls."""
    if len(names) == 1:
        return table.columns[names[0]].distinct_count == table.columns[names[0]].non_null_count
    codes = key_codes(table, names)
    return count_groups(codes) == int((codes >= 0).sum())


def shared_codes(left: Sequence[DraftColumn], right: Sequence[DraftColumn]) -> tuple[Ints, Ints]:
    """Encodes two tables' keys so that equal keys have equal group codes."""
    pairs = zip(left, right, strict=True)
    codes = group_codes([pa.concat_arrays([a.values, b.values]) for a, b in pairs])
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

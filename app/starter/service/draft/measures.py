"""Turns columns into NumPy arrays, and measures how they group rows."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.starter.service.draft.damaged_cells import LARGEST_NUMBER
from tondo.app.starter.service.draft.tables import Column, Table
from tondo.training.package.arrays import Floats

Ints = npt.NDArray[np.int64]
Mask = npt.NDArray[np.bool_]


def is_number(column: Column) -> bool:
    """Whether a column has integers or floats."""
    return column.dtype in ("int", "float")


def numbers(column: Column, largest: float = LARGEST_NUMBER) -> Floats:
    """The values as floats, NaN where missing. Texts become codes, and lists their lengths.

    Sizes from ``largest`` on count as missing, because statistics of them would overflow.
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


def take(column: Column, rows: Ints) -> Column:
    """The values at these row numbers; -1 gives null."""
    return replace(column, values=column.values.take(pa.array(rows, mask=rows < 0)))


def group_codes(columns: Sequence[pa.Array]) -> Ints:
    """Numbers the distinct combinations of values from 0; -1 for rows with a null."""
    codes = _codes(columns[0])
    for values in columns[1:]:
        more = _codes(values)
        pairs = codes * (more.max(initial=0) + 1) + more
        codes = _codes(pa.array(pairs, mask=(codes < 0) | (more < 0)))
    return codes


def _codes(values: pa.Array) -> Ints:
    if pa.types.is_nested(values.type):  # Arrow cannot compare lists
        values = pa.array([v if v is None else repr(v) for v in values.to_pylist()], pa.string())
    return np.asarray(values.dictionary_encode().indices.fill_null(-1), dtype=np.int64)


def key_codes(table: Table, names: Sequence[str]) -> Ints:
    """The ``group_codes`` of some columns of a table."""
    return group_codes([table.columns[name].values for name in names])


def count_groups(codes: Ints) -> int:
    """The number of groups in the result of ``group_codes``."""
    return int(codes.max(initial=-1)) + 1


def combined(*codes: Ints) -> Ints:
    """Numbers the distinct combinations of codes from 0."""
    return group_codes([pa.array(each) for each in codes])


def count_pairs(codes: Ints) -> int:
    """The number of pairs of rows with the same code, which must not be negative."""
    counts = np.bincount(codes)
    return int((counts * (counts - 1) // 2).sum())


def ranks_in_groups(codes: Ints) -> Ints:
    """For each row, the number of earlier rows with the same code."""
    order = np.argsort(codes, kind="stable")
    ranks = np.empty_like(order)
    ranks[order] = np.arange(len(order)) - np.searchsorted(codes[order], codes[order])
    return ranks


def is_unique(table: Table, names: Sequence[str]) -> bool:
    """Whether no two rows have the same values in these columns; nulls do not count."""
    if len(names) == 1:
        return table.columns[names[0]].distinct == table.columns[names[0]].known
    codes = key_codes(table, names)
    return count_groups(codes) == int((codes >= 0).sum())


def shared_codes(left: Sequence[Column], right: Sequence[Column]) -> tuple[Ints, Ints]:
    """The ``group_codes`` of two tables' keys, such that equal keys have equal codes."""
    pairs = zip(left, right, strict=True)
    codes = group_codes([pa.concat_arrays([a.values, b.values]) for a, b in pairs])
    return codes[: len(left[0].values)], codes[len(left[0].values) :]


def matching_rows(left: Sequence[Column], right: Sequence[Column]) -> Ints:
    """For each row on the left, the number of a row on the right with its key, or -1."""
    ours, theirs = shared_codes(left, right)
    rows = np.full(max(count_groups(ours), count_groups(theirs)) + 1, -1)
    rows[theirs] = np.arange(len(theirs))
    rows[-1] = -1  # the code of null keys
    return np.asarray(rows[ours], dtype=np.int64)


def group_means(codes: Ints, values: Floats) -> Floats:
    """The mean of each group's known values; NaN if it has none."""
    known = (codes >= 0) & ~np.isnan(values)
    size = count_groups(codes)
    counts = np.bincount(codes[known], minlength=size)
    sums = np.bincount(codes[known], values[known], minlength=size)
    return np.asarray(sums / np.where(counts, counts, np.nan))


def group_agreement(codes: Ints, values: Floats) -> float:
    """How alike the rows of a group are: 1 if they are equal, about 0 if no more than any rows.

    This is one minus the ratio of the variance within groups to the total variance. ``values``
    may have several columns.
    """
    within = total = 0.0
    for column in values.reshape(len(values), -1).T:
        known = (codes >= 0) & ~np.isnan(column)
        freedom = int(known.sum()) - np.count_nonzero(np.bincount(codes[known]))
        if freedom > 0:
            deviations = column[known] - group_means(codes, column)[codes[known]]
            within += float((deviations**2).sum()) / freedom
            total += float(column[known].var(ddof=1))
    return 1 - within / total if total else 0.0


def correlation(a: Floats, b: Floats) -> float:
    """The correlation in the rows where both are known; 0 if one of them does not vary."""
    known = ~(np.isnan(a) | np.isnan(b))
    if known.sum() < 3 or not (np.ptp(a[known]) and np.ptp(b[known])):
        return 0.0
    return float(np.corrcoef(a[known], b[known])[0, 1])

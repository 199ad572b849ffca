"""Finds total rows in Parquet, Arrow and JSON, such as pandas margins or SQL ROLLUP.

No rows are skipped: only the requested columns are inspected, so two readings of a file would
differ. A total that adds up is a proof instead, which stops a load.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.findings import Finding
from tondo.features.reading.casts import arrow_type_kind
from tondo.features.reading.extra_rows import TOTALS_ROW, ExtraRow, Mask, describe_extra_rows
from tondo.features.reading.piece import FileBatch
from tondo.features.reading.subtotals import TOTAL_LABELS, find_subtotal_rows

_NUMERIC_KINDS = ("int", "float", "decimal")
_MAX_CANDIDATES = 8
"""If more rows than this tie for the most missing values, gaps are considered normal."""
_MIN_TERMS = 3
"""The minimum number of terms in a total. Fewer could match by chance."""
_PROVING_TERMS = 10
"""From this many terms, a matching sum needs no label to be a proof."""


class TotalsFinder:
    """Inspects a file's batches in order, since its last row may add up all of them."""

    def __init__(self, file: str) -> None:
        self._file = file
        self._earlier: dict[str, tuple[float, float]] = {}
        """Each number column's sum and largest magnitude in the earlier batches."""

    def findings(self, batch: FileBatch) -> tuple[Finding, ...]:
        """Returns a finding if some rows in the next batch look like totals."""
        if not batch.rows or len(batch.columns) < 2:
            return ()
        columns = {name: _to_array(values) for name, values in batch.columns.items()}
        is_first = not self._earlier
        matches = [
            self._add_column(name, column)
            for name, column in columns.items()
            if arrow_type_kind(column.type) in _NUMERIC_KINDS
        ]
        last_cells = (column[-1:] for column in columns.values())
        if any(matches) and not is_first and any(map(np.any, map(_missing_key_mask, last_cells))):
            row_label = f"row {batch.first_row + batch.rows - 1}"
            total = ExtraRow(row_label, TOTALS_ROW, "", is_kept=True, is_proven=True)
            return tuple(describe_extra_rows(self._file, [total]))
        return _batch_findings(self._file, batch, [*columns.values()])

    def _add_column(self, name: str, column: pa.Array) -> bool:
        """Adds the values, and returns whether the last is the sum of many before it."""
        total, largest = self._earlier.get(name, (0.0, 0.0))
        numbers = column.cast(pa.float64(), safe=False)
        terms, last = numbers[:-1], numbers[-1].as_py() or 0.0
        total += pc.sum(terms, min_count=0).as_py()
        largest = max(largest, *(abs(end or 0.0) for end in pc.min_max(terms).as_py().values()))
        self._earlier[name] = total + last, max(largest, abs(last))
        has_many_terms = 0 < _PROVING_TERMS * largest <= abs(last) < math.inf
        return has_many_terms and math.isclose(last, total, rel_tol=1e-6)


def _batch_findings(
    file: str, batch: FileBatch, columns: Sequence[pa.Array]
) -> tuple[Finding, ...]:
    if batch.rows <= _MIN_TERMS:
        return ()
    number_columns = [
        column for column in columns if arrow_type_kind(column.type) in _NUMERIC_KINDS
    ]
    if not number_columns:
        return ()
    sum_rows = _find_total_rows(columns, number_columns)
    subtotal_rows = [] if sum_rows else _find_subtotals(columns, number_columns)
    rows = sum_rows or subtotal_rows or _find_margin_row(columns)
    if not rows:
        return ()
    cells = (column[rows[0]].as_py() for column in columns if column.type == pa.string())
    label = next((cell for cell in cells if cell in TOTAL_LABELS), "")
    if sum_rows:
        keys = [column for column in columns if arrow_type_kind(column.type) not in _NUMERIC_KINDS]
        has_no_key = bool(keys) and all(_missing_key_mask(column)[rows[0]] for column in keys)
        is_proven = bool(label) or has_no_key or _has_many_terms(number_columns, rows)
    else:
        is_proven = bool(subtotal_rows) or any(map(_ends_with_mean, number_columns))
    total_rows = [
        ExtraRow(f"row {batch.first_row + n}", TOTALS_ROW, label, is_kept=True, is_proven=is_proven)
        for n in rows
    ]
    return tuple(describe_extra_rows(file, total_rows))


def _to_array(values: Any) -> pa.Array:
    """Converts Arrow or JSON values to an array, using the plain string type for all text."""
    if isinstance(values, list):
        try:
            values = pa.array(values)
        except pa.ArrowException, OverflowError, UnicodeEncodeError:  # such as All among years
            strings = [None if value is None else ascii(value).strip("'") for value in values]
            return pa.array(strings, pa.string())
    if pa.types.is_dictionary(values.type):
        values = values.dictionary_decode()
    fits_string_type = arrow_type_kind(values.type) == "text" and values.nbytes < 1 << 31
    return values.cast(pa.string()) if fits_string_type else values


def _find_total_rows(columns: Sequence[pa.Array], number_columns: Sequence[pa.Array]) -> list[int]:
    """Returns the index of the grand total row, followed by any subtotal rows.

    The grand total is the row with the most missing keys.
    """
    missing_key_masks = [mask for mask in map(_missing_key_mask, columns) if mask.any()]
    if not missing_key_masks:
        return []
    counts = np.sum(missing_key_masks, axis=0)
    candidates = np.flatnonzero(counts == counts.max())
    for row in candidates.tolist() if len(candidates) <= _MAX_CANDIDATES else ():
        is_summary = np.any([mask for mask in missing_key_masks if mask[row]], axis=0)
        if any(_is_sum(column, row, ~is_summary) for column in number_columns):
            return [row, *(other for other in np.flatnonzero(is_summary).tolist() if other != row)]
        # Real rows may lack a key, too.
        if any(_is_sum(column, row, np.arange(len(counts)) != row) for column in number_columns):
            return [row]
    return []


def _find_subtotals(columns: Sequence[pa.Array], number_columns: Sequence[pa.Array]) -> list[int]:
    string_columns = [column for column in columns if column.type == pa.string()]
    return [*find_subtotal_rows(string_columns, lambda: map(_to_floats, number_columns))]


def _to_floats(column: pa.Array) -> npt.NDArray[np.float64]:
    return np.asarray(column.cast(pa.float64(), safe=False).to_numpy(zero_copy_only=False))


def _missing_key_mask(column: pa.Array) -> Mask:
    """Returns a mask of the values that are missing or are a label such as Total."""
    is_missing = column.is_null(nan_is_null=True)
    if column.type == pa.string():
        is_missing = pc.or_(is_missing, pc.is_in(column, pa.array(["", *TOTAL_LABELS])))
    return np.asarray(is_missing.to_numpy(zero_copy_only=False))


def _is_sum(column: pa.Array, row: int, is_term: Mask, min_terms: int = _MIN_TERMS) -> bool:
    numbers = _to_floats(column)
    terms = numbers[is_term & np.isfinite(numbers) & (numbers != 0)]
    if len(terms) < min_terms or not abs(numbers[row]) > np.abs(terms).max():
        return False
    with np.errstate(over="ignore", invalid="ignore"):
        return math.isclose(numbers[row], terms.sum(), rel_tol=1e-6)


def _has_many_terms(number_columns: Sequence[pa.Array], total_rows: Sequence[int]) -> bool:
    is_term = np.isin(np.arange(len(number_columns[0])), total_rows, invert=True)
    return any(_is_sum(each, total_rows[0], is_term, _PROVING_TERMS) for each in number_columns)


def _ends_with_mean(column: pa.Array) -> bool:
    numbers = _to_floats(column)
    with np.errstate(over="ignore", invalid="ignore"):
        return bool(np.ptp(numbers)) and math.isclose(numbers[-1], numbers[:-1].mean())


def _find_margin_row(columns: Sequence[pa.Array]) -> list[int]:
    """Returns the last row's index if it looks like a pivot table margin, else [].

    Only the label is checked. Margins are means by default, which only follow from the other rows
    if their groups are equally large.
    """
    string_columns = [
        column for column in columns if column.type == pa.string() and column[-1].as_py()
    ]
    is_margin = bool(string_columns) and all(
        column[-1].as_py() in TOTAL_LABELS and pc.equal(column, column[-1]).true_count == 1
        for column in string_columns
    )
    return [len(columns[0]) - 1] if is_margin else []

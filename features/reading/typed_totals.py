"""Warns about total rows in Parquet, Arrow and JSON, such as pandas margins or SQL ROLLUP.

These files are machine-generated, so no rows are skipped. Only requested columns are inspected.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.reading.casts import kind_of
from tondo.features.reading.extra_rows import TOTALS, ExtraRow, Mask, describe_extra_rows
from tondo.features.reading.piece import Piece
from tondo.features.reading.subtotals import LABELS, subtotal_rows

_NUMBERS = ("int", "float", "decimal")
_MAX_CANDIDATES = 8
"""If more rows than this tie for the most missing values, gaps are considered normal."""
_MIN_TERMS = 3
"""The minimum number of terms in a total. Fewer could match by chance."""


def totals_remarks(file: str, piece: Piece) -> tuple[str, ...]:
    """Returns a warning if some rows in a batch look like totals."""
    if piece.rows <= _MIN_TERMS or len(piece.columns) < 2:
        return ()
    columns = [_to_array(values) for values in piece.columns.values()]
    numbers = [column for column in columns if kind_of(column.type) in _NUMBERS]
    if not numbers:
        return ()
    rows = (
        _find_total_rows(columns, numbers)
        or _subtotals(columns, numbers)
        or _find_margin_row(columns)
    )
    if not rows:
        return ()
    cells = (column[rows[0]].as_py() for column in columns if column.type == pa.string())
    label = next((cell for cell in cells if cell in LABELS), "")
    extra = [ExtraRow(f"row {piece.first_row + row}", TOTALS, label, is_kept=True) for row in rows]
    return tuple(describe_extra_rows(file, extra))


def _to_array(values: Any) -> pa.Array:
    """Converts Arrow or JSON values to an array, using the plain string type for all text."""
    if isinstance(values, list):
        try:
            values = pa.array(values)
        except (pa.ArrowException, OverflowError, UnicodeEncodeError):  # such as All among years
            texts = [None if value is None else ascii(value).strip("'") for value in values]
            return pa.array(texts, pa.string())
    if pa.types.is_dictionary(values.type):
        values = values.dictionary_decode()
    is_small_text = kind_of(values.type) == "text" and values.nbytes < 1 << 31
    return values.cast(pa.string()) if is_small_text else values


def _find_total_rows(columns: Sequence[pa.Array], numbers: Sequence[pa.Array]) -> list[int]:
    """Returns the index of the grand total row, followed by any subtotal rows.

    The grand total is the row with the most missing keys.
    """
    gaps = [gap for gap in map(_missing_key_mask, columns) if gap.any()]
    if not gaps:
        return []
    counts = np.sum(gaps, axis=0)
    candidates = np.flatnonzero(counts == counts.max())
    for row in candidates.tolist() if len(candidates) <= _MAX_CANDIDATES else ():
        is_summary = np.any([gap for gap in gaps if gap[row]], axis=0)
        if any(_is_sum(column, row, ~is_summary) for column in numbers):
            return [row, *(other for other in np.flatnonzero(is_summary).tolist() if other != row)]
        # Real rows may lack a key, too.
        if any(_is_sum(column, row, np.arange(len(counts)) != row) for column in numbers):
            return [row]
    return []


def _subtotals(columns: Sequence[pa.Array], numbers: Sequence[pa.Array]) -> list[int]:
    texts = [column for column in columns if column.type == pa.string()]
    return [*subtotal_rows(texts, lambda: map(_to_floats, numbers))]


def _to_floats(column: pa.Array) -> npt.NDArray[np.float64]:
    return np.asarray(column.cast(pa.float64(), safe=False).to_numpy(zero_copy_only=False))


def _missing_key_mask(column: pa.Array) -> Mask:
    """Returns a mask of the values that are missing or are a label such as Total."""
    gaps = column.is_null(nan_is_null=True)
    if column.type == pa.string():
        gaps = pc.or_(gaps, pc.is_in(column, pa.array(["", *LABELS])))
    return np.asarray(gaps.to_numpy(zero_copy_only=False))


def _is_sum(column: pa.Array, row: int, is_term: Mask) -> bool:
    numbers = _to_floats(column)
    terms = numbers[is_term & np.isfinite(numbers) & (numbers != 0)]
    if len(terms) < _MIN_TERMS or not abs(numbers[row]) > np.abs(terms).max():
        return False
    with np.errstate(over="ignore", invalid="ignore"):
        return math.isclose(numbers[row], terms.sum(), rel_tol=1e-6)


def _find_margin_row(columns: Sequence[pa.Array]) -> list[int]:
    """Returns the last row's index if it looks like a pivot table margin, else [].

    Only the label is checked. Margins are means by default, and cannot be recomputed from the other
    rows.
    """
    texts = [column for column in columns if column.type == pa.string() and column[-1].as_py()]
    is_margin = bool(texts) and all(
        column[-1].as_py() in LABELS and pc.equal(column, column[-1]).true_count == 1
        for column in texts
    )
    return [len(columns[0]) - 1] if is_margin else []

"""Finds subtotals that look like data, such as a store named Total for each date and item."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

_TOTAL_WORDS = (
    "all",
    "(all)",
    "overall",
    "total",
    "totals",
    "grand total",
    "subtotal",
    "sum",
    "gesamt",
)
TOTAL_LABELS = [
    *dict.fromkeys(
        spell(word)
        for word in _TOTAL_WORDS
        for spell in (str, str.capitalize, str.title, str.upper)
    )
]
_MIN_ROWS, _LOOSE_TOLERANCE_MIN_ROWS = 2, 200
_MIN_TERMS_PER_TOTAL = 1.5
"""The minimum average number of rows per subtotal."""


def find_subtotal_rows(
    string_columns: Iterable[pa.Array],
    get_number_columns: Callable[[], Iterable[npt.NDArray[np.float64]]],
) -> dict[int, str]:
    """Finds labeled rows whose sum equals the sum of all other rows.

    Returns the labels by row index. ``get_number_columns`` is a callback that returns the numeric
    columns. It is only called if a column in ``string_columns`` contains a label such as Total.
    """
    labels: dict[int, str] = {}
    for column in string_columns:
        matches = pc.index_in(column, pa.array(TOTAL_LABELS).cast(column.type))
        count = len(column) - matches.null_count
        if not _MIN_ROWS <= count <= matches.null_count / _MIN_TERMS_PER_TOTAL:
            continue
        is_total = matches.is_valid().to_numpy(zero_copy_only=False)
        if any(
            _have_same_sum(values[is_total], values[~is_total]) for values in get_number_columns()
        ):
            words = (TOTAL_LABELS[index] for index in matches.drop_null().to_pylist())
            labels.update(zip(np.flatnonzero(is_total).tolist(), words, strict=True))
    return dict(sorted(labels.items()))


def _have_same_sum(totals: npt.NDArray[np.float64], terms: npt.NDArray[np.float64]) -> bool:
    totals, terms = (values[np.isfinite(values) & (values != 0)] for values in (totals, terms))
    if not _MIN_ROWS <= len(totals) <= len(terms) / _MIN_TERMS_PER_TOTAL:
        return False
    # A piece of a large file has only some of the rows of each group.
    tolerance = 0.05 if len(totals) >= _LOOSE_TOLERANCE_MIN_ROWS else 1e-4
    with np.errstate(over="ignore", invalid="ignore"):
        return math.isclose(totals.sum(), terms.sum(), rel_tol=tolerance)

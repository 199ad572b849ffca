"""Decides how far two computations of a float may differ."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from tondo.features.definitions.derivations import RayData
from tondo.features.derived.connection import quote
from tondo.features.derived.leaks.tables import fetch_table, open_tables
from tondo.features.derived.recomputation import RowFiles

_SAMPLED_ROWS = 200
_NOISE_MARGIN = 16
_MAX_SCORE = 10


@dataclass(frozen=True, slots=True)
class Tolerance:
    """The accepted difference in a column: ``absolute`` plus ``relative`` times the value.

    Attributes:
        scale: The typical magnitude of the column's values, or their spread if that is tiny.
    """

    relative: float
    absolute: float
    scale: float

    def condition(self, a: str, b: str) -> str:
        """Returns SQL for whether two floats are close. Null, NaN and infinity must be equal."""
        return (
            f"({a} IS NOT DISTINCT FROM {b} OR coalesce(isfinite({a} - {b}) AND "
            f"abs({a} - {b}) <= {self.absolute:e} + {self.relative:e} * abs({a}), false))"
        )


def estimate_tolerances(output: RowFiles) -> dict[str, Tolerance]:
    """Returns a tolerance for each column with floats, from the precision of its values."""
    tolerances = {}
    has_batches = isinstance(output.source.derived, RayData)
    with open_tables({}, output=output) as db:
        for name, dtype in output.source.columns.items():
            if "float" not in dtype:
                continue
            sample = fetch_table(
                db,
                f"""SELECT {quote(name)} FROM output WHERE {quote(name)} IS NOT NULL
                ORDER BY hash(__available, __event), 1 LIMIT {_SAMPLED_ROWS}""",
            )
            values = _flatten(sample[0].to_pylist())
            tolerances[name] = _estimate(
                values, is_vector=dtype != "float", has_batches=has_batches
            )
    return tolerances


def widen_for_noise(
    tolerance: Tolerance, pairs: Sequence[tuple[Any, Any]], max_input: float, in_all_rows: bool
) -> Tolerance | None:
    """Returns a tolerance that covers pairs of values that were computed from the same rows.

    Returns None if rounding cannot explain their differences.
    """
    first, second = (_flatten([pair[side] for pair in pairs]) for side in (0, 1))
    finite = np.isfinite(first)
    if not finite.any() or not np.array_equal(finite, np.isfinite(second)):
        return None
    first, second = first[finite], second[finite]
    noise = float(np.abs(first - second).max())
    is_vector = isinstance(pairs[0][0], list)
    # When terms cancel, the error follows the size of the terms and not that of the result.
    limit = max(max_input * 1e-12, 1e-6)
    # A clock also changes a large number only slightly, but moves every value the same way.
    if ((first < second).any() and (first > second).any()) or not in_all_rows:
        limit = max(limit, tolerance.scale * (1e-2 if is_vector else 1e-4))
    if 0 < noise <= limit:
        return replace(tolerance, absolute=max(tolerance.absolute, noise * _NOISE_MARGIN))
    # After round(x, 2), the slightest noise can change the last digit.
    digits = round(-math.log10(noise)) if 0 < noise < math.inf else 0
    is_last_digit = digits > 0 and math.isclose(noise, 10**-digits, rel_tol=1e-3)
    if is_last_digit and np.allclose(first, first.round(digits), rtol=1e-12, atol=0):
        return replace(tolerance, absolute=max(tolerance.absolute, noise * 1.01))
    return None


def _estimate(values: np.ndarray, is_vector: bool, has_batches: bool) -> Tolerance:
    values = values[np.isfinite(values) & (values != 0)]
    scale = float(np.median(np.abs(values))) if len(values) else 0.0
    if scale > _MAX_SCORE and not is_vector:
        spread = float(np.ptp(np.quantile(values, [0.1, 0.9])))
        if spread < scale / 10 and (tolerance := _for_large_offset(values, spread, has_batches)):
            return tolerance
    # The lake stores doubles, so the bits have to tell in which precision they were computed.
    # Whole numbers and halves fit any precision, and say nothing.
    with np.errstate(over="ignore"):
        has_fractions = bool((values * 16 % 1 > 0).any())
        if has_fractions and is_vector and np.array_equal(values, values.astype(np.float16)):
            return Tolerance(4e-3, 4e-3 * scale, scale)
        if has_fractions and np.array_equal(values, values.astype(np.float32)):
            return Tolerance(1e-5, (1e-4 if is_vector else 1e-5) * scale, scale)
    absolute = 1e-10 * scale
    if has_batches and has_fractions and scale <= _MAX_SCORE:
        # A model's float32 results may have been normalized or combined as doubles. A leaked mean
        # moves values by a much larger part of their spread, even with millions of rows.
        spread = float(np.median(np.abs(values - np.median(values))))
        absolute += (1e-4 if is_vector else 2e-5) * spread
    return Tolerance(1e-10, absolute, scale)


def _for_large_offset(values: np.ndarray, spread: float, has_batches: bool) -> Tolerance | None:
    """Allows only the last bits of values such as epochs and coordinates to differ.

    Zero would be too strict: a window adds its terms in an order that depends on the number of
    input rows, which no rerun on the same rows shows.
    """
    with np.errstate(over="ignore"):
        if (values * 16 % 1 > 0).any() and np.array_equal(values, values.astype(np.float32)):
            return None if has_batches else Tolerance(2.5e-7, 1e-5 * spread, spread)
    floor = min(1e-10 * float(np.median(np.abs(values))), 1e-6)
    return Tolerance(1e-14, floor + 1e-12 * spread, spread)


def _flatten(values: Sequence[Any]) -> np.ndarray:
    """Returns the numbers in scalars, lists or map entries, with NaN for null."""
    items = (item for value in values for item in (value if isinstance(value, list) else [value]))
    return np.array([item[1] if isinstance(item, tuple) else item for item in items], dtype=float)

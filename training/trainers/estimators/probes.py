"""Generates edge-case rows for testing a converted model against the original estimator."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.dtypes import DType
from tondo.training.package.columns import NUMERIC_DTYPES, STRING_DTYPE

UNSEEN_STRING = "a text that the model has not seen"
_ROWS_PER_PROBE = 64
"""The approximate number of rows per probe. Values are repeated across rows to reach it."""
_MAX_THRESHOLDS = 128
_MIXED_ROWS, _MISSING_FRACTION = 256, 0.2
_MAX_MAGNITUDE = 1e30


@dataclass(frozen=True, slots=True, eq=False)
class ProbedColumn:
    """A column's type, known values and split thresholds, used to generate test rows.

    ``is_filled`` means that the column is imputed, so it is never missing.
    """

    dtype: DType
    known: Sequence[Any] = ()
    thresholds: Sequence[float] = ()
    is_filled: bool = False


@dataclass(frozen=True, slots=True, eq=False)
class Probe:
    """A named set of test rows. If ``is_extreme`` is set, the estimator may reject the rows."""

    about: str
    rows: Any
    is_extreme: bool = False


def generate_probes(
    frame: Any, columns: Mapping[str, ProbedColumn], dtype: str = "float32"
) -> Iterator[Probe]:
    """Yields probes that vary one column at a time, then a probe that shuffles all columns.

    ``dtype`` is the type of the model's matrix, which decides how close values get to thresholds.
    """
    rng = np.random.default_rng(0)

    def vary_column(name: str, values: Sequence[Any]) -> Any:
        repeated_values = [*values] * max(1, _ROWS_PER_PROBE // len(values))
        rows = frame.iloc[rng.integers(0, len(frame), len(repeated_values))].reset_index(drop=True)
        rows[name] = np.array(
            repeated_values, np.float64 if columns[name].dtype in NUMERIC_DTYPES else object
        )
        return rows

    for name, column in columns.items():
        if not column.is_filled:
            yield Probe(f"a missing {name}", vary_column(name, [np.nan]))
        if column.dtype == STRING_DTYPE:
            if categories := [value for value in column.known if isinstance(value, str)]:
                yield Probe(f"the categories of {name}", vary_column(name, categories))
            yield Probe(f"an unseen {name}", vary_column(name, [UNSEEN_STRING, ""]))
        elif column.dtype in NUMERIC_DTYPES:
            yield Probe(
                f"other values of {name}",
                vary_column(name, _in_range_values(column, frame[name], dtype)),
            )
            if column.dtype != "bool":
                yield Probe(
                    f"extreme values of {name}",
                    vary_column(name, _extreme_values(frame[name])),
                    True,
                )
    mixed_rows = frame.iloc[rng.integers(0, len(frame), _MIXED_ROWS)].reset_index(drop=True)
    for name, column in columns.items():
        values = mixed_rows[name].iloc[rng.permutation(_MIXED_ROWS)].reset_index(drop=True)
        is_missing = rng.random(_MIXED_ROWS) < (0 if column.is_filled else _MISSING_FRACTION)
        mixed_rows[name] = values.mask(is_missing)
    yield Probe("rows with several missing values", mixed_rows)


def _in_range_values(column: ProbedColumn, values: Any, dtype: str) -> list[float]:
    """Returns in-range test values: known values, and values on both sides of each threshold."""
    if column.dtype == "bool":
        return [0.0, 1.0]
    known_values = [float(value) for value in column.known if not isinstance(value, str)]
    if known_values:  # add values that the model has not seen
        known_values += [max(known_values) + 1, min(known_values) + 0.5]
    splits = sorted_distinct(
        [value for value in column.thresholds if 1 / _MAX_MAGNITUDE < abs(value) < _MAX_MAGNITUDE]
    )
    splits = splits[np.linspace(0, len(splits) - 1, min(len(splits), _MAX_THRESHOLDS)).astype(int)]
    if column.dtype == "int":
        boundary_values = [np.floor(splits) + step for step in (-1, 0, 1)]
        known_values = [value for value in known_values if value.is_integer()]
    else:
        boundary_values = [
            splits,
            *(np.nextafter(splits.astype(dtype), np.float32(end)) for end in (-np.inf, np.inf)),
        ]
        boundary_values.append(_midpoints(values))
    return [*known_values, *np.concatenate(boundary_values).tolist(), *_finite_range(values)]


def _midpoints(values: Any) -> Any:
    """Returns the midpoints between a low-cardinality column's values, where trees split."""
    levels = sorted_distinct(values[np.isfinite(values)])
    midpoints = (levels[1:] + levels[:-1]) / 2 if len(levels) <= _MAX_THRESHOLDS else ()
    return np.array([float(f"{number:.12g}") for number in midpoints])


def _extreme_values(values: Any) -> list[float]:
    """Returns 0, 1, -1 and integers far outside the column's range that fit in float32."""
    low, high = _finite_range(values)
    spread = max(high - low, 1.0)
    outliers = [
        end for factor in (1, 100) for end in (low - factor * spread, high + factor * spread)
    ]
    return [
        0.0,
        1.0,
        -1.0,
        *np.round(np.clip(outliers, -_MAX_MAGNITUDE, _MAX_MAGNITUDE)).astype(np.float32).tolist(),
    ]


def _finite_range(values: Any) -> tuple[float, float]:
    finite_values = np.asarray(values, np.float64)
    finite_values = finite_values[np.isfinite(finite_values)]
    return (
        (float(finite_values.min()), float(finite_values.max()))
        if finite_values.size
        else (0.0, 0.0)
    )

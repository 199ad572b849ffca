"""Generates the rows on which a converted model is most likely to differ from its estimator."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

from tondo.features.values.dtypes import DType
from tondo.training.package.columns import NUMERIC, TEXT

UNSEEN = "a text that the model has not seen"
_ROWS = 64
"""Each value is tried in as many different rows as it takes to make about this many."""
_THRESHOLDS = 128
_MIXED_ROWS, _GAP_SHARE = 256, 0.2
_LARGEST = 1e30


@dataclass(frozen=True, slots=True, eq=False)
class ProbedColumn:
    """A column's type, the values that the model knows, and the thresholds of its trees.

    It cannot be missing if it ``is_filled``.
    """

    dtype: DType
    known: Sequence[Any] = ()
    thresholds: Sequence[float] = ()
    is_filled: bool = False


@dataclass(frozen=True, slots=True, eq=False)
class Probe:
    """Some rows, and what is special about them. An estimator may refuse ``is_extreme`` rows."""

    about: str
    rows: Any
    is_extreme: bool = False


def probes(frame: Any, columns: Mapping[str, ProbedColumn]) -> Iterator[Probe]:
    """Rows of a data frame in which one column has other values, and rows that mix all columns."""
    random = np.random.default_rng(0)

    def changed(name: str, values: Sequence[Any]) -> Any:
        repeated = [*values] * max(1, _ROWS // len(values))
        rows = frame.iloc[random.integers(0, len(frame), len(repeated))].reset_index(drop=True)
        rows[name] = np.array(repeated, np.float64 if columns[name].dtype in NUMERIC else object)
        return rows

    for name, column in columns.items():
        if not column.is_filled:
            yield Probe(f"a missing {name}", changed(name, [np.nan]))
        if column.dtype == TEXT:
            if known := [each for each in column.known if isinstance(each, str)]:
                yield Probe(f"the categories of {name}", changed(name, known))
            yield Probe(f"an unseen {name}", changed(name, [UNSEEN, ""]))
        elif column.dtype in NUMERIC:
            yield Probe(f"other values of {name}", changed(name, _ordinary(column, frame[name])))
            if column.dtype != "bool":
                yield Probe(f"extreme values of {name}", changed(name, _extreme(frame[name])), True)
    mixed = frame.iloc[random.integers(0, len(frame), _MIXED_ROWS)].reset_index(drop=True)
    for name, column in columns.items():
        values = mixed[name].iloc[random.permutation(_MIXED_ROWS)].reset_index(drop=True)
        gaps = random.random(_MIXED_ROWS) < (0 if column.is_filled else _GAP_SHARE)
        mixed[name] = values.mask(gaps)
    yield Probe("rows with several missing values", mixed)


def _ordinary(column: ProbedColumn, values: Any) -> list[float]:
    """Numbers of the column's type: the known ones, and those on both sides of each threshold."""
    if column.dtype == "bool":
        return [0.0, 1.0]
    known = [float(each) for each in column.known if not isinstance(each, str)]
    if known:  # and some that it does not know
        known += [max(known) + 1, min(known) + 0.5]
    at = np.unique([each for each in column.thresholds if 1 / _LARGEST < abs(each) < _LARGEST])
    at = at[np.linspace(0, len(at) - 1, min(len(at), _THRESHOLDS)).astype(int)]
    if column.dtype == "int":
        sides = [np.floor(at) + step for step in (-1, 0, 1)]
        known = [each for each in known if each.is_integer()]
    else:
        rounded = at.astype(np.float32)
        sides = [at, *(np.nextafter(rounded, np.float32(end)) for end in (-np.inf, np.inf))]
        sides.append(_midpoints(values))
    return [*known, *np.concatenate(sides).tolist(), *_bounds(values)]


def _midpoints(values: Any) -> Any:
    """The round numbers between those of a column with few values, where trees split it."""
    levels = np.unique(values[np.isfinite(values)])
    between = (levels[1:] + levels[:-1]) / 2 if len(levels) <= _THRESHOLDS else ()
    return np.array([float(f"{number:.12g}") for number in between])


def _extreme(values: Any) -> list[float]:
    """Whole numbers around zero and far beyond the range of a column, which float32 can hold."""
    low, high = _bounds(values)
    spread = max(high - low, 1.0)
    far = [end for factor in (1, 100) for end in (low - factor * spread, high + factor * spread)]
    return [
        0.0,
        1.0,
        -1.0,
        *np.round(np.clip(far, -_LARGEST, _LARGEST)).astype(np.float32).tolist(),
    ]


def _bounds(values: Any) -> tuple[float, float]:
    finite = np.asarray(values, np.float64)
    finite = finite[np.isfinite(finite)]
    return (float(finite.min()), float(finite.max())) if finite.size else (0.0, 0.0)

"""Detects abrupt shifts in a column's distribution, such as a change of units or codes."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

_MIN_ROWS, _MAX_ROWS = 30, 50_000
_MIN_CHANGE = 0.2
_ABRUPT_FACTOR = 3
"""The factor by which a change must exceed both noise and the usual drift."""


class ValueChange(NamedTuple):
    """A distribution shift: the fraction of rows affected and a human-readable description."""

    size: float
    text: str


def abrupt_change(before: pa.Array, after: pa.Array, *, is_id: bool) -> ValueChange | None:
    """Detects a distribution shift between two samples.

    Returns None unless the shift is much larger than the drift within each sample.
    """
    if min(len(before), len(after)) < _MIN_ROWS:
        return None
    before, after = before[-_MAX_ROWS:], after[:_MAX_ROWS]
    is_number = pa.types.is_integer(before.type) or pa.types.is_floating(before.type)
    if is_number and not is_id:
        measures = [_null_rate_change, _distribution_change]
    elif is_number or before.type in (pa.string(), pa.bool_()):
        measures = [_null_rate_change, _new_values, _frequency_change]
    else:
        return None
    if len(before.unique()) == len(after.unique()) == 1:
        return None  # such as the month or the region of a file
    for measure in measures:
        runs = [
            run if measure is _null_rate_change else _drop_missing(run) for run in (before, after)
        ]
        if min(map(len, runs)) < _MIN_ROWS:
            break
        change = measure(*runs)
        drift = max(measure(run[: len(run) // 2], run[len(run) // 2 :]).size for run in runs)
        noise = np.sqrt(sum(1 / len(run) for run in runs))
        # A steady trend moves twice as far between the runs as between their halves.
        if change.size > max(
            _MIN_CHANGE, _ABRUPT_FACTOR * noise, min(_ABRUPT_FACTOR * drift, drift + 0.6)
        ):
            return change
    return None


def _drop_missing(values: pa.Array) -> pa.Array:
    is_float = pa.types.is_floating(values.type)
    return values.filter(pc.is_finite(values)) if is_float else values.drop_null()


def _null_rate_change(before: pa.Array, after: pa.Array) -> ValueChange:
    old, new = (1 - len(_drop_missing(run)) / len(run) for run in (before, after))
    return ValueChange(abs(new - old), f"goes from {old:.0%} to {new:.0%} blank")


def _distribution_change(before: pa.Array, after: pa.Array) -> ValueChange:
    """Measures the Kolmogorov-Smirnov distance between two numeric samples."""
    old, new = (np.sort(np.asarray(run, np.float64)) for run in (before, after))
    points = np.concatenate([old, new])
    low, high = (np.searchsorted(run, points, "right") / len(run) for run in (old, new))
    means = [f"{pc.mean(run).as_py():,.4g}" for run in (before, after)]
    return ValueChange(
        float(np.abs(low - high).max()), f"jumps from a mean of {' to '.join(means)}"
    )


def _new_values(before: pa.Array, after: pa.Array) -> ValueChange:
    new = after.filter(pc.invert(pc.is_in(after, before)))
    examples = ", ".join(map(repr, new.unique()[:3].to_pylist()))
    return ValueChange(len(new) / len(after), f"has new values such as {examples}")


def _frequency_change(before: pa.Array, after: pa.Array) -> ValueChange:
    encoded = pa.concat_arrays([before, after]).dictionary_encode()
    runs = np.split(np.asarray(encoded.indices), [len(before)])
    old, new = (np.bincount(run, minlength=len(encoded.dictionary)) / len(run) for run in runs)
    top = int(np.abs(new - old).argmax())
    text = f"goes from {old[top]:.0%} to {new[top]:.0%} {encoded.dictionary[top].as_py()!r}"
    return ValueChange(float(abs(new[top] - old[top])), text)

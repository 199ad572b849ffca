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


def detect_abrupt_change(before: pa.Array, after: pa.Array, *, is_id: bool) -> ValueChange | None:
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
        measures = [_null_rate_change, _new_value_change, _frequency_change]
    else:
        return None
    if len(before.unique()) == len(after.unique()) == 1:
        return None  # such as the month or the region of a file
    for measure in measures:
        samples = [
            sample if measure is _null_rate_change else _drop_missing(sample)
            for sample in (before, after)
        ]
        if min(map(len, samples)) < _MIN_ROWS:
            break
        change = measure(*samples)
        noise = np.sqrt(sum(1 / len(sample) for sample in samples))
        if change.size <= max(_MIN_CHANGE, _ABRUPT_FACTOR * noise):
            continue
        drift = max(
            measure(sample[: len(sample) // 2], sample[len(sample) // 2 :]).size
            for sample in samples
        )
        # A steady trend moves twice as far between the runs as between their halves.
        if change.size > min(_ABRUPT_FACTOR * drift, drift + 0.6):
            return change
    return None


def _drop_missing(values: pa.Array) -> pa.Array:
    is_float = pa.types.is_floating(values.type)
    return values.filter(pc.is_finite(values)) if is_float else values.drop_null()


def _null_rate_change(before: pa.Array, after: pa.Array) -> ValueChange:
    old_rate, new_rate = (
        1 - len(_drop_missing(sample)) / len(sample) for sample in (before, after)
    )
    return ValueChange(
        abs(new_rate - old_rate), f"goes from {old_rate:.0%} to {new_rate:.0%} blank"
    )


def _distribution_change(before: pa.Array, after: pa.Array) -> ValueChange:
    """Measures the Kolmogorov-Smirnov distance between two numeric samples."""
    old_values, new_values = (np.sort(np.asarray(sample, np.float64)) for sample in (before, after))
    points = np.concatenate([old_values, new_values])
    old_cdf, new_cdf = (
        np.searchsorted(sample, points, "right") / len(sample)
        for sample in (old_values, new_values)
    )
    means = [f"{pc.mean(sample).as_py():,.4g}" for sample in (before, after)]
    return ValueChange(
        float(np.abs(old_cdf - new_cdf).max()), f"jumps from a mean of {' to '.join(means)}"
    )


def _new_value_change(before: pa.Array, after: pa.Array) -> ValueChange:
    new_values = after.filter(pc.invert(pc.is_in(after, before)))
    examples = ", ".join(map(repr, new_values.unique()[:3].to_pylist()))
    return ValueChange(len(new_values) / len(after), f"has new values such as {examples}")


def _frequency_change(before: pa.Array, after: pa.Array) -> ValueChange:
    categories = pa.concat_arrays([before, after]).dictionary_encode()
    samples = np.split(np.asarray(categories.indices), [len(before)])
    old_rates, new_rates = (
        np.bincount(sample, minlength=len(categories.dictionary)) / len(sample)
        for sample in samples
    )
    top_index = int(np.abs(new_rates - old_rates).argmax())
    text = (
        f"goes from {old_rates[top_index]:.0%} to {new_rates[top_index]:.0%} "
        f"{categories.dictionary[top_index].as_py()!r}"
    )
    return ValueChange(float(abs(new_rates[top_index] - old_rates[top_index])), text)

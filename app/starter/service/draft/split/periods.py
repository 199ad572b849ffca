"""Splits a table's time range into training, validation and test periods."""

from __future__ import annotations

from dataclasses import dataclass, replace

import numpy as np
import pyarrow.compute as pc

from tondo.app.starter.service.draft.profile.periods import plausible_time_mask
from tondo.app.starter.service.draft.tables import DraftColumn, Ints
from tondo.app.starter.service.draft.target.outcomes import Outcome
from tondo.features.durations import DAY, SECOND
from tondo.features.labels.timeline import Timeline

_VALIDATION_QUANTILE, _TEST_QUANTILE = 0.7, 0.85
"""The quantiles of the event time at which the validation and test periods start."""
_MIN_TRAINING_FRACTION = 0.4
"""The minimum fraction of rows that must remain for training after gaps are applied."""


@dataclass(frozen=True, slots=True)
class SplitBoundaries:
    """The boundaries of the training, validation and test periods (µs)."""

    start: int
    validate: int
    test: int
    end: int


def find_split_boundaries(time_column: DraftColumn, outcome: Outcome, gap: int) -> SplitBoundaries:
    """Computes the split boundaries, leaving ``gap`` µs between consecutive periods."""
    times = labeled_times(time_column, outcome)
    last_index = len(times) - 1
    start, validation_start, test_start, end = (
        int(times[int(quantile * last_index)])
        for quantile in (0.0, _VALIDATION_QUANTILE, _TEST_QUANTILE, 1.0)
    )
    # With years or months, two quantiles may fall on the same time, and leave a part without rows.
    if len(unique_times := np.unique(times)) > 2:
        test_index = max(int(np.searchsorted(unique_times, test_start)), 2)
        validation_index = min(
            max(int(np.searchsorted(unique_times, validation_start)), 1), test_index - 1
        )
        validation_start, test_start = (
            int(unique_times[validation_index]),
            int(unique_times[test_index]),
        )
    step = DAY if end - start > 30 * DAY else SECOND
    if gap:
        rows_before_gap = int(np.searchsorted(times, test_start // step * step - gap))
        validation_start = int(
            times[
                max(
                    0,
                    rows_before_gap - 1 - int((_TEST_QUANTILE - _VALIDATION_QUANTILE) * last_index),
                )
            ]
        )
    return SplitBoundaries(
        *(
            timestamp // step * step
            for timestamp in (start, validation_start, test_start, end + step)
        )
    )


def has_room_for_gap(time_column: DraftColumn, outcome: Outcome, gap: int) -> bool:
    """Checks whether enough training rows remain with this gap between the periods."""
    training_end = find_split_boundaries(time_column, outcome, gap).validate - gap
    return bool(
        (labeled_times(time_column, outcome) < training_end).mean() >= _MIN_TRAINING_FRACTION
    )


def without_immature_labels(time_column: DraftColumn, outcome: Outcome, gap: int) -> Outcome | None:
    """Clears the labels that ``label_delay`` omits: those within ``gap`` µs of the last row.

    Returns None if that would leave too few rows for a split with gaps.
    """
    if not gap:
        return outcome
    timeline = Timeline()
    timeline.add(time_column.times[plausible_time_mask(time_column.times)])
    is_mature = pc.less_equal(time_column.values.cast("int64"), timeline.end() - int(gap))
    labels = replace(outcome.column, values=pc.if_else(is_mature, outcome.column.values, None))
    outcome = replace(outcome, column=labels)
    return (
        outcome if labels.non_null_count and has_room_for_gap(time_column, outcome, gap) else None
    )


def labeled_times(time_column: DraftColumn, outcome: Outcome) -> Ints:
    """Returns the sorted timestamps (µs) of the labeled rows."""
    labeled_values = time_column.values.filter(outcome.column.values.is_valid()).drop_null()
    times = np.asarray(labeled_values.cast("int64"))
    return np.sort(times[plausible_time_mask(times)])

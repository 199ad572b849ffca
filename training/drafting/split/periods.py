"""Splits a table's time range into training, validation and test periods."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
import pyarrow as pa

from tondo.features.batch.timeline import Timeline
from tondo.features.durations import DAY, HOUR, MILLISECOND, MINUTE, SECOND
from tondo.features.system.clock import SystemClock
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.timestamps import FUTURE_TOLERANCE
from tondo.training.drafting.profile.periods import drop_placeholder_times
from tondo.training.drafting.tables import DraftColumn, Ints
from tondo.training.drafting.target.outcomes import Outcome

_VALIDATION_QUANTILE, _TEST_QUANTILE = 0.7, 0.85
"""The quantiles of the event time at which the validation and test periods start."""
_MIN_TRAINING_FRACTION = 0.4
"""The minimum fraction of rows that must remain for training after gaps are applied."""


@dataclass(frozen=True, slots=True)
class SplitLengths:
    """The lengths (µs) of the periods of a ``RollingSplit``."""

    train: int
    validate: int
    test: int


def find_split_lengths(times: Ints, gap: int, warm_up: int = 0) -> SplitLengths:
    """Returns periods that end with the last of the sorted ``times``, and are ``gap`` µs apart.

    Training skips the first ``warm_up`` µs, if that leaves most of its period.
    """
    distinct, last_index = sorted_distinct(times), len(times) - 1
    # With years or months, two quantiles may fall on the same time, and leave a part without rows.
    test_index = max(int(distinct.searchsorted(times[int(_TEST_QUANTILE * last_index)])), 2)
    index = int(distinct.searchsorted(times[int(_VALIDATION_QUANTILE * last_index)]))
    start, validation_start, test_start, last = (
        int(distinct[each]) for each in (0, min(max(index, 1), test_index - 1), test_index, -1)
    )
    # Periods begin between two times, so that they keep their rows when a shorter month follows.
    margin = max(1, int(np.diff(distinct).min()) // 2)
    limit = min(
        (last - start) // 30, (test_start - validation_start) // 2, (validation_start - start) // 2
    )
    unit = next((int(u) for u in (DAY, HOUR, MINUTE, SECOND) if u <= limit), int(MILLISECOND))

    def length(first: int, end: int) -> int:
        return -((first - margin - end) // unit) * unit

    test = length(test_start, last)
    validation_end = last - test - gap
    if gap:
        count = int((_TEST_QUANTILE - _VALIDATION_QUANTILE) * last_index)
        index = int(times.searchsorted(validation_end, "right")) - 1 - count
        validation_start = int(times[max(0, index)])
    validate = length(validation_start, validation_end)
    start += warm_up if 2 * warm_up < validation_start - start else 0
    return SplitLengths(length(start, validation_end - validate - gap), validate, test)


def has_room_for_gap(time_column: DraftColumn, outcome: Outcome, gap: int) -> bool:
    """Checks whether enough training rows remain with this gap between the periods."""

    def training_fraction(times: Ints) -> float:
        if len(sorted_distinct(times)) < 3:
            return 0.0
        lengths = find_split_lengths(times, gap)
        return float((times <= times[-1] - lengths.test - lengths.validate - 2 * gap).mean())

    return (
        training_fraction(labeled_times(time_column, outcome)) >= _MIN_TRAINING_FRACTION
        and training_fraction(labeled_times(time_column, outcome, gap))
        >= _MIN_TRAINING_FRACTION / 2
    )


def labeled_times(time_column: DraftColumn, outcome: Outcome, delay: int = 0) -> Ints:
    """Returns the sorted timestamps (µs) of the labeled rows.

    Omits the rows that ``label_delay`` omits: those within ``delay`` µs of the table's last row.
    """
    times = _loaded_times(time_column.values.filter(outcome.column.values.is_valid()))
    if not delay:
        return times
    timeline = Timeline()
    timeline.add(_loaded_times(time_column.values))
    return np.extract(times <= timeline.end() - int(delay), times)


def _loaded_times(values: pa.Array) -> Ints:
    """Sorts times, without placeholders and the future ones that ``ingest`` rejects."""
    times = drop_placeholder_times(np.sort(values.drop_null().cast("int64")))
    is_loaded = times <= SystemClock().now() + FUTURE_TOLERANCE
    return np.extract(is_loaded, times) if is_loaded.any() else times

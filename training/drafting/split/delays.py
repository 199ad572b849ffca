"""Estimates how long it takes until a label is known.

A label such as "defaults within a year" is shared by a loan's consecutive rows. Without a delay,
earlier labels would leak later ones, as features and across the periods of a split.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

import numpy as np

from tondo.features.durations import DAY, HOUR, MINUTE
from tondo.training.drafting.profile.measures import correlation, key_codes
from tondo.training.drafting.profile.periods import (
    drop_placeholder_times,
    round_up_duration,
)
from tondo.training.drafting.split.periods import has_room_for_gap, labeled_times
from tondo.training.drafting.tables import Floats, Ints, Table
from tondo.training.drafting.target.main_table import MainTable

_UNITS_BY_PATTERN = {
    "min|mins|minutes?": MINUTE,
    "h|hrs?|hours?": HOUR,
    "d|days?": DAY,
    "w|wks?|weeks?": 7 * DAY,
    "m|mos?|mths?|months?": 30.5 * DAY,
    "q|quarters?": 92 * DAY,
    "y|yrs?|years?": 365.25 * DAY,
}
_FUTURE_WORDS = "next|within|following|coming|future|forward|fwd|ahead|after|later|in"
_PAST_WORDS_PATTERN = re.compile(r"(^|_)(last|past|prev|previous|prior|trailing|ago|per)(_|\d|$)")
_MIN_CORRELATION, _MIN_DECAY = 0.45, 0.35
"""The minimum autocorrelation and decay that indicate overlapping label windows."""
_MIN_PAIRS, _MAX_ROWS, _MIN_PENDING_ROWS = 100, 50_000, 10
_MAX_SUMMED_ROWS = 100
_LAGS = (*range(1, 16), 18, 21, 24, 28, 32, 40, 48, 60, 75, 90, 120, 180, 270, 365)


def estimate_delay(main: MainTable) -> tuple[int, str]:
    """Returns the label's delay (µs) with the evidence for it, or 0 if there is none."""
    label, times = main.outcome.column, main.table.columns[main.time]
    if horizon := horizon_from_name(main.table, main.time, label.name):
        return horizon, "its name says so"
    if main.series:
        return 0, ""
    ages = drop_placeholder_times(times.times) - labeled_times(times, main.outcome)[-1]
    if (ages > 0).sum() >= _MIN_PENDING_ROWS and has_room_for_gap(
        times, main.outcome, int(ages.max())
    ):
        return round_up_duration(ages.max()), "newer rows have none"
    overlap = max(_overlap(main, key) for key in main.recurring_keys()[:3] or [()])
    return overlap, "the labels of consecutive rows overlap" if overlap else ""


def horizon_from_name(table: Table, time: str, label: str) -> int:
    """Returns the horizon (µs) implied by a label like ``default_next_12m``, or 0."""
    name = label.casefold()
    if _PAST_WORDS_PATTERN.search(name):
        return 0
    has_future_word = re.search(rf"(^|_)({_FUTURE_WORDS})(_|\d|$)", name)
    for unit_pattern, unit in _UNITS_BY_PATTERN.items():
        match = re.search(rf"(?:(\d+)_?|(?:^|_)(?:next|following)_)({unit_pattern})(_|$)", name)
        if not match or (match[2] == "m" and not has_future_word):  # as in temperature_2m
            continue
        is_minutes = match[2] == "m" and np.ptp(table.columns[time].times) < 60 * DAY
        return round_up_duration(int(match[1] or 1) * (MINUTE if is_minutes else unit))
    return DAY if "tomorrow" in name else 0


def _overlap(main: MainTable, key: tuple[str, ...]) -> int:
    """Returns the time (µs) over which the labels of an entity's rows cover the same events."""
    table, labels = main.table, main.outcome.numbers()[:, 0]
    times = table.columns[main.time].floats
    codes = key_codes(table, key) if key else np.zeros(table.rows, np.int64)
    rows = np.flatnonzero((codes >= 0) & ~np.isnan(times) & ~np.isnan(labels))
    rows = rows[np.lexsort((times[rows], codes[rows]))][:_MAX_ROWS]
    # Rows of one moment, such as the lines of an order, are on the same side of any split.
    rows = rows[
        (np.diff(codes[rows], prepend=-1) != 0) | (np.diff(times[rows], prepend=np.nan) != 0)
    ]
    codes, times, labels = codes[rows], times[rows], labels[rows]
    measure = {"probability": _run_length, "value": _summed_rows}.get(main.outcome.answer)
    if not measure or not (lag := measure(codes, labels)):
        return 0
    return round_up_duration(
        float(np.median((times[lag:] - times[:-lag])[codes[lag:] == codes[:-lag]]))
    )


def _autocorrelations(codes: Ints, values: Floats, lags: Iterable[int]) -> Iterator[float]:
    for lag in lags:
        if len(starts := np.flatnonzero(codes[lag:] == codes[:-lag])) < _MIN_PAIRS:
            return
        yield correlation(values[starts], values[starts + lag])


def _run_length(codes: Ints, labels: Floats) -> int:
    """Returns the number of rows over which outcomes stay correlated.

    Returns 0 if they are equally correlated at any distance, as those of a risky customer are.
    """
    if next(_autocorrelations(codes, labels, [1]), 0) < _MIN_CORRELATION:
        return 0
    correlations = np.maximum([*_autocorrelations(codes, labels, _LAGS)], 0)
    excess = correlations - correlations.min()
    return _LAGS[np.argmax(excess <= 0.05 * excess[0])] if excess[0] >= _MIN_DECAY else 0


def _summed_rows(codes: Ints, labels: Floats) -> int:
    """Returns the number of rows that a label sums over, or 0 if it is no moving sum.

    What enters such a sum leaves it again that many rows later, so its changes are correlated at
    exactly that distance, by -0.5. A level that merely changes slowly, like a salary, has no such
    distance.
    """
    changes = np.where(np.diff(codes) == 0, np.diff(labels), np.nan)
    correlations = np.array([*_autocorrelations(codes[1:], changes, range(1, _MAX_SUMMED_ROWS))])
    lags = np.flatnonzero(correlations < -0.2) + 1
    return int(lags[0]) if len(lags) == 1 and lags[0] > 1 and correlations.min() < -0.35 else 0

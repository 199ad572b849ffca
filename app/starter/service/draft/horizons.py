"""Estimates a label's horizon, which sets the gap between the periods of a split.

A label such as "defaults within a year" is shared by a loan's consecutive rows. Without a gap, the
last training rows would leak the test period's labels.
"""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from tondo.app.starter.service.draft.measures import (
    correlation,
    count_groups,
    group_agreement,
    key_codes,
    to_floats,
)
from tondo.app.starter.service.draft.outcomes import Outcome
from tondo.app.starter.service.draft.periods import has_room_for_gap
from tondo.app.starter.service.draft.split_notes import group_split_notes
from tondo.app.starter.service.draft.tables import Table
from tondo.features.durations import DAY, HOUR, MILLISECOND, SECOND
from tondo.training.checks.leaks import explained_variance

_MINUTE = 60 * SECOND
_UNITS_BY_PATTERN = {
    "min|mins|minutes?": _MINUTE,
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
_MAX_TIME_EFFECT = 0.15
_MIN_PAIRS, _MIN_SUBJECTS, _MAX_ROWS = 100, 20, 50_000
_LAGS = (*range(1, 16), 18, 21, 24, 28, 32, 40, 48, 60, 75, 90, 120, 180, 270, 365)


@dataclass(frozen=True, slots=True)
class SplitStrategy:
    """A strategy against train/test leakage: a time ``gap`` (µs) or a split ``by`` entity."""

    gap: int = 0
    by: tuple[str, ...] = ()
    notes: Sequence[str] = ()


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
        return _round_up_duration(int(match[1] or 1) * (_MINUTE if is_minutes else unit))
    return DAY if "tomorrow" in name else 0


def choose_split_strategy(
    table: Table,
    time: str,
    outcome: Outcome,
    subjects: Sequence[tuple[str, ...]],
    *,
    is_forecast: bool,
) -> SplitStrategy:
    """Chooses between a time gap and a group split to prevent train/test leakage.

    ``subjects`` lists the candidate entity keys, most likely first.
    """
    label, key = outcome.column.name, subjects[0] if subjects else ()
    horizon = horizon_from_name(table, time, label)
    reason, is_certain = (
        f"{label} seems to have a horizon of {format_duration_words(horizon)}",
        bool(horizon),
    )
    if not is_forecast:
        overlaps = {
            subject_key: _autocorrelation_span(table, time, outcome, subject_key)
            for subject_key in (*subjects, ())
        }
        if any(overlaps.values()):
            key = max(
                overlaps,
                key=lambda subject_key: (
                    bool(subject_key and overlaps[subject_key]),
                    overlaps[subject_key],
                ),
            )
        if not horizon:
            horizon = overlaps[key]
            entity_clause = f" for the same {' and '.join(key)}" if key else ""
            reason = (
                f"{label} is autocorrelated{entity_clause} over about "
                f"{format_duration_words(horizon)} "
                "and may depend on future events"
            )
    if not horizon:
        return SplitStrategy()
    if has_room_for_gap(table.columns[time], outcome, horizon):
        note = f"{reason}, so the split leaves that gap between its periods: see GAP in model.py."
        return SplitStrategy(gap=horizon, notes=[note])
    reason += ", but the data's time span is too short for such a gap in the split"
    # A quantity such as a country's population changes slowly without looking ahead.
    is_likely = is_certain or outcome.answer != "value"
    has_subjects = bool(key) and count_groups(key_codes(table, key)) >= _MIN_SUBJECTS
    if is_likely and has_subjects and not (is_forecast or _depends_on_time(table, time, outcome)):
        return SplitStrategy(by=key, notes=[f"{reason}.", *group_split_notes(table, key, "")])
    warning = f"Check: {reason}. If labels arrive with that delay, the score may be too high."
    return SplitStrategy(notes=[warning] if is_likely else [])


def _depends_on_time(table: Table, time: str, outcome: Outcome) -> bool:
    """Checks whether labels correlate with time, which would cause leakage in a group split."""
    times, outcomes = to_floats(table.columns[time]), outcome.numbers()
    rows = ~(np.isnan(times) | np.isnan(outcomes[:, 0]))
    time_agreement = group_agreement(key_codes(table, [time]), outcomes)
    return max(time_agreement, explained_variance(times[rows], outcomes[rows])) > _MAX_TIME_EFFECT


def format_duration_words(duration: int) -> str:
    """Formats a duration (µs) in words, such as "7 days"."""
    count, unit = duration_parts(duration)
    return f"{count} {unit.removesuffix('s') if count == 1 else unit}"


def duration_parts(duration: int) -> tuple[int, str]:
    """Returns a duration (µs) as a count and the largest unit that divides it."""
    units = {"days": DAY, "hours": HOUR, "minutes": _MINUTE, "seconds": SECOND}
    units |= {"milliseconds": MILLISECOND, "microseconds": 1}
    unit = next(name for name, size in units.items() if duration % size == 0)
    return duration // units[unit], unit


def _round_up_duration(duration: float) -> int:
    unit = DAY if duration >= 3 * DAY else HOUR if duration >= 3 * HOUR else _MINUTE
    return math.ceil(duration / unit) * unit


def _autocorrelation_span(table: Table, time: str, outcome: Outcome, key: tuple[str, ...]) -> int:
    """Returns the time (µs) over which a subject's outcomes stay correlated.

    Returns 0 if they are uncorrelated, or equally correlated at any distance, as for a risky
    customer.
    """
    times, outcomes = to_floats(table.columns[time]), outcome.numbers()
    values = outcomes[:, np.argmax(np.nanvar(outcomes, axis=0))]
    codes = key_codes(table, key) if key else np.zeros(table.rows, np.int64)
    rows = np.flatnonzero((codes >= 0) & ~np.isnan(times) & ~np.isnan(values))
    rows = rows[np.lexsort((times[rows], codes[rows]))][:_MAX_ROWS]
    # Rows of one moment, such as the lines of an order, are on the same side of any split.
    is_new = (np.diff(codes[rows], prepend=-1) != 0) | (np.diff(times[rows], prepend=np.nan) != 0)
    codes, times, values = (array[rows[is_new]] for array in (codes, times, values))
    correlations, distances = [], []
    for lag in _LAGS:
        pair_starts = np.flatnonzero(codes[lag:] == codes[:-lag])
        if len(pair_starts) < _MIN_PAIRS:
            break
        correlations.append(correlation(values[pair_starts], values[pair_starts + lag]))
        distances.append(float(np.median(times[pair_starts + lag] - times[pair_starts])))
        if correlations[0] < _MIN_CORRELATION or correlations[-1] <= 0:
            break
    if not correlations:
        return 0
    floor = max(0.0, min(correlations))
    if correlations[0] - floor < _MIN_DECAY:
        return 0
    decay_threshold = floor + 0.05 * (correlations[0] - floor)
    return _round_up_duration(
        next(d for d, c in zip(distances, correlations, strict=True) if c <= decay_threshold)
    )

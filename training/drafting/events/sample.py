"""Labels a sample of the future training rows in memory, and fits a split to their history.

The sample only guides init's choices. Training computes its labels from the lake.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa

from tondo.features.definitions.schedule import Schedule
from tondo.features.durations import DAY, HOUR, MINUTE, SECOND, Duration, duration
from tondo.features.errors import BadInput
from tondo.training.drafting.events.label import EventLabel
from tondo.training.drafting.profile.measures import key_codes, take_rows
from tondo.training.drafting.profile.periods import MEAN_MONTH, format_duration_words
from tondo.training.drafting.profile.prior_events import PriorEvents
from tondo.training.drafting.tables import DraftColumn, Floats, Ints
from tondo.training.drafting.target.outcomes import Outcome

_MAX_SAMPLE_ROWS = 100_000
_HELD_OUT_FRACTIONS = (0.15, 0.25, 0.35)
"""The fraction of the usable time for validation, and again for testing: the first that works."""
_MIN_STEPS = 4
"""The minimum number of row times: two for training, and one each for validation and testing."""
_MIN_MINORITY_ROWS = 5
"""The minimum number of rows in each period that differ from its most common label."""
_HORIZONS = (5 * MINUTE, HOUR, 6 * HOUR, *(n * DAY for n in (1, 3, 7, 14, 30, 60, 90, 180, 365)))


@dataclass(frozen=True, slots=True)
class LabeledSample:
    """A sample of mature rows, and the period lengths (µs) of their rolling split.

    Attributes:
        events: For each row, the index of its own event, or else of its entity's latest one.
        row_count: The number of mature rows from which the sample was drawn.
        held_out: The length of the validation period, and of the test period.
        backtest_step: A time between backtest dates that gives several folds.
    """

    events: Ints
    times: Ints
    outcome: Outcome
    row_count: int
    train: int
    held_out: int
    backtest_step: int


class _Unlearnable(Exception):
    """Raised if no model can be trained and tested on a label. The message gives the reason."""


def sample_rows(label: EventLabel) -> LabeledSample:
    """Returns a labeled sample. Raises BadInput for a short history or a nearly constant label."""
    try:
        return _sample_rows(label)
    except _Unlearnable as problem:
        hint = "Add more history or more entities to the data."
        if horizon := find_learnable_horizon(label):
            hint = f"Use --next {duration(horizon)}, or add more data."
        elif label.options.every:
            hint += " Otherwise, try without --every."
        raise BadInput(str(problem), hint) from None


def find_learnable_horizon(label: EventLabel) -> int:
    """Returns the usual horizon closest to the label's for which a model can be trained, or 0."""
    horizons = {label.options.horizon, *(h for h in _HORIZONS if h >= DAY or not label.period)}
    for horizon in sorted(horizons, key=lambda h: abs(np.log(h / label.options.horizon))):
        try:
            _sample_rows(replace(label, options=replace(label.options, horizon=horizon)))
        except _Unlearnable, BadInput:  # a schedule refuses too many times
            continue
        return horizon
    return 0


def _sample_rows(label: EventLabel) -> LabeledSample:
    options, window = label.options, _longest(label, label.options.horizon)
    start, end = label.history
    usable_time = end - start - 3 * window  # two gaps, and the test rows' own window
    unit = DAY if label.period else _round_unit(usable_time)
    if options.step and unit % options.step:
        unit = options.step
    unit = _longest(label, options.step or unit) if label.months(unit) else unit
    if (steps := usable_time // unit) < _MIN_STEPS:
        raise _Unlearnable(
            f"{label.table.name} covers {_format_span(end - start)}, but --next "
            f"{duration(options.horizon)} needs {_format_span(3 * window + _MIN_STEPS * unit)}: "
            "the training, validation and test periods are each followed by a label window"
        )
    events, times, row_count = _draw_rows(label, start, end - window)
    for hole_start, hole_end in label.timeline.holes(window // 20):  # these rows may get no label
        is_clear = (times + window <= hole_start) | (times >= hole_end)
        events, times = events[is_clear], times[is_clear]
    values = _compute_labels(label, events, times)
    for fraction in _HELD_OUT_FRACTIONS:
        held_out = max(1, round(fraction * steps)) * unit
        train = steps * unit - 2 * held_out
        try:
            _check_periods(label, times, values, train, held_out)
            break
        except _Unlearnable:
            if fraction == _HELD_OUT_FRACTIONS[-1]:
                raise
    column = DraftColumn(label.name, "float", pa.array(values))
    if options.answer == "probability":
        column = DraftColumn(label.name, "bool", pa.array(values > 0))
    outcome, backtest_step = Outcome(column, options.answer), max(1, steps // 16) * unit
    if unit == DAY and backtest_step > 7 * DAY:
        backtest_step -= backtest_step % (7 * DAY)
    return LabeledSample(events, times, outcome, row_count, train, held_out, backtest_step)


def _longest(label: EventLabel, length: int) -> int:
    return label.months(length) * 31 * int(DAY) or length


def _check_periods(
    label: EventLabel, times: Ints, values: Floats, train: int, held_out: int
) -> None:
    end = times.max(initial=label.history[0]) + 1
    for name, length in (("test", held_out), ("validation", held_out), ("training", train)):
        _require_variation(label, values[(times >= end - length) & (times < end)], name)
        end -= length + _longest(label, label.options.horizon)


def _round_unit(span: int) -> int:
    return next((unit for unit in (DAY, HOUR, MINUTE) if span >= 7 * unit), SECOND)


def _format_span(span: int) -> str:
    return format_duration_words(span - span % _round_unit(span))


def _draw_rows(label: EventLabel, start: int, end: int) -> tuple[Ints, Ints, int]:
    """Samples the rows in [start, end]. Returns their events and times, and the total count."""
    events, codes, times = _distinct_events(label)
    if step := label.options.step:
        every = f"{label.months(step)}mo" if label.months(step) else Duration(step)
        row_times = Schedule(every, zone=label.zone).times(start, end)
        # An event gives rows until its entity's next event, or until it is too old.
        next_times = np.where(np.diff(codes, append=-1) != 0, end, np.roll(times, -1))
        last_times = np.minimum(next_times, times + _longest(label, label.options.active_within))
        firsts = np.searchsorted(row_times, times, "right")
        counts = np.searchsorted(row_times, last_times, "right") - firsts
    else:
        row_times, firsts = times, np.arange(len(times))
        counts = ((times >= start) & (times <= end)).astype(np.int64)
    ends, row_count = np.cumsum(counts), int(counts.sum())
    size = min(row_count, _MAX_SAMPLE_ROWS)
    rows = np.sort(np.random.default_rng(0).choice(row_count, size, replace=False))
    indices = np.searchsorted(ends, rows, "right")
    return events[indices], row_times[rows + (firsts + counts - ends)[indices]], row_count


def _distinct_events(label: EventLabel) -> tuple[Ints, Ints, Ints]:
    """Returns a row index, the key code and the time for each distinct key and time, sorted."""
    codes, column = key_codes(label.table, label.key), label.table.columns[label.time].values
    times = np.asarray(column.cast(pa.int64()).fill_null(0))
    is_valid = (codes >= 0) & np.asarray(column.is_valid())
    rows = np.flatnonzero(is_valid & label.is_counted if label.filters_rows else is_valid)
    rows = rows[np.lexsort((times[rows], codes[rows]))]
    rows = rows[(np.diff(codes[rows], prepend=-1) != 0) | (np.diff(times[rows], prepend=0) != 0)]
    return rows, codes[rows], times[rows]


def _compute_labels(label: EventLabel, events: Ints, times: Ints) -> Floats:
    table, kind, window = label.table, label.options.kind, label.options.horizon
    if months := label.months(window):  # ending in mid-month avoids calendar arithmetic
        window = int((months + (-0.5 if label.options.step else 0.5)) * MEAN_MONTH)
    rows = np.flatnonzero(label.is_counted)
    if label.basket and kind == "count":
        baskets = key_codes(table, [*label.key, label.basket])[rows]
        rows = rows[np.unique(baskets, return_index=True)[1]]
    keys = table.select(label.key)
    join = PriorEvents(
        [take_rows(key, events) for key in keys],
        (times + (0 if label.options.step else 1)).astype(np.float64),
        [take_rows(key, rows) for key in keys],
        take_rows(table.columns[label.time], rows),
    )
    if kind == "sum":
        amounts = np.prod([table.columns[name].floats[rows] for name in label.factors], axis=0)
        return join.sum(amounts, 0, window)
    counts = join.count(0, window)
    return np.asarray({"event": counts > 0, "churn": counts == 0}.get(kind, counts), np.float64)


def _require_variation(label: EventLabel, values: Floats, period: str) -> None:
    if not len(values):
        raise _Unlearnable(f"{label.table.name} has no events for the {period} period")
    distinct_values, counts = np.unique(values.round(6), return_counts=True)
    if len(values) - counts.max() < _MIN_MINORITY_ROWS:
        mode = distinct_values[counts.argmax()]
        text = f"{mode:g}" if label.options.answer == "value" else str(bool(mode)).lower()
        raise _Unlearnable(
            f"{label.name} would be {text} in {counts.max():,} of {len(values):,} rows in the "
            f"{period} period, which is too uniform to train and test a model"
        )

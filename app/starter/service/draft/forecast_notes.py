"""Describes a forecast's horizon, and warns if it does not fit the data."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np

from tondo.app.starter.service.draft.calendar_steps import step_lengths
from tondo.app.starter.service.draft.clock_changes import DST_MARGIN, follows_daylight_saving
from tondo.app.starter.service.draft.future_times import plausible_time_mask
from tondo.app.starter.service.draft.guidance import InitOptions
from tondo.app.starter.service.draft.horizons import format_duration_words
from tondo.app.starter.service.draft.measures import to_floats
from tondo.app.starter.service.draft.prior_events import PriorEvents
from tondo.app.starter.service.draft.screening import Screening
from tondo.app.starter.service.draft.tables import Table
from tondo.app.starter.service.draft.views import HistoryView, LookupView
from tondo.features.durations import DAY, HOUR, MINUTE, SECOND, duration


def forecast_notes(
    table: Table, series: Sequence[str], time: str, horizon_us: int, lag: int
) -> Iterator[str]:
    """Yields notes on the forecast horizon and lag (µs), warning about extreme horizons."""
    horizon = format_duration_words(horizon_us)
    yield f"The model forecasts {horizon} ahead."
    lengths, times = step_lengths(table, series, time), to_floats(table.columns[time])
    if not len(lengths):
        return
    step = _round_duration(float(np.median(lengths)))
    span = _round_duration(float(np.ptp(times[plausible_time_mask(times)])))
    half_step = _round_duration(step / 2)
    if lag != horizon_us:
        yield (
            "Months and years differ in length, so the lag is "
            f"{format_duration_words(lag)}, which always "
            "spans the same number of rows."
        )
    yield from _newest_row_notes(table, series, time, lag, half_step)
    if horizon_us < half_step:
        hint = (
            f"If a row only becomes available one step after its {time}, pass --ahead "
            f"{duration(step)}."
        )
        if horizon_us < HOUR and horizon_us % MINUTE == 0:
            hint += (
                f" The unit m is minutes; for months, pass --ahead {30 * horizon_us // MINUTE}d."
            )
        yield (
            f"Check: --ahead is {horizon}, but the rows of a series are about "
            f"{format_duration_words(step)} apart, so this is a one-step forecast. {hint}"
        )
    elif horizon_us > span / 2 and table.is_complete:
        yield (
            f"Check: --ahead is {horizon}, but {table.name} covers only "
            f"{format_duration_words(span)}, so "
            "most rows have no history to train on. Add earlier rows, or shorten --ahead."
        )


def _newest_row_notes(
    table: Table, series: Sequence[str], time: str, lag: int, half_step: int
) -> Iterator[str]:
    """Yields a note that expresses the feature lag as a number of rows."""
    keys, times = [table.columns[name] for name in series], table.columns[time]
    prior_events = PriorEvents(keys, to_floats(times), keys, times)
    cutoff = -lag - (DST_MARGIN if lag % DAY == 0 and follows_daylight_saving(table, time) else 0)
    distances = prior_events.count(cutoff)[prior_events.count(end=cutoff) > 0] + 1
    if not len(distances):
        return
    low, high = (int(value) for value in np.quantile(distances, [0.05, 0.95], method="nearest"))
    count = f"{low:,}" if low == high else f"{low:,} to {high:,}"
    row = "the previous row" if high == 1 else f"{count} rows back"
    note = (
        f"Features use only rows more than {format_duration_words(lag)} older than the "
        "predicted row: the "
        f"latest usable row in a series is {'usually ' if np.ptp(distances) else ''}{row}."
    )
    if low == high == 2:
        note += (
            " If the previous row is available at prediction time, pass --ahead "
            f"{duration(half_step)}."
        )
    yield note


def _round_duration(length: float) -> int:
    unit = next((unit for unit in (DAY, HOUR, MINUTE, SECOND) if length >= 3 * unit), 1)
    return round(length / unit) * unit


def lagged_table_notes(
    main_table: Table,
    views: Sequence[HistoryView | LookupView],
    screening: Screening,
    guidance: InitOptions,
) -> Iterator[str]:
    """Warns that the lag hides planned events, such as promotions, in linked tables."""
    kept_tables = {table for table, _ in guidance.keep}
    for view in (each for each in views if each.time and each.table.name != main_table.name):
        name = screening.origin(view.table.name, view.keys[0])[0]
        prefix = "Check: despite --keep, the" if name in kept_tables else "The"
        yield (
            f"{prefix} forecast only uses rows in {name} that are older than the --ahead horizon. "
            f"To use planned values, add them to the file for {main_table.name}, and pass them to "
            "--keep."
        )

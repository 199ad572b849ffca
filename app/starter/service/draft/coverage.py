"""Warns about tables and columns that cover only part of the training period."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise

import numpy as np
import pyarrow as pa

from tondo.app.starter.service.draft.choices import DraftChoices
from tondo.app.starter.service.draft.future_times import plausible_time_mask
from tondo.app.starter.service.draft.measures import (
    Ints,
    Mask,
    is_numeric,
    matching_rows,
    to_floats,
)
from tondo.app.starter.service.draft.periods import labeled_times
from tondo.app.starter.service.draft.preparing import select_columns
from tondo.app.starter.service.draft.sentinels import drop_placeholder_times
from tondo.app.starter.service.draft.tables import Table
from tondo.app.starter.service.draft.time_parts import is_calendar_part
from tondo.app.starter.service.draft.views import LookupView
from tondo.features.durations import DAY
from tondo.features.reading.file_ranges import differ_in_scale
from tondo.features.reading.value_changes import detect_abrupt_change
from tondo.training.package.arrays import Floats

_MIN_GAP_FRACTION = 0.03
"""The minimum fraction of rows, or of the time range, for a gap to be reported."""
_MAX_P_VALUE = 1e-9
_MAX_SLICES, _MIN_SLICE_ROWS, _CUT_POINT_COUNT = 20, 30, 25


def coverage_notes(choices: DraftChoices) -> Iterator[str]:
    """Warns about periods with missing rows, failed joins, null values or a change of unit."""
    main_table, time = choices.main, choices.time
    if not time or not len(
        prediction_times := labeled_times(main_table.columns[time], choices.outcome)
    ):
        return
    prediction_times = drop_placeholder_times(prediction_times)
    yield from _gap_notes(main_table, time, prediction_times)
    ids = [*choices.categories, *(name for view in choices.views for name in view.columns)]
    history_columns = [
        n
        for history in choices.histories
        if history.table.name == main_table.name
        for n in history.numbers
    ]
    yield from _column_notes(
        main_table, time, [choices.outcome.column.name, *choices.inputs, *history_columns], ids
    )
    for view in choices.views:
        table = view.table
        if isinstance(view, LookupView):
            rows = matching_rows(
                select_columns(main_table, view.columns), select_columns(table, view.keys)
            )
            if period := _describe_missing_period(to_floats(main_table.columns[time]), rows < 0):
                yield (
                    f"Check: {table.name} has no match for the rows of {main_table.name} {period}. "
                    "If its export is incomplete, those rows will be missing features."
                )
        else:
            yield from _gap_notes(table, view.time, prediction_times)
            if table.name != main_table.name:
                names = [*view.numbers, *view.categories]
                yield from _column_notes(table, view.time, names, [*view.keys])


def _gap_notes(table: Table, time: str, prediction_times: Ints) -> Iterator[str]:
    """Warns if a table starts late, ends early or has an unusually long gap."""
    times = np.unique(drop_placeholder_times(table.columns[time].times))
    if len(times) < 2:
        return
    gaps = np.diff(times)
    start, end = prediction_times[0], prediction_times[-1]
    # Nights and weekends recur, so they are among the usual gaps.
    typical_gap = np.sort(gaps)[max(len(gaps) // 2, len(gaps) - 6)]
    is_regular = typical_gap < 1.2 * gaps.min()
    min_gap = max((1.5 if is_regular else 4) * typical_gap, _MIN_GAP_FRACTION * (end - start))
    missing_periods = []
    if times[0] - start > min_gap and (prediction_times < times[0]).mean() > _MIN_GAP_FRACTION:
        missing_periods.append(f"before {_format_date(times[0])}")
    overlaps = np.minimum(times[1:], end) - np.maximum(times[:-1], start)
    for index in np.flatnonzero(overlaps > min_gap)[:3]:
        missing_periods.append(
            f"between {_format_date(times[index])} and {_format_date(times[index + 1])}"
        )
    if end - times[-1] > min_gap and (prediction_times > times[-1]).mean() > _MIN_GAP_FRACTION:
        missing_periods.append(f"after {_format_date(times[-1])}")
    if missing_periods:
        yield (
            f"Check: {table.name} has no rows {' or '.join(missing_periods)}, but the labels run "
            f"from {_format_date(start)} to {_format_date(end)}. If its export is incomplete, its "
            "counts are too low and its latest values stale: add the missing rows, and run init "
            "again."
        )


def _column_notes(table: Table, time: str, names: list[str], ids: list[str]) -> Iterator[str]:
    times, changes = to_floats(table.columns[time]), []
    rows = np.flatnonzero(plausible_time_mask(times))
    rows = rows[np.argsort(times[rows], kind="stable")]
    for column in select_columns(table, [*dict.fromkeys([*names, *ids])]):
        is_id = column.name in ids
        change = ""
        if period := _describe_missing_period(
            times, np.asarray(column.values.is_null(nan_is_null=True))
        ):
            change = f"is empty in all rows {period}"
        elif is_numeric(column) and not is_id:
            change = _describe_scale_change(times, to_floats(column))
        change = change or _describe_largest_change(
            times[rows], column.values.take(rows), is_id=is_id
        )
        if change and not is_calendar_part(column.name):
            changes.append(f"{column.name} {change}")
    if changes:
        yield (
            f"Check: in {table.name}, {'; '.join(changes)}. If the recording method has "
            "changed, correct the file."
        )


def _describe_largest_change(times: Floats, values: pa.Array, *, is_id: bool) -> str:
    """Describes the most abrupt change in time-sorted values, or returns ""."""
    cuts = np.unique(np.searchsorted(times, times[:: max(1, len(times) // _CUT_POINT_COUNT)]))
    width, changes = len(times) // 5, []
    for cut in cuts:
        # The change lies anywhere near a cut, so the rows next to it are skipped.
        end = min(len(times), cut + len(times) // _CUT_POINT_COUNT)
        start = np.searchsorted(times, times[max(0, cut - width)])
        stop = np.searchsorted(times, times[min(len(times) - 1, end + width)], "right")
        if change := detect_abrupt_change(values[start:cut], values[end:stop], is_id=is_id):
            changes.append((change.size, f"{change.text} around {_format_date(times[cut])}"))
    return max(changes)[1] if changes else ""


def _describe_missing_period(times: Floats, is_missing: Mask) -> str:
    """Describes the longest run of missing values, or returns "" if it is not significant."""
    has_valid_time = plausible_time_mask(times)
    times, is_missing = times[has_valid_time], is_missing[has_valid_time]
    if is_missing.all() or not is_missing.any():
        return ""
    present_times, missing_times = np.unique(times[~is_missing]), times[is_missing]
    missing_times = missing_times[~np.isin(missing_times, present_times)]
    if not len(missing_times):
        return ""
    run_ids = np.searchsorted(present_times, missing_times)
    longest_run = missing_times[run_ids == np.bincount(run_ids).argmax()]
    if (
        len(longest_run) < _MIN_GAP_FRACTION * len(times)
        or is_missing.mean() ** len(longest_run) > _MAX_P_VALUE
    ):
        return ""
    return f"from {_format_date(longest_run.min())} to {_format_date(longest_run.max())}"


def _describe_scale_change(times: Floats, values: Floats) -> str:
    """Describes a sustained change in the values' magnitude, or returns ""."""
    rows = np.flatnonzero(plausible_time_mask(times) & (np.abs(values) > 0))
    count = min(_MAX_SLICES, len(rows) // _MIN_SLICE_ROWS)
    if count < 3:
        return ""
    slices = np.array_split(rows[np.argsort(times[rows], kind="stable")], count)
    # The change falls into some slice, so its neighbors are compared, too.
    for earlier_rows, later_rows in (*pairwise(slices), *zip(slices, slices[2:], strict=False)):
        old_magnitudes, new_magnitudes = np.abs(values[earlier_rows]), np.abs(values[later_rows])
        is_later = (
            times[earlier_rows[0]] < times[earlier_rows[-1]]
            and times[later_rows[0]] < times[later_rows[-1]]
        )
        if is_later and (
            differ_in_scale(old_magnitudes, new_magnitudes)
            or differ_in_scale(new_magnitudes, old_magnitudes)
        ):
            return (
                f"jumps from about {np.median(old_magnitudes):,.6g} "
                f"to {np.median(new_magnitudes):,.6g} around {_format_date(times[later_rows[0]])}"
            )
    return ""


def _format_date(time: float) -> str:
    return str(np.datetime64(int(time // DAY), "D"))

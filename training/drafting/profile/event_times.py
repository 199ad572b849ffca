"""Identifies a table's event time and validity period columns."""

from __future__ import annotations

import itertools
import re
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from tondo.features.durations import DAY
from tondo.features.values.distinct import sorted_distinct
from tondo.training.drafting.profile.measures import (
    correlation,
    count_groups,
    group_agreement,
    key_codes,
)
from tondo.training.drafting.tables import DraftColumn, Mask, Table

_MAX_EVENT_SPREAD = 60 * DAY
"""The maximum gap between an event's timestamps. Older ones are entity attributes."""
_NEARLY_ALL_FRACTION = 0.98
_SAMPLE_SIZE = 20_000
_BIRTH_PATTERN = re.compile(r"birth|(^|_)(dob|born)(_|$)")
_DEATH_PATTERN = re.compile(r"death|deceased|(^|_)(dod|died)(_|$)")
_UPDATE_PATTERN = re.compile(r"update|modif|export|extract|(^|_)(loaded|synced|etl)(_|$)")
_END_PATTERN = re.compile(
    r"(^|_)(to|until|thru|through|end|ended|last|due)(_|$)|^valid(to|until)$|^enddate$"
    r"|expir|close|resol|final|finish|complet|cancel|churn|discharg|deliver|return|refund"
)
_LATEST_PATTERN = re.compile(r"(^|_)(last|latest|newest|recent)")
_CREATION_PATTERN = re.compile(
    r"creat|sign|regist|join|open|start|since|enrol|added|hire|launch|list"
)
_VALIDITY_PATTERN = re.compile(r"valid(?!at)|effective")


def find_event_time(table: Table, known: float = _NEARLY_ALL_FRACTION) -> str:
    """Returns the name of a table's event time column, or "" if there is none.

    Picks the earliest time column within 60 days of the latest, comparing medians. ``known`` is the
    minimum fraction of non-null rows. Columns named like an end or update time are a last resort.
    """
    time_columns = [
        column
        for name, column in table.columns.items()
        if column.dtype == "time" and column.non_null_count >= known * table.rows > 0
        if not _BIRTH_PATTERN.search(name) and column.distinct_count > 1
        if not (
            _DEATH_PATTERN.search(name)
            and column.non_null_count < _NEARLY_ALL_FRACTION * table.rows
        )
    ]
    time_columns = [
        column for column in time_columns if not is_update_time(column.name)
    ] or time_columns
    time_columns = [
        column for column in time_columns if not _END_PATTERN.search(column.name)
    ] or time_columns
    time_columns = [
        column
        for column in time_columns
        if column.non_null_count >= _NEARLY_ALL_FRACTION * table.rows
    ] or time_columns
    time_columns = [
        c for c in time_columns if not any(is_period_of(c, other) for other in time_columns)
    ]
    medians = {column.name: float(np.median(column.times)) for column in time_columns}
    recent_columns = [
        name for name in medians if max(medians.values()) - medians[name] < _MAX_EVENT_SPREAD
    ]
    return min(recent_columns, key=lambda name: medians[name], default="")


def linked_event_time(table: Table) -> str:
    """Returns a linked table's event time column.

    A mostly null column qualifies, so that its rows are not treated as always known.
    """
    return find_event_time(table, known=0.05)


def is_period_of(column: DraftColumn, time: DraftColumn) -> bool:
    """Checks whether ``column`` is ``time`` rounded to an hour, day, week, month or year."""
    if not 1 < column.distinct_count < time.distinct_count:
        return False
    sample = slice(None, None, max(1, len(time.values) // _SAMPLE_SIZE))
    periods, times = column.floats[sample], time.floats[sample]
    rows = np.flatnonzero(~np.isnan(times - periods))
    if not len(rows):
        return False
    period_length = (
        1.12 * np.diff(sorted_distinct(column.times)).min()
    )  # February is that much shorter
    low, median, high = np.quantile((times - periods)[rows], [0.01, 0.5, 0.99])
    if high - low > period_length or abs(median) > period_length:
        return False
    # Periods follow each other without overlap, apart from a mistyped cell.
    steps = np.diff(periods[rows[np.lexsort((-periods[rows], times[rows]))]])
    return bool((steps < 0).sum() <= 0.1 * (steps > 0).sum())


def is_update_time(name: str) -> bool:
    """Checks whether a name suggests a last-modified time rather than an event time."""
    return bool(_UPDATE_PATTERN.search(name))


def is_latest_value_name(name: str) -> bool:
    """Checks whether a column name suggests a most-recent value, such as ``last_order_at``."""
    return bool(_LATEST_PATTERN.search(name))


def is_creation_time(name: str) -> bool:
    """Checks whether a name suggests a creation time, such as ``signed_up_at``."""
    return bool(_CREATION_PATTERN.search(name))


def is_validity_time(name: str) -> bool:
    """Checks whether a name suggests a validity period, such as ``effective_from``."""
    return bool(_VALIDITY_PATTERN.search(name))


def is_end_of_validity(name: str) -> bool:
    """Checks whether a name suggests the end of validity, such as ``valid_to``."""
    return bool(_VALIDITY_PATTERN.search(name) and _END_PATTERN.search(name))


def late_time_reason(name: str, time: str) -> str:
    """Returns the reason for omitting a time column that often follows the event time."""
    hint = (
        ". If it contains two-digit years, expand them to four digits"
        if _BIRTH_PATTERN.search(name)
        else ""
    )
    return f"it is often later than {time}{hint}"


def fraction_later(column: DraftColumn, time: DraftColumn, *, or_equal: bool = False) -> float:
    """Returns the fraction of rows where ``column`` is after ``time``, ignoring nulls."""
    delay = column.floats - time.floats
    delay = delay[~np.isnan(delay)]
    return float((delay >= 0 if or_equal else delay > 0).mean()) if len(delay) else 0.0


@dataclass(frozen=True, slots=True)
class ValidityPeriod:
    """The start and end columns of a row's validity period.

    ``revealing`` lists the columns that leak when or whether the period ended, including ``end``.
    """

    start: str
    end: str
    revealing: Sequence[str]


def find_validity(table: Table, keys: Sequence[str]) -> ValidityPeriod | None:
    """Finds the validity period of a table that stores successive versions per key."""
    time_columns = [column for column in table.columns.values() if column.dtype == "time"]
    codes = key_codes(table, keys)
    for start, end in itertools.permutations(time_columns, 2):
        if start.non_null_count < _NEARLY_ALL_FRACTION * table.rows or not end.non_null_count:
            continue
        if is_end_of_validity(start.name):
            continue
        has_validity_names = _VALIDITY_PATTERN.search(start.name) and _END_PATTERN.search(end.name)
        if not has_validity_names and count_groups(codes) == table.rows:
            continue
        starts, ends = start.floats, end.floats
        if (ends < starts).mean() > 1 - _NEARLY_ALL_FRACTION or not (ends > starts).any():
            continue
        order = np.lexsort((starts, codes))
        gaps = (starts[order][1:] - ends[order][:-1])[np.diff(codes[order]) == 0]
        is_contiguous = (
            len(gaps) > 0 and (np.abs(gaps) <= DAY).mean() > 0.8 and (gaps >= 0).mean() > 0.9
        )
        is_long_lived = np.nanmedian(ends - starts) > 2 * DAY  # else they are busy sessions
        if has_validity_names or (is_contiguous and is_long_lived):
            is_open = np.isnan(ends) | (ends > start.times.max() + 20 * 365 * DAY)
            flags = [name for name in indicator_columns(table, is_open) if name != start.name]
            return ValidityPeriod(start.name, end.name, [end.name, *flags])
    return None


def indicator_columns(table: Table, mask: Mask) -> list[str]:
    """Returns the columns that tell which rows are in ``mask``, as is_dead does for died_at."""
    target = mask.astype(np.float64)
    return [
        name
        for name, column in (table.columns.items() if np.ptp(target) else ())
        if (column.distinct_count < 10 and group_agreement(column.codes + 1, target) > 0.95)
        or abs(correlation(np.isnan(column.floats).astype(np.float64), target)) > 0.95
    ]


def latest_flag_columns(table: Table, keys: Sequence[str], time: str) -> list[str]:
    """Returns the columns, such as ``is_current``, that flag each key's newest row."""
    flags = [c for c in table.columns.values() if c.distinct_count == 2 and c.name not in keys]
    if not flags:
        return []
    codes = key_codes(table, keys)
    order = np.lexsort((table.columns[time].floats, codes))
    is_newest = (np.diff(codes[order], append=-2) != 0).astype(np.float64)
    return [c.name for c in flags if abs(correlation(c.floats[order], is_newest)) > 0.95]

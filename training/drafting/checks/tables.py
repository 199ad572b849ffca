"""Checks the tables of a draft for values that probably mean something else."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.durations import DAY
from tondo.features.findings import Finding
from tondo.features.language.expressions import Call
from tondo.features.offline.checks.key_spellings import key_spelling_remarks
from tondo.features.system.clock import SystemClock
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.timestamps import FUTURE_TOLERANCE
from tondo.training.drafting.draft import Draft
from tondo.training.drafting.profile.measures import is_numeric
from tondo.training.drafting.profile.periods import drop_placeholder_times
from tondo.training.drafting.tables import FLOAT32_MAX

_REPEATED_NINES = [
    10**digits - 1 + end for digits in range(3, 11) for end in (0, 0.9, 0.99, -1, -2)
]
_SENTINELS = np.array(
    [*_REPEATED_NINES, 99, 888, 8888, 2**15 - 1, 2**15, 2**16 - 1, 2**31 - 1, 2**31]
)

_PLACEHOLDER_PATTERN = (
    r"(?i)^\s*(?:-1|-9+|null|none|nan|#?n/a|\\N|unknown|undefined|guest|anonymous|[-?])\s*$"
)

_MIN_UNCOVERED_FRACTION = 0.1
_CALENDAR_CALLS = ("hour", "weekday", "month")


def _sentinels(draft: Draft) -> Iterator[Finding]:
    """Warns about columns that repeat a number such as -9999 far outside their usual range."""
    for column in (
        c
        for c in (draft.outcome.column, *draft.feature_columns())
        if is_numeric(c) and not c.is_key
    ):
        values, counts = np.unique(column.floats[~np.isnan(column.floats)], return_counts=True)
        is_candidate = np.isin(np.abs(values).round(2), _SENTINELS.round(2))
        if (~is_candidate).sum() < 2:
            continue
        low, high = values[~is_candidate][[0, -1]]
        # Below values that are never negative, a smaller gap is enough.
        is_below = values < (min(0, -high / 10) if low >= 0 else low - (high - low))
        is_sentinel = (
            is_candidate
            & (is_below | (values > high + max(high - low, high / 2) / 2))
            & (counts > 1)
        )
        if is_sentinel.any():
            numbers = " or ".join(f"{value:.12g}" for value in values[is_sentinel])
            yield Finding(
                "suspicious-value",
                f"{'.'.join(column.origin)} is {numbers} in {counts[is_sentinel].sum():,} rows, "
                "and "
                f"otherwise between {low:.12g} and {high:.12g}",
                "If that marks missing data, clear those cells.",
                column.origin[1],
            )


def _huge_numbers(draft: Draft) -> Iterator[Finding]:
    for column in (
        c for c in (draft.outcome.column, *draft.feature_columns()) if c.dtype == "float"
    ):
        if len(
            rows := np.flatnonzero(
                np.abs(column.values.to_numpy(zero_copy_only=False)) > FLOAT32_MAX
            )
        ):
            others = f" and {len(rows) - 1:,} more" if rows[1:].size else ""
            message = (
                f"{'.'.join(column.origin)} is {column.values[rows[0]].as_py():g} in row "
                f"{rows[0] + 1}{others}, too large for a model"
            )
            yield Finding("suspicious-value", message, "Correct or clear such cells.", column.name)


def _placeholder_keys(draft: Draft) -> Iterator[Finding]:
    """Warns about a key such as -1 or guest, under which unrelated rows would be one entity."""
    for view in (view for view in draft.features.views if view.is_history):
        for column in view.table.select(view.join.other_columns):
            values, counts = column.values.cast(pa.string()).value_counts().flatten()
            is_placeholder = pc.match_substring_regex(values, _PLACEHOLDER_PATTERN).fill_null(False)
            if (count := pc.sum(counts.filter(is_placeholder)).as_py() or 0) > 1:
                example = values.filter(is_placeholder)[0].as_py()
                message = (
                    f"{'.'.join(column.origin)} is {example!r} in {count:,} rows, which count as "
                    "one entity"
                )
                yield Finding(
                    "key-spelling",
                    message,
                    "If that is a placeholder, clear those cells.",
                    column.name,
                )


def _odd_times(draft: Draft) -> Iterator[Finding]:
    """Warns about times that ``ingest`` would reject, and about events on 1900-01-01."""
    events = {
        draft.main.name,
        *(view.table.name for view in draft.features.views if view.is_history),
    }
    for table, time in (source for source in draft.sources().values() if source[1]):
        times, subject = table.columns[time].times, f"{table.name}.{time}"
        if count := int((times > SystemClock().now() + FUTURE_TOLERANCE).sum()):
            message = (
                f"{subject} is in the future in {count:,} of {table.rows:,} rows, which ingest "
                "will reject"
            )
            finding = Finding("rejected-rows", message, subject=subject)
            if count == len(times):
                hint = "If the dates were shifted, such as for privacy, move them into the past."
                finding = Finding(finding.code, message, hint, subject, "error")
            yield finding
        elif table.name in events and (count := len(times) - len(drop_placeholder_times(times))):
            message = (
                f"{subject} is many years before all other times in {count:,} of {table.rows:,} "
                "rows"
            )
            yield Finding(
                "suspicious-value", message, "If that is a placeholder, clear those cells.", subject
            )


def _short_histories(draft: Draft) -> Iterator[Finding]:
    """Warns about a table of events that ends long before the rows that are tested."""
    for view in (
        v
        for v in draft.features.views
        if v.is_history and draft.time and v.table.name != draft.main.name
    ):
        ends = drop_placeholder_times(view.table.columns[view.time].times)
        gap = np.diff(sorted_distinct(ends)).max(initial=0)
        fraction = (draft.main.columns[draft.time].times > ends.max() + 2 * gap).mean()
        if fraction > _MIN_UNCOVERED_FRACTION:
            last_day = np.datetime64(int(ends.max() // DAY), "D")
            message = (
                f"{view.table.name} ends on {last_day}, before {fraction:.0%} of the rows of "
                f"{draft.main.name}"
            )
            yield Finding(
                "old-data",
                message,
                "If its export is incomplete, add the missing rows.",
                view.table.name,
            )


def _incomplete_rows(draft: Draft) -> Iterator[Finding]:
    """Counts the rows that lack a label, a time or a key."""
    required = {name: {time} for name, (_, time) in draft.sources().items()}
    required[draft.main.name] |= {draft.outcome.column.name, *draft.split.by}
    for view in draft.features.views:
        required[view.table.name] |= (
            set() if view.table.name == draft.main.name else {*view.join.other_columns}
        )
    for name, (table, _) in draft.sources().items():
        counts = [
            f"{count:,} without {column.name}"
            for column in table.columns.values()
            if column.name in required[name] and (count := int(np.isnan(column.floats).sum()))
        ]
        if counts:
            yield Finding(
                "row-selection",
                f"Not used, out of {table.rows:,} rows in {name}: {', '.join(counts)}.",
                subject=name,
            )


def _rounded_keys(draft: Draft) -> Iterator[Finding]:
    """Yields the proofs with which a load would refuse the keys of views."""
    for view in draft.features.views:
        columns = view.table.select(view.join.other_columns)
        keys = pa.table({c.name: c.values for c in columns if c.dtype == "str"})
        findings = key_spelling_remarks([keys], view.table.name, can_refuse=True)
        yield from (finding for finding in findings if finding.severity == "error")


def _time_zones(draft: Draft) -> Iterator[Finding]:
    hint = "For local time, add your time zone, as in --times Europe/Berlin."
    tables = [table for table, _ in draft.sources().values()]
    if names := [table.name for table in tables if table.format.times and not table.local_zone]:
        message = f"In {' and '.join(names)}, times without an offset are read as UTC"
        yield Finding("inferred", message, hint, ", ".join(names))
    views, zone = draft.features.views, draft.main.local_zone
    features = [*draft.features.request, *(each for view in views for each in view.features)]
    if any(isinstance(each, Call) and each.op in _CALENDAR_CALLS for _, each in features):
        message = f"Calendar features use {zone or 'UTC'}"
        yield Finding("inferred", message, "" if zone or names else hint)


TABLE_CHECKS = (
    _sentinels,
    _huge_numbers,
    _placeholder_keys,
    _odd_times,
    _short_histories,
    _incomplete_rows,
    _rounded_keys,
    _time_zones,
)

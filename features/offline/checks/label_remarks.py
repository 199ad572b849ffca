"""Warnings about a join's label, such as conflicting or entirely missing values."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import numpy as np

from tondo.features.algebra.view import to_micros_array
from tondo.features.durations import DAY, duration
from tondo.features.errors import NotFound, Unavailable
from tondo.features.findings import Finding
from tondo.features.offline.checks.empty_features import is_always_null
from tondo.features.offline.checks.load_review import (
    find_conflicts,
    read_on_time_rows,
)
from tondo.features.offline.events import open_event_table
from tondo.features.offline.lake import Lake
from tondo.features.offline.retrieval.labels import Label
from tondo.features.values.distinct import sorted_distinct

_TIMESTAMP_SAMPLE_SIZE = 30


def label_remarks(
    label: Label, result_path: Path, lake: Lake, snapshots: Mapping[str, int]
) -> Iterator[Finding]:
    """Warns if the label in a join result is always null or has conflicting values."""
    if is_always_null(result_path, label.name):
        timing_clause = "" if label.is_id else "occur at or after the row's timestamp and "
        yield Finding(
            "missing-labels",
            f"The label is empty in every row. A label event must match the row's "
            f"{', '.join(label.on)}. It must also {timing_clause}become available within "
            f"{duration(label.horizon)} after the row.",
            subject=label.name,
        )
        return
    with suppress(NotFound, Unavailable):  # an external table may have changed since
        yield from _conflict_remarks(label, lake, snapshots[label.source.table])


def horizon_remarks(label: Label, lake: Lake, snapshot: int) -> Iterator[Finding]:
    """Warns if date-only label timestamps cause the horizon's last day to be excluded."""
    time_column = label.source.available_at
    if label.horizon % DAY or label.source.has_facts:
        return
    times = np.empty(0, np.int64)
    with suppress(NotFound, Unavailable):  # an external table may have changed since
        for rows in open_event_table(label.source, lake).pieces(snapshot, [time_column]):
            times = sorted_distinct(times, to_micros_array(rows[time_column].drop_null()))
            if len(times) >= _TIMESTAMP_SAMPLE_SIZE:
                break
    # Local midnight is two different times of day in UTC.
    if len(sorted_distinct(times % DAY)) <= 2 < len(times):
        days = label.horizon // DAY  # two more hours also cover a clock change
        yield Finding(
            "label-boundary",
            f"{time_column} always has the same time of day",
            f"If the spine uses that time of day too, labels that arrive exactly {days}d "
            f"later are excluded. To include them, use --within {days * 24 + 2}h.",
            subject=label.name,
        )


def _conflict_remarks(label: Label, lake: Lake, snapshot: int) -> Iterator[Finding]:
    """Warns if label events have the same key and timestamp but different values."""
    source = replace(label.source, lateness=None)  # late events are labels too
    order_columns = (source.event_time, source.available_at, *filter(None, [source.sequence]))
    names = list(dict.fromkeys((*label.on, *order_columns)))
    value_columns = [name for name in label.value.names() if name not in names]
    if not value_columns:
        return
    read = partial(
        read_on_time_rows, partial(open_event_table(source, lake).pieces, snapshot), source
    )
    if count := find_conflicts(read, source, names, value_columns).ids:
        yield Finding(
            "conflicting-rows",
            f"{source.table} has labels with the same {', '.join(names)} that differ in "
            f"{', '.join(value_columns)} ({count:,} case{'s' * (count > 1)}). The "
            f"{'largest' if label.is_id else 'smallest'} value is used",
            "Correct the rows, or set sequence= in the source to break ties.",
            subject=source.name,
        )

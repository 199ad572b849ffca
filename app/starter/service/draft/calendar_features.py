"""Generates a drafted project's calendar features in the data's local time zone."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.starter.service.draft.future_times import plausible_time_mask
from tondo.app.starter.service.draft.measures import count_groups, group_codes
from tondo.app.starter.service.draft.snapshots import aligned_period, has_date_only_rows
from tondo.app.starter.service.draft.tables import Table
from tondo.features.durations import DAY, HOUR


def calendar_features(table: Table, time: str) -> dict[str, str]:
    """Returns the applicable weekday, hour and month expressions, keyed by name."""
    zone = table.local_zone or table.format.zone or "UTC"
    timestamps = table.columns[time].values.drop_null().cast(pa.timestamp("us", zone))
    local_times = np.asarray(pc.local_timestamp(timestamps).cast(pa.int64()))
    local_times = local_times[plausible_time_mask(local_times)]
    period = aligned_period(table.columns[time], zone)
    parts = ["weekday"] if period in ("", "day") else []
    if len(np.unique(local_times // HOUR % 24)) > 1:
        parts.append("hour")
    if local_times.max() - local_times.min() > 365 * DAY and period != "year":
        parts.append("month")
    time_expression = "f.query_time()" if zone == "UTC" else f'f.query_time().in_zone("{zone}")'
    return {part: f"{time_expression}.{part}()" for part in parts}


def duplicates_calendar_feature(table: Table, time: str, part: str) -> bool:
    """Checks whether an existing column duplicates the calendar feature ``part``."""
    if part not in table.columns:
        return False
    timestamps = table.columns[time].values.cast(
        pa.timestamp("us", table.local_zone or table.format.zone or "UTC")
    )
    values = {"weekday": pc.day_of_week, "hour": pc.hour, "month": pc.month}[part](timestamps)
    column = table.columns[part]
    return (
        column.has_key_type
        and count_groups(group_codes([column.values, values])) <= column.distinct_count
    )


def calendar_notes(table: Table, time: str) -> Iterator[str]:
    """Yields notes on the time zone of calendar features and on missing times of day."""
    if time and has_date_only_rows(table.columns[time], table.format.zone or "UTC"):
        yield (
            f"Check: many values of {time} are exactly midnight. If their time of day was lost, "
            "their hour feature is wrong and they sort before other rows from the same day."
        )
    if time and table.local_zone and table.local_zone != table.format.zone:
        yield f"Calendar features use local time in {table.local_zone}."
    elif time and (table.zone or table.format.zone is None):
        if not (parts := ", ".join(calendar_features(table, time))):
            return
        yield (
            f"Calendar features ({parts}) use UTC. For local time, add --times with your time "
            "zone, such as --times Europe/Berlin. Times without an offset are then read as local."
        )

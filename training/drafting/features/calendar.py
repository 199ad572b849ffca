"""Generates a drafted project's calendar features in the data's local time zone."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import pyarrow as pa
import pyarrow.compute as pc

import tondo.features as f
from tondo.features.durations import DAY
from tondo.features.language.expressions import Expr
from tondo.training.drafting.feature_names import to_feature_name
from tondo.training.drafting.features.views import (
    NOW,
    FeatureEntry,
    age_in_days,
    column_value,
)
from tondo.training.drafting.profile.measures import count_groups, group_codes
from tondo.training.drafting.profile.periods import aligned_period, time_span
from tondo.training.drafting.tables import DraftColumn, Table

_ARROW_PARTS = {
    "weekday": "day_of_week",
    "hour": "hour",
    "month": "month",
    "day_of_year": "day_of_year",
}


def calendar_features(table: Table, time: str, moment: Expr = NOW) -> dict[str, Expr]:
    """Returns the expressions for the parts of ``moment`` that vary and recur in ``time``."""
    zone, column = table.local_zone or table.zone, table.columns[time]
    hours = pc.hour(column.values.cast(pa.timestamp("us", zone))).drop_null().unique()
    period, years = aligned_period(column, zone), time_span(column) / (365 * DAY)
    is_useful = {
        "weekday": period in ("", "day"),
        "hour": len(hours) > 1,
        "month": years > 1 and period != "year",
        "day_of_year": years > 2 and period in ("", "day", "week"),
    }
    now = moment if zone == "UTC" else moment.in_zone(zone)
    return {part: getattr(now, part)() for part in is_useful if is_useful[part]}


def request_features(
    table: Table,
    time: str,
    inputs: Sequence[DraftColumn],
    calendar: Mapping[str, Expr],
    now: Expr = NOW,
) -> Iterator[FeatureEntry]:
    """Yields a feature for each input column, and the ``calendar`` features that none repeats."""
    for column in inputs:
        name = to_feature_name(column.name)
        if column.dtype == "time":
            yield f"days_since_{name}", age_in_days(f.col(column.name), now)
        else:
            yield name + "_length" * column.is_list, column_value(column)
    for part, expression in calendar.items():
        if all(column.name != part for column in inputs):
            yield part, expression
        elif not _has_calendar_part(table, time, part):
            yield f"{part}_of_request", expression


def _has_calendar_part(table: Table, time: str, part: str) -> bool:
    times = table.columns[time].values.cast(pa.timestamp("us", table.local_zone or table.zone))
    values = DraftColumn(part, "int", pc.call_function(_ARROW_PARTS[part], [times]))
    return (
        count_groups(group_codes([table.columns[part], values]))
        <= table.columns[part].distinct_count
    )

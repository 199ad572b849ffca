"""Warns about year and week columns that may not follow the calendar year or ISO weeks."""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import date

import numpy as np

from tondo.app.starter.service.draft.measures import is_numeric, to_floats
from tondo.app.starter.service.draft.tables import Table
from tondo.app.starter.service.draft.time_parts import TimeParts
from tondo.features.durations import DAY

_NON_CALENDAR_YEAR = re.compile(r"fiscal|financial|academic|school|season|crop|tax|(^|_)fy")
_DATE_COLUMN_HINT = "add a column with the date of each row, and pass it to --time."


def other_calendar_notes(table: Table, parts: TimeParts) -> Iterator[str]:
    """Yields notes and warnings about how year and week columns are interpreted."""
    if len(parts.columns) < 2:
        (name,) = parts.columns.values()
        if 0 < np.nanmax(to_floats(table.columns[name]) % 1) < 0.125:
            yield (
                f"Check: {table.name}.{name} is read as decimal years, so 2020.12 is in February. "
                "If that means December, format it as 2020-12."
            )
        return
    year, week = parts.columns["year"], parts.columns.get("week")
    if _NON_CALENDAR_YEAR.search(year) or _jumps_at_year_boundaries(table, parts):
        yield (
            f"Check: {table.name}.{year} is read as a calendar year, but may not begin in "
            f"January. If that puts rows in the wrong order, {_DATE_COLUMN_HINT}"
        )
    if week and (example := _find_invalid_week(table, year, week)):
        yield (
            f"Check: {table.name} has {example}, which is not an ISO week, so those rows are "
            f"assigned to a week in another year. To avoid this, {_DATE_COLUMN_HINT}"
        )
    elif week:
        yield (
            f"{parts} are read as ISO weeks. To use a different week numbering, {_DATE_COLUMN_HINT}"
        )


def _jumps_at_year_boundaries(table: Table, parts: TimeParts) -> bool:
    """Checks whether timestamps skip a year at each year change, as with fiscal years."""
    year = table.columns[parts.columns["year"]]
    if not is_numeric(year):
        return False
    jumps = np.diff(to_floats(parts.values))[np.diff(to_floats(year)) == 1] / DAY
    return len(jumps) > 1 and bool(((jumps > 367) & (jumps < 460)).all())


def _find_invalid_week(table: Table, year_column: str, week_column: str) -> str:
    columns = table.columns[year_column], table.columns[week_column]
    if not all(map(is_numeric, columns)):
        return ""
    years, weeks = map(to_floats, columns)
    is_suspect = np.isin(weeks, (0, 53)) & (years >= 1) & (years <= 9999)
    for year_number, week_number in np.unique(np.c_[years, weeks][is_suspect].astype(int), axis=0):
        if week_number != date(year_number, 12, 28).isocalendar().week:  # always in the last week
            return f"week {week_number} of {year_number}"
    return ""

"""Handles time zones in column names, such as ordered_at_utc."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace

from tondo.features.reading.format import Format

_UTC_NAME_PATTERN = re.compile(r"(^|_)(gmt|zulu)(_|$)|(^|_)utc|utc(_|$)")
_OTHER_ZONE_PATTERN = re.compile(
    r"(?:^|_)([pmce][sd]?t|[cew]es?t|[bijk]st|a[ecw][sd]t|nz[sd]t|sgt|hkt|msk|brt|local|lcl|lt"
    r"|pacific|eastern|central|mountain|london|berlin|paris|tokyo|sydney|nyc?|new_york"
    r"|(?:utc|gmt)_?(?:plus_?|minus_?)?[1-9]\d?)(?:_|$)"
)


def infer_utc_from_names(
    table: str, time_columns: Sequence[str], format: Format
) -> tuple[Format, list[str]]:
    """Returns the format and notes, switching to UTC if every time column's name indicates UTC."""
    utc_columns = [
        name
        for name in time_columns
        if _UTC_NAME_PATTERN.search(name) and not _OTHER_ZONE_PATTERN.search(name)
    ]
    if not utc_columns or format.zone in (None, "UTC"):
        return format, []
    names = ", ".join(f"{table}.{name}" for name in utc_columns)
    if len(utc_columns) == len(time_columns):
        note = f"Read as UTC instead of {format.zone}, based on the column name: {names}."
        return replace(format, times="UTC"), [note]
    warning = (
        f"Check: --times also applies to {names}, so values without an offset are read as "
        f"{format.zone}, not UTC. Append Z to those values, or remove the other timestamp columns "
        f"from {table}."
    )
    return format, [warning]


def other_zone_notes(table: str, time_columns: Sequence[str], format: Format) -> Iterator[str]:
    """Warns about zones in names like created_at_pst, which are too ambiguous to apply."""
    for name in time_columns if format.zone else ():
        if match := _OTHER_ZONE_PATTERN.search(name):
            yield (
                f"Check: the name of {table}.{name} suggests a time zone ({match[1]}), but its "
                f"values are read as {format.zone}. If the zones differ, events may be out of "
                "order: specify the zone with --times, or include a UTC offset in the timestamps."
            )

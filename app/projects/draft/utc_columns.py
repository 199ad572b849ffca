"""Keeps the time zone of --times from shifting columns whose names say that they are in UTC."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

from tondo.features.reading.format import Format

_UTC = re.compile(r"(^|_)(gmt|zulu)(_|$)|(^|_)utc|utc(_|$)")


def with_utc_columns(table: str, times: Sequence[str], format: Format) -> tuple[Format, list[str]]:
    """The format for a table with these time columns, and notes for the user."""
    in_utc = [name for name in times if _UTC.search(name)]
    if not in_utc or format.zone in (None, "UTC"):
        return format, []
    names = ", ".join(f"{table}.{name}" for name in in_utc)
    if len(in_utc) == len(times):
        note = f"Read as UTC and not as {format.zone}, because of the name: {names}."
        return replace(format, times="UTC"), [note]
    warning = (
        f"Check: --times also applies to {names}, so values without an offset are read as "
        f"{format.zone}, not UTC. Add Z to such values, or remove the other times of {table}."
    )
    return format, [warning]

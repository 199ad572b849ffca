"""Reports how ambiguous time formats were interpreted."""

from __future__ import annotations

import re
from collections.abc import Iterator

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.starter.service.draft.raw_columns import RawColumn

_MIN_TIMESTAMPS = 20
_FULL_DATE_PATTERN = re.compile(r"\s*(\d{4}[-/.]\w+[-/.]\d|\d\d?[-/. ]\w+[-/. ]\d{4})")
_YEAR_AND_NUMBER_PATTERN = r"^(?P<year>\d{4})[-/.]?(?P<number>\d\d?)$"
_NON_MONTH_NAME_PATTERN = re.compile(
    r"quart|qtr|week|wk|fiscal|(^|_)fy|season|term|semester|half|year$"
)


def time_samples(raw_column: RawColumn) -> pa.Array:
    """Returns up to 1,000 distinct raw values, or none if the column has a temporal type."""
    values = raw_column.concat_strings() if raw_column.parts else raw_column.typed[0]
    if pa.types.is_temporal(values.type):
        return pa.array([], pa.string())
    return values.drop_null().unique()[:1_000].cast(pa.string())


def date_parsing_notes(table: str, name: str, samples: pa.Array, times: pa.Array) -> Iterator[str]:
    """Reports how partial or numeric dates were parsed, and warns if they are ambiguous."""
    if not len(samples) or times.null_count == len(times):
        return
    if _FULL_DATE_PATTERN.match(example := samples[0].as_py()):
        return
    prefix = f"{table}.{name} has values such as {example!r}"
    if _has_ambiguous_period(name, samples):
        yield (
            f"Check: {prefix}, which are read as calendar months. If they are quarters, weeks or "
            "fiscal periods, the timestamps will be wrong: use each period's start date instead."
        )
    else:
        yield f"{prefix}, which are read as timestamps {format_time_range(times)}."


def time_format_notes(table: str, name: str, times: pa.Array, zone: str) -> Iterator[str]:
    """Warns if timestamps seem to be exported with hh instead of HH, or MM instead of mm."""
    local_times = times.drop_null().unique().cast(pa.timestamp("us", zone))
    if len(local_times) < _MIN_TIMESTAMPS:
        return
    hours = set(pc.hour(local_times).unique().to_pylist())
    if {1, 12} <= hours <= set(range(1, 13)):
        yield (
            f"Check: {table}.{name} has only the hours 1 to 12, but is read on a 24-hour clock. If "
            "some rows are from the afternoon, format their timestamps as 2025-01-31 14:30."
        )
    if not pc.equal(pc.minute(local_times), pc.month(local_times)).false_count:
        yield (
            f"Check: in {table}.{name}, the minute always equals the month. The export's date "
            "format may be wrong."
        )


def format_time_range(times: pa.Array) -> str:
    """Formats the earliest and latest time for a message."""
    bounds = pc.min_max(times.cast(pa.int64())).as_py().values()
    start, end = np.array([*bounds], "M8[us]").astype("M8[m]").astype(str)
    return f"from {start} to {end}".replace("T00:00", "").replace("T", " ") + " UTC"


def _has_ambiguous_period(name: str, samples: pa.Array) -> bool:
    matches = pc.extract_regex(samples, _YEAR_AND_NUMBER_PATTERN)
    if matches.null_count or "month" in name:
        return False
    years, numbers = (np.asarray(part.cast(pa.int64())) for part in matches.flatten())
    are_quarters = np.ptp(years) > 0 and numbers.max() <= 4
    return bool(
        _NON_MONTH_NAME_PATTERN.search(name) or are_quarters or (numbers == (years + 1) % 100).all()
    )

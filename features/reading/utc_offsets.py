"""Detects time ranges, such as 17:00-18:00, that would be misread as having a UTC offset."""

from __future__ import annotations

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.reading.column import ColumnContext

_DATE_PATTERN = r"\d[-/.]\d{1,2}[-/.]\d{1,4}"
_TIME_OF_DAY = r"\d:\d\d(?:[.,]\d+)?(?: ?[aApP][mM])?"
_INVALID_OFFSET = (
    r"(?:-1[3-9]|\+1[5-9]|[-+][2-9]\d)(?::?\d\d)?|-12:?(?:0[1-9]|[1-5]\d)|[-+]\d\d:?[6-9]\d"
)
_TIME_WITH_INVALID_OFFSET = rf"(?:{_DATE_PATTERN}|{_TIME_OF_DAY}) ?(?:{_INVALID_OFFSET})"
_TIME_RANGE_PATTERN = r" (?P<start>\d{1,2}:\d\d) ?-(?P<end>\d\d:\d\d)"
_DATE_AND_NUMBER = rf"{_DATE_PATTERN} ?-\d\d(?::?\d\d)?"
_NEGATIVE_OFFSET = r"-(?P<hours>\d\d):?(?P<minutes>\d\d)?\s*$"
_TIME_RANGE_HINT = (
    "If the value is a time range, use only its start or end, as in 2025-07-01 17:00."
)


def find_doubtful_offsets(column: ColumnContext, strings: pa.Array) -> pa.Array | None:
    """Returns a mask of the values whose UTC offset may be a time of day, if there are any.

    Raises BadColumn for an impossible offset.
    """
    if not _ends_with(
        strings, f"{_TIME_WITH_INVALID_OFFSET}|{_TIME_RANGE_PATTERN}|{_DATE_AND_NUMBER}"
    ).true_count:
        return None
    if (bad_row := pc.index(_ends_with(strings, _TIME_WITH_INVALID_OFFSET), True).as_py()) >= 0:
        reason = "has an invalid UTC offset"
        raise column.value_error(bad_row, strings[bad_row].as_py(), reason, _TIME_RANGE_HINT)
    start, end = pc.extract_regex(strings, rf"{_TIME_RANGE_PATTERN}\s*$").flatten()
    is_range = pc.fill_null(pc.less(pc.utf8_lpad(start, 5, "0"), end), False)
    is_doubtful = _ends_with(strings, _DATE_AND_NUMBER)
    # With a real offset, most times of day are later than the offset is long.
    if is_range.true_count > _ends_with(strings, r"[-+]\d\d:\d\d").true_count / 2:
        is_doubtful = pc.or_(is_doubtful, is_range)
    return is_doubtful if is_doubtful.true_count else None


def check_offsets_match_zone(
    column: ColumnContext, strings: pa.Array, times: pa.Array, is_doubtful: pa.Array
) -> None:
    """Raises BadColumn unless the doubtful offsets are those of the format's time zone."""
    if zone := column.format.zone:
        hours, minutes = (
            pc.utf8_lpad(digits, 2, "0").cast(pa.int64())
            for digits in pc.extract_regex(strings, _NEGATIVE_OFFSET).flatten()
        )
        local_times = pc.local_timestamp(times.cast(pa.timestamp("us", zone)))
        minutes_behind = pc.minutes_between(local_times, times.cast(local_times.type))
        differs = pc.not_equal(minutes_behind, pc.add(pc.multiply(hours, 60), minutes))
        is_doubtful = pc.and_(is_doubtful, differs)
    if (bad_row := pc.index(is_doubtful, True).as_py()) >= 0:
        raise column.value_error(
            bad_row,
            strings[bad_row].as_py(),
            "ends in a time of day or in a UTC offset, which is ambiguous",
            f"{_TIME_RANGE_HINT} If it has an offset, name the zone, as in --times "
            "America/New_York, or write it as 2025-07-01T09:00-04:00.",
        )


def _ends_with(strings: pa.Array, pattern: str) -> pa.Array:
    return pc.match_substring_regex(strings, rf"(?:{pattern})\s*$")

"""Detects time ranges, such as 17:00-18:00, that would be misread as having a UTC offset."""

from __future__ import annotations

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.reading.column import ColumnContext

_DATE_PATTERN = r"\d[-/.]\d{1,2}[-/.]\d{1,4}"
_TIME_OF_DAY = r"\d:\d\d(?:[.,]\d+)?(?: ?[aApP][mM])?"
_INVALID_OFFSET = r"-(?:1[3-9]|[2-9]\d)(?::?\d\d)?|-12:?(?:0[1-9]|[1-5]\d)|[-+]\d\d:?[6-9]\d"
_TIME_WITH_INVALID_OFFSET = rf"(?:{_DATE_PATTERN}|{_TIME_OF_DAY}) ?(?:{_INVALID_OFFSET})"
_TIME_RANGE_PATTERN = r" (?P<start>\d{1,2}:\d\d) ?-(?P<end>\d\d:\d\d)"
_DATE_AND_NUMBER = rf"{_DATE_PATTERN} ?-\d\d(?::?\d\d)?"
_TIME_RANGE_HINT = (
    "If the value is a time range, use only its start or end, as in 2025-07-01 17:00."
)


def check_utc_offsets(column: ColumnContext, strings: pa.Array) -> None:
    """Raises BadColumn for an impossible UTC offset, and warns about suspicious offsets."""
    if not _ends_with(
        strings, f"{_TIME_WITH_INVALID_OFFSET}|{_TIME_RANGE_PATTERN}|{_DATE_AND_NUMBER}"
    ).true_count:
        return
    if (bad_row := pc.index(_ends_with(strings, _TIME_WITH_INVALID_OFFSET), True).as_py()) >= 0:
        reason = "has an invalid UTC offset"
        raise column.value_error(bad_row, strings[bad_row].as_py(), reason, _TIME_RANGE_HINT)
    start, end = pc.extract_regex(strings, rf"{_TIME_RANGE_PATTERN}\s*$").drop_null().flatten()
    range_count = pc.less(pc.utf8_lpad(start, 5, "0"), end).true_count
    # With a real offset, most times of day are later than the offset is long.
    if range_count > len(start) / 2:
        column.remarks.add(
            f"column {column.name!r} has times that look like ranges (09:00-10:00). "
            "The second part was read as a UTC offset",
            range_count,
        )
    column.remarks.add(
        f"column {column.name!r} has dates followed by a number (2025-07-01-05). "
        "The number was read as a UTC offset, not as a time of day,",
        _ends_with(strings, _DATE_AND_NUMBER).true_count,
    )


def _ends_with(strings: pa.Array, pattern: str) -> pa.Array:
    return pc.match_substring_regex(strings, rf"(?:{pattern})\s*$")

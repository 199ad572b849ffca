"""Converts text, numbers, dates and local times to UTC µs.

Ambiguous times are rejected: the time zone and the order of day and month are never guessed.
"""

from __future__ import annotations

import re
from datetime import datetime
from typing import Any
from zoneinfo import ZoneInfo

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.reading.cells import replace_values
from tondo.features.reading.column import ColumnContext
from tondo.features.reading.compact_times import parse_compact_times
from tondo.features.reading.format import DATE_ORDERS, MONTH_DATES, SERIAL_DATES, TICKS_PER_SECOND
from tondo.features.reading.numbers import HINTS_BY_DTYPE, clean_strings, strict_cast
from tondo.features.reading.spelled_dates import CENTURY_PIVOT, format_compact_date, normalize_date
from tondo.features.reading.utc_offsets import check_offsets_match_zone, find_doubtful_offsets
from tondo.features.values.dtypes import SCALAR_TYPES, as_dtype

TimestampParts = dict[str, pa.Array]
UTC = SCALAR_TYPES["time"]
NAIVE_TIMESTAMP = pa.timestamp("us")
_ZONE_HINT = (
    "Set the time zone with --times UTC or --times Europe/Berlin, or with times= in the source."
)
_ORDER_HINT = "Specify the date order with --dates day-first or --dates month-first."
_CALENDAR_HINT = "Leave unknown values empty. For Unix timestamps, set the unit with --times."
_SHORT_YEAR_HINT = "Specify the date order with --dates day-first, month-first or year-first."
_UNIT_HINT = (
    "Set the unit with --times s, ms, us or ns. For spreadsheet serial dates, use --dates serial."
)

_TIME_OF_DAY_PATTERN = (
    r"(?P<hour>\d{1,2}):(?P<minute>\d{2})(?::(?P<second>\d{2})(?:[.,](?P<part>\d+))?)?"
)
_ZONE_PATTERN = r"(?P<zone>[zZ]|UTC|GMT|[+-]\d{2}(?::?\d{2})?)"
_TIME_PART = rf"(?:[T ,]+{_TIME_OF_DAY_PATTERN}(?: ?(?P<half>[aApP])[mM])?)?(?: ?{_ZONE_PATTERN})?$"
_PATTERNS_BY_DATE_ORDER = {
    None: rf"^(?P<year>\d{{4}})[-/.](?P<month>\d{{1,2}})[-/.](?P<day>\d{{1,2}}){_TIME_PART}",
    "day-first": rf"^(?P<day>\d{{1,2}})[-/.](?P<month>\d{{1,2}})[-/.](?P<year>\d{{4}})"
    rf"{_TIME_PART}",
    "month-first": rf"^(?P<month>\d{{1,2}})[-/.](?P<day>\d{{1,2}})[-/.](?P<year>\d{{4}})"
    rf"{_TIME_PART}",
}
_YEAR_LAST_DATE = re.compile(r"\d{1,2}[-/.]\d{1,2}[-/.](?P<year>\d{4}|\d{2})\b.*")
_EPOCH_SERIAL, _MIN_SERIAL, _MAX_SERIAL = 25_569, 61, 2_958_466
"""Day numbers of spreadsheets. Excel and others disagree about those before March 1900."""
_FAR_FUTURE = pa.scalar(datetime(2038, 1, 1), NAIVE_TIMESTAMP)  # noqa: DTZ001  a local time
_MIN_TIMESTAMP_US, _MAX_TIMESTAMP_US = -62_135_596_800_000_000, 253_402_300_799_999_999
"""The first and the last microsecond of the years 1 to 9999, since 1970."""
_MAX_MICROS = (1 << 63) - 1
_ISO_BASIC_REWRITE = r"^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)", r"\1-\2-\3T\4:\5:\6"
"""A pattern and replacement that convert ISO 8601 basic format to extended format."""
_COMPACT_PATTERNS = (
    (r"^(\d{4})(\d\d)(\d\d)$", r"\1-\2-\3"),
    (r"^(\d{4})(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)$", r"\1-\2-\3T\4:\5:\6"),
)
"""Patterns for YYYYMMDD and YYYYMMDDhhmmss, which cannot be mistaken for Unix timestamps."""
_MIN_UNIX_SECONDS, _MAX_UNIX_SECONDS = 100_000_000, 4_200_000_000
"""The range, in Unix seconds, within which a timestamp's unit can be inferred."""


def times_from_text(column: ColumnContext, strings: pa.Array) -> pa.Array:
    """Parses timestamps from ISO 8601, localized date or numeric strings."""
    is_doubtful = find_doubtful_offsets(column, strings)
    times = _parse_text(column, strings)
    if is_doubtful is not None:
        check_offsets_match_zone(column, strings, times, is_doubtful)
    return times


def _parse_text(column: ColumnContext, strings: pa.Array) -> pa.Array:
    if (instants := strict_cast(strings, UTC)) is not None:
        return instants
    normalized_strings = clean_strings(strings)
    if (local_times := _parse_local_iso(normalized_strings)) is not None:
        return _localize(column, strings, local_times)
    if pc.all(pc.match_substring_regex(normalized_strings, r"^-?\d{1,18}$")).as_py():
        return times_from_numbers(column, pc.cast(normalized_strings, pa.int64()))
    numbers = (
        pc.replace_substring(normalized_strings, ",", ".")
        if column.decimal == ","
        else normalized_strings
    )
    if pc.all(pc.match_substring_regex(numbers, r"^-?\d{1,15}(?:\.\d+)?$")).as_py():
        return times_from_numbers(column, pc.cast(numbers, pa.float64()))
    return _parse_by_parts(
        column, strings, pc.replace_substring_regex(normalized_strings, *_ISO_BASIC_REWRITE)
    )


def _parse_local_iso(strings: pa.Array) -> pa.Array | None:
    """Parses the usual form of local times with Arrow, or returns None if any value has another."""
    if (
        strings.null_count == len(strings)
        or (times := strict_cast(strings, NAIVE_TIMESTAMP)) is None
    ):
        return None
    has_only_hour = pc.equal(pc.binary_length(strings), len("2025-01-31 10"))
    return None if has_only_hour.true_count else times


def _localize(column: ColumnContext, strings: pa.Array, local_times: pa.Array) -> pa.Array:
    """Like ``times_from_local``, but an error quotes the first time without a zone."""
    if column.format.zone is None:
        bad_row = pc.index(local_times.is_valid(), True).as_py()
        raise column.ambiguity_error(
            bad_row, f"{strings[bad_row].as_py()!r} has no time zone", _ZONE_HINT
        )
    return times_from_local(column, local_times)


def times_from_numbers(column: ColumnContext, numbers: pa.Array) -> pa.Array:
    """Converts Unix timestamps. The unit comes from the format or is inferred from magnitude."""
    valid_numbers = numbers.drop_null().to_numpy(zero_copy_only=False)
    if (
        column.format.dates == SERIAL_DATES
        and len(valid_numbers)
        and np.median(valid_numbers) < _MAX_SERIAL
    ):
        return _parse_serial_dates(column, numbers)
    if not column.format.unit and (local_times := parse_compact_times(column, numbers)) is not None:
        return times_from_local(column, local_times)
    unit = column.format.unit or _infer_unit(valid_numbers)
    if unit is None and (compact_times := _parse_compact(numbers)) is not None:
        if column.format.zone is None:
            bad_row = pc.index(compact_times.is_valid(), True).as_py()
            raise column.ambiguity_error(
                bad_row, f"{numbers[bad_row].as_py()} has no time zone", _ZONE_HINT
            )
        return times_from_local(column, compact_times)
    if (
        unit is None
        and column.format.dates in (*DATE_ORDERS, MONTH_DATES)
        and _are_small_integers(valid_numbers)
    ):
        return _parse_numeric_dates(column, numbers, column.format.dates)
    if unit is None:
        first_unit = _infer_unit(valid_numbers[:1])
        outlier = next(
            n
            for n in valid_numbers
            if first_unit is None or _infer_unit(np.array([n])) != first_unit
        )
        bad_row = pc.index(numbers, pa.scalar(outlier, numbers.type)).as_py()
        number = numbers[bad_row].as_py()
        raise column.ambiguity_error(
            bad_row, f"{number} is not a valid timestamp, or its unit is ambiguous", _UNIT_HINT
        )
    factor = 10**6 // TICKS_PER_SECOND[unit]
    limit = float(_MAX_MICROS // (factor or 1))
    is_too_large = pc.greater(pc.abs(numbers.cast(pa.float64(), safe=False)), limit)
    if (bad_row := pc.index(is_too_large, True).as_py()) >= 0:
        hint = "Set a different unit with --times."
        raise column.value_error(
            bad_row, numbers[bad_row].as_py(), f"is not a valid timestamp in unit {unit}", hint
        )
    filled_numbers = pc.fill_null(numbers, 0).to_numpy(zero_copy_only=False)
    if filled_numbers.dtype.kind == "f":
        micros = np.round(filled_numbers * (factor or 1e-3)).astype(np.int64)
    else:
        micros = filled_numbers * factor if factor else np.floor_divide(filled_numbers, 1_000)
    # Any time until 2103 falls into these weeks if its unit is a thousand times too small.
    is_early = (filled_numbers > 0) & (micros < _MAX_UNIX_SECONDS * 1_000)
    message = f"column {column.name!r} may not use the unit {unit}: timestamps fall in early 1970"
    column.remarks.add(message, int(is_early.sum()))
    return pa.array(micros, mask=numbers.is_null().to_numpy(zero_copy_only=False)).cast(UTC)


def _are_small_integers(numbers: npt.NDArray[Any]) -> bool:
    """Checks whether all numbers are integers too small to be Unix timestamps."""
    return bool(
        ((numbers >= 0) & (numbers < _MIN_UNIX_SECONDS) & (np.floor(numbers) == numbers)).all()
    )


def _parse_numeric_dates(column: ColumnContext, numbers: pa.Array, order: str) -> pa.Array:
    """Converts compact numeric dates, such as 950324, to timestamps."""
    encoded_numbers = numbers.cast(pa.int64()).dictionary_encode()
    dates = [
        format_compact_date(number, order) for number in encoded_numbers.dictionary.to_pylist()
    ]
    strings = pa.array(dates, pa.string()).take(encoded_numbers.indices)
    if (local_times := strict_cast(strings, NAIVE_TIMESTAMP)) is None:
        bad_row = column.find_first_invalid(
            strings, lambda subset: pc.cast(subset, NAIVE_TIMESTAMP)
        )
        hint = f"Check --dates {order}, or format dates as 2025-01-31."
        raise column.value_error(bad_row, numbers[bad_row].as_py(), "is not a date", hint)
    if order != MONTH_DATES:
        message = (
            f"two-digit years, which were read as {1900 + CENTURY_PIVOT} to {1999 + CENTURY_PIVOT},"
        )
        column.remarks.add(
            f"column {column.name!r} has {message}", pc.less(numbers, 10**6).true_count
        )
    return times_from_local(column, local_times)


def _parse_serial_dates(column: ColumnContext, numbers: pa.Array) -> pa.Array:
    """Converts spreadsheet serial dates to timestamps, rounded to the nearest second."""
    in_range = pc.and_(pc.greater_equal(numbers, _MIN_SERIAL), pc.less(numbers, _MAX_SERIAL))
    if (bad_row := pc.index(in_range, False).as_py()) >= 0:
        reason = "is not a valid spreadsheet serial date"
        raise column.value_error(
            bad_row, numbers[bad_row].as_py(), reason, "Leave unknown dates empty."
        )
    days = pc.subtract(numbers.cast(pa.float64()), _EPOCH_SERIAL)
    seconds = pc.round(pc.multiply(days, 86_400)).cast(pa.int64())
    return times_from_local(column, seconds.cast(pa.timestamp("s")))


def clamp_to_calendar(column: ColumnContext, times: pa.Array) -> pa.Array:
    """Clamps timestamps to the years 1 to 9999.

    The bounds are common sentinels for "never" and "forever", and time zone conversion can push
    them a few hours out of range. Raises BadColumn if a value is out of range by a day or more.
    """
    if not is_outside_calendar(times):
        return times
    numbers, day_us = times.cast(pa.int64()), 86_400_000_000
    in_range = pc.and_(
        pc.greater(numbers, _MIN_TIMESTAMP_US - day_us),
        pc.less(numbers, _MAX_TIMESTAMP_US + day_us),
    )
    if (bad_row := pc.index(in_range, False).as_py()) >= 0:
        raise column.row_error(bad_row, "timestamp out of range (years 1 to 9999)", _CALENDAR_HINT)
    is_clamped = pc.or_(pc.less(numbers, _MIN_TIMESTAMP_US), pc.greater(numbers, _MAX_TIMESTAMP_US))
    message = "timestamps outside the years 1 to 9999; the nearest valid timestamp was used"
    column.remarks.add(f"column {column.name!r} has {message}", pc.sum(is_clamped).as_py())
    clamped_micros = pc.if_else(pc.less(numbers, _MIN_TIMESTAMP_US), _MIN_TIMESTAMP_US, numbers)
    return pc.if_else(
        pc.greater(numbers, _MAX_TIMESTAMP_US), _MAX_TIMESTAMP_US, clamped_micros
    ).cast(UTC)


def is_outside_calendar(times: pa.Array) -> bool:
    """Checks whether any time is outside the years 1 to 9999 that Python and Iceberg support."""
    bounds = pc.min_max(times.cast(pa.int64())).as_py()
    return bounds["min"] is not None and (
        bounds["min"] < _MIN_TIMESTAMP_US or bounds["max"] > _MAX_TIMESTAMP_US
    )


def times_from_dates(column: ColumnContext, dates: pa.Array) -> pa.Array:
    """Converts dates to midnight in the format's time zone."""
    return times_from_local(column, dates.cast(pa.timestamp("s")), "dates without a time zone")


def times_from_local(
    column: ColumnContext, local_times: pa.Array, description: str = "times without a time zone"
) -> pa.Array:
    """Converts naive timestamps to UTC. Raises Unclear if no time zone is configured."""
    zone = column.format.zone
    if zone is None:
        raise column.ambiguity_error(None, description, _ZONE_HINT)
    naive_times = as_dtype(
        local_times.cast(pa.timestamp(local_times.type.unit, "UTC")), "time"
    ).cast(NAIVE_TIMESTAMP)
    if zone == "UTC":
        return naive_times.cast(UTC)
    times = pc.assume_timezone(naive_times, zone, ambiguous="earliest", nonexistent="latest")
    later_times = pc.assume_timezone(naive_times, zone, ambiguous="latest", nonexistent="latest")
    ambiguous_count = pc.sum(pc.not_equal(times, later_times)).as_py() or 0
    nonexistent_count = pc.sum(pc.not_equal(pc.local_timestamp(times), naive_times)).as_py() or 0
    for reason, choice, rows in (
        ("occurred twice, because clocks went back", "earlier", ambiguous_count),
        ("never occurred, because clocks went forward", "next", nonexistent_count),
    ):
        prefix = f"column {column.name!r} has local times that {reason}"
        column.remarks.add(f"{prefix}; the {choice} time was used", rows)
    is_far_future = pc.fill_null(pc.greater_equal(naive_times, _FAR_FUTURE), False)
    if pc.any(is_far_future).as_py():
        far_future_times = _localize_far_future(
            naive_times.filter(is_far_future), zone, is_far_future
        )
        return pc.if_else(is_far_future, far_future_times, times.cast(UTC))
    return times.cast(UTC)


def _localize_far_future(naive_times: pa.Array, zone: str, mask: pa.Array) -> pa.Array:
    """Converts local times after 2037, for which Arrow ignores daylight saving time."""
    times = naive_times.dictionary_encode()
    tz = ZoneInfo(zone)
    offsets = pa.array(
        [tz.utcoffset(time) for time in times.dictionary.to_pylist()], pa.duration("us")
    )
    timestamps = pc.subtract(times.dictionary, offsets).take(times.indices).cast(UTC)
    return pc.replace_with_mask(pa.nulls(len(mask), UTC), mask, timestamps)


def _parse_compact(numbers: pa.Array) -> pa.Array | None:
    """Parses numbers such as 20250301 or 20250301101500. Returns None unless all match."""
    if (integers := strict_cast(numbers, pa.int64())) is None:
        return None
    strings = pc.cast(integers, pa.string())
    for pattern, replacement in _COMPACT_PATTERNS:
        if pc.all(pc.match_substring_regex(strings, pattern)).as_py():
            return strict_cast(
                pc.replace_substring_regex(strings, pattern, replacement), NAIVE_TIMESTAMP
            )
    return None


def _infer_unit(numbers: npt.NDArray[Any]) -> str | None:
    """Returns the unit that puts all timestamps between 1973 and 2103, or None."""
    if not len(numbers):
        return "s"
    low, high = numbers.min(), numbers.max()
    for unit, factor in TICKS_PER_SECOND.items():
        if _MIN_UNIX_SECONDS * factor <= low and high < _MAX_UNIX_SECONDS * factor:
            return unit
    return None


def _parse_by_parts(
    column: ColumnContext, strings: pa.Array, normalized_strings: pa.Array
) -> pa.Array:
    """Parses ``normalized_strings`` timestamp strings. Errors quote the original ``strings``."""
    parts = _extract_parts(normalized_strings, column.format.dates)
    if parts["year"].null_count > normalized_strings.null_count:
        normalized_strings = _normalize_dates(column, normalized_strings, parts["year"].is_null())
        parts = _extract_parts(normalized_strings, column.format.dates)
    local_times, zones = (
        _build_local_times(column, strings, normalized_strings, parts),
        parts["zone"],
    )
    aware_times = _subtract_offsets(local_times, pc.if_else(pc.equal(zones, ""), None, zones)).cast(
        UTC
    )
    naive_times = pc.if_else(pc.equal(zones, ""), local_times, pa.scalar(None, NAIVE_TIMESTAMP))
    if naive_times.null_count == len(naive_times):
        return aware_times
    return pc.coalesce(_localize(column, strings, naive_times), aware_times)


def _normalize_dates(column: ColumnContext, strings: pa.Array, is_unparsed: pa.Array) -> pa.Array:
    """Normalizes the dates that failed to parse, such as 1 Jun 2026."""
    replacements: dict[str, str | None] = {}
    short_year_count = 0
    counts = strings.filter(is_unparsed).drop_null().value_counts()
    for text, count in zip(*(part.to_pylist() for part in counts.flatten()), strict=True):
        replacements[text], has_short_year = normalize_date(text, column.format.dates)
        short_year_count += count * has_short_year
        if replacements[text] == text:
            break  # this value fails the column, so the rest don't matter
    message = (
        f"two-digit years, which were read as {1900 + CENTURY_PIVOT} to {1999 + CENTURY_PIVOT},"
    )
    column.remarks.add(f"column {column.name!r} has {message}", short_year_count)
    return replace_values(strings, replacements)


def _extract_parts(strings: pa.Array, date_order: str | None) -> TimestampParts:
    """Extracts the year, month, day and other fields. Non-matching strings yield nulls."""
    parts = pc.extract_regex(strings, _PATTERNS_BY_DATE_ORDER[None])
    parts_by_name = {field.name: pc.struct_field(parts, field.name) for field in parts.type}
    if date_order is None or date_order not in _PATTERNS_BY_DATE_ORDER:
        return parts_by_name
    year_last_parts = pc.extract_regex(strings, _PATTERNS_BY_DATE_ORDER[date_order])
    return {
        n: pc.coalesce(part, pc.struct_field(year_last_parts, n))
        for n, part in parts_by_name.items()
    }


def _build_local_times(
    column: ColumnContext, strings: pa.Array, normalized_strings: pa.Array, parts: TimestampParts
) -> pa.Array:
    """Builds naive timestamps from extracted date and time fields."""

    def join_padded(separator: str, *strings: pa.Array) -> pa.Array:
        return pc.binary_join_element_wise(*(pc.utf8_lpad(t, 2, "0") for t in strings), separator)

    micros = pc.utf8_slice_codeunits(pc.utf8_rpad(parts["part"], 6, "0"), 0, 6)
    day = join_padded("-", parts["year"], parts["month"], parts["day"])
    clock = join_padded(":", _to_24_hour(parts), parts["minute"], parts["second"])
    iso_strings = join_padded("T", day, join_padded(".", clock, micros))
    bad_row = pc.index(pc.and_(iso_strings.is_null(), normalized_strings.is_valid()), True).as_py()
    if bad_row < 0:
        try:
            return pc.cast(iso_strings, NAIVE_TIMESTAMP)
        except pa.ArrowInvalid:
            bad_row = column.find_first_invalid(
                iso_strings, lambda subset: pc.cast(subset, NAIVE_TIMESTAMP)
            )
    text = strings[bad_row].as_py()
    if column.format.dates is None and (
        match := _YEAR_LAST_DATE.fullmatch(normalized_strings[bad_row].as_py())
    ):
        if len(match["year"]) == 2:
            raise column.ambiguity_error(
                bad_row, f"{text!r} is an ambiguous date", _SHORT_YEAR_HINT
            )
        raise column.ambiguity_error(bad_row, f"{text!r} is an ambiguous date", _ORDER_HINT)
    raise column.value_error(bad_row, text, "is not a valid timestamp", HINTS_BY_DTYPE["time"])


def _to_24_hour(parts: TimestampParts) -> pa.Array:
    """Converts the hour field to 24-hour format."""
    am_pm = pc.utf8_lower(parts["half"])
    if not pc.any(pc.not_equal(am_pm, "")).as_py():
        return parts["hour"]
    hours = pc.cast(pc.utf8_lpad(parts["hour"], 2, "0"), pa.int64())
    hours_24 = pc.add(
        pc.if_else(pc.equal(hours, 12), 0, hours), pc.if_else(pc.equal(am_pm, "p"), 12, 0)
    )
    return pc.if_else(pc.equal(am_pm, ""), parts["hour"], pc.cast(hours_24, pa.string()))


def _subtract_offsets(local_times: pa.Array, zones: pa.Array) -> pa.Array:
    """Converts local timestamps to UTC using each row's offset. Rows without one become null."""
    names = zones.dictionary_encode()
    offsets = pa.array(
        [_parse_offset(zone.as_py()) for zone in names.dictionary], pa.duration("us")
    )
    return pc.subtract(local_times, offsets.take(names.indices))


def _parse_offset(zone: str) -> int:
    """Parses a UTC offset such as +05:30, +0530, +05, Z, UTC or GMT into microseconds."""
    if zone[0] not in "+-":
        return 0
    digits = zone[1:].replace(":", "").ljust(4, "0")
    minutes = int(digits[:2]) * 60 + int(digits[2:])
    return minutes * 60_000_000 * (-1 if zone[0] == "-" else 1)

"""Detects timestamps in string and numeric columns and infers the date format."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.durations import DAY
from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.reading.casts import cast_column
from tondo.features.reading.column import AmbiguousValue, BadColumn, ColumnContext
from tondo.features.reading.compact_times import compact_time_mask
from tondo.features.reading.format import DATE_ORDERS, SERIAL_DATES, TICKS_PER_SECOND
from tondo.features.reading.names import is_named_like_an_id
from tondo.features.values.distinct import sorted_distinct
from tondo.training.drafting.read.inferred_types import (
    MIN_PARSED_FRACTION,
    InferredType,
    ValueCounts,
)
from tondo.training.drafting.read.raw_columns import RawColumn
from tondo.training.drafting.read.text_patterns import match_texts
from tondo.training.drafting.tables import Floats, UnparsedTime

_AMBIGUOUS_DATE_PATTERN = (
    r"^\s*(?:\pL{3,10}[.,]* )?\d{1,2}[-/.]\d{1,2}[-/.](?:\d{4}|\d\d)(?:$|[ ,T])"
)
_DATE_PATTERN = (
    rf"{_AMBIGUOUS_DATE_PATTERN}"
    r"|^\s*(?:\pL{3,10}[.,]* )?\d{4}[-/.]\d{1,2}[-/.]\d{1,2}(?:$|\D)"
    r"|^\s*(?:19|20)\d\d-\d\d\s*$|^\s*\d{8}T\d{6}|^\d{4}[年년] ?\d\d?[月월] ?\d\d?[日일]"
    r"|(?i)^[\pL\d.,/ -]{0,20}(?:jan|feb|fév|mar|mär|apr|avr|abr|ma[iy]|ju[nli]|aug|ago|aoû"
    r"|sep|o[ck]t|nov|d[eéi][cz])\pL*\.?[-/, ]*(?:de )?'?\d\d?"
)
_DATE_NAME_PATTERN = re.compile(
    r"(?<!to_)(?<!up)(?<!candi)date|datum|fecha|timestamp|(?<!per)_day$|^day$|_(at|on|dt|ts)$"
    r"|^(at|dt|ts|dob|when|created|updated|modified)$|^(valid|effective)_(from|to|until)$"
)
_TIME_NAME_PATTERN = re.compile(r"time|epoch|unix")
"""Matches column names that could mean either a timestamp or a duration."""
_SERIAL_DATE_RANGE = (3_654, 73_051)
_RECENT_SERIAL_RANGE = (36_526, 51_136)
"""Day numbers of spreadsheets: 1910 to 2100, and 2000 to 2040."""
_RECENT_EPOCH_RANGE = (946_684_800, 2_208_988_800)
_SENTINEL_DATES = (
    1753_01_01,
    1899_12_30,
    2100_01_01,
    2100_12_31,
    2999_12_31,
    4712_12_31,
    9999_12_31,
)
_SENTINELS_BY_RANGE = (
    (*_SERIAL_DATE_RANGE, [2_958_465]),
    (1900e4, 2100e4, [*_SENTINEL_DATES]),
    (1900e10, 2100e10, [day * 10**6 + time for day in _SENTINEL_DATES for time in (0, 23_59_59)]),
)
"""The (minimum, maximum, open-ended sentinels) for each numeric date format."""
_PLACEHOLDERS = (0, -1, 1_01_01, 2**63 - 1, *(10**digits - 1 for digits in range(6, 19)))
_PLACEHOLDER_RANGES = (
    *((year * 10**4, year * 10**4 + 9_999) for year in range(2999, 10_000, 1_000)),
    *((253_402 * 10**digits, 253_403 * 10**digits - 1) for digits in (6, 9, 12)),
)
"""Dates in the years 2999 to 9999 as YYYYMMDD, and the end of 9999 in s, ms and µs."""
_MIN_DAYS, _MIN_ROWS = 20, 100
_OUTLIER_FACTOR = 5
"""A time is an outlier if its distance from the others exceeds this multiple of their span."""


def looks_like_dates(values: ValueCounts) -> bool:
    """Checks whether most values look like dates."""
    return values.share(_DATE_PATTERN) >= MIN_PARSED_FRACTION


def infer_date_order(
    columns: Sequence[tuple[RawColumn, ColumnContext, ValueCounts]],
) -> tuple[str | None, list[Finding]]:
    """Infers the field order of dates such as 01/02/2025 and says so.

    The order is None if no such dates exist. Raises BadInput if it is ambiguous or inconsistent.
    """
    orders, example = set(DATE_ORDERS), None
    for raw, column, values in columns:
        if values.share(_AMBIGUOUS_DATE_PATTERN) == 0 or not (
            best_orders := _best_date_orders(column, values)
        ):
            continue
        if (
            len(best_orders) == len(DATE_ORDERS)
            and values.share(_AMBIGUOUS_DATE_PATTERN) < 1 - MIN_PARSED_FRACTION
        ):
            continue  # a few mistakes among dates of another form
        text = values.texts.filter(match_texts(values.texts, _AMBIGUOUS_DATE_PATTERN))[0].as_py()
        example = example or (raw, text)
        if not orders & best_orders:
            raise BadInput(
                f"{raw.location_of(text)}: {raw.name} has dates such as {text!r}, whose field "
                f"order differs from {example[0].name}",
                "Use the same field order for all dates, or format them as 2025-01-31.",
            )
        orders &= best_orders
    if example is None:
        return None, []
    raw, text = example
    if len(orders) > 1:
        options = " or ".join(f"--dates {order}" for order in DATE_ORDERS if order in orders)
        raise BadInput(
            f"{raw.location_of(text)}: {raw.name} is {text!r}, which is an ambiguous date",
            f"Specify the order with {options}.",
        )
    (order,) = orders
    message = f"Dates such as {text!r} are read {order}"
    return order, [Finding("inferred", message, "See dates= in definitions.py.")]


def _best_date_orders(column: ColumnContext, values: ValueCounts) -> set[str]:
    """Returns the date field orders that produce the fewest parse errors."""
    error_counts, spans = {}, {}
    for order in DATE_ORDERS:
        trial_column = replace(column, format=replace(column.format, dates=order))
        errors, has_few_errors = _find_parse_errors(trial_column, values)
        if has_few_errors:
            error_counts[order] = len(errors)
            spans[order] = np.ptp(_parse_micros(trial_column, values.values_excluding(errors)))
    # Nearly every 13/06/26 is also a valid date in 2013, but then the days become years.
    other_spans = [span for order, span in spans.items() if order != "year-first"]
    if other_spans and spans.get("year-first", 0) > _OUTLIER_FACTOR * min(other_spans):
        del error_counts["year-first"]
    return {order for order, count in error_counts.items() if count == min(error_counts.values())}


def _find_parse_errors(
    column: ColumnContext, values: ValueCounts
) -> tuple[dict[str, BadColumn], bool]:
    return values.find_invalid(lambda strings: cast_column(column, strings, "time"))


def _parse_micros(
    column: ColumnContext, strings: pa.Array
) -> np.ndarray[tuple[int], np.dtype[np.int64]]:
    return np.asarray(cast_column(column, strings, "time").cast(pa.int64()))


def infer_time_type(
    raw: RawColumn, column: ColumnContext, values: ValueCounts, *, is_required: bool
) -> InferredType:
    """Infers how to parse a column of date-like strings.

    Raises BadInput if parsing fails and ``is_required`` is true.
    """
    errors, has_few_errors = _find_parse_errors(column, values)
    if has_few_errors:
        inferred_type = InferredType("time")
        inferred_type.treat_as_null(raw, [*errors, *values.placeholders], "not a timestamp")
        outliers = _outlier_times(column, values, values.values_excluding(errors))
        inferred_type.treat_as_null(raw, outliers, "far from all other timestamps")
        return inferred_type
    text = next(iter(errors))
    problem = f"{raw.location_of(text)}: {raw.name} is {text!r}, which is not a valid timestamp"
    hint = "Format timestamps as 2025-01-31 or 2025-01-31T10:00:00+01:00."
    if column.format.dates in DATE_ORDERS and re.match(r"\s*\d\d?\D\d", text):
        hint = f"Check --dates {column.format.dates}, or format dates as 2025-01-31."
    if is_required:
        raise BadInput(problem, hint)
    if _DATE_NAME_PATTERN.search(raw.name) or _TIME_NAME_PATTERN.search(raw.name):
        return InferredType(
            None, f"{problem}. {hint}", unread_time=UnparsedTime(raw.name, problem, hint)
        )
    finding = Finding("converted-values", f"{problem}, so the column is read as text.")
    return InferredType("str", findings=[finding])


def _outlier_times(column: ColumnContext, values: ValueCounts, strings: pa.Array) -> list[str]:
    """Returns extreme timestamps whose year is probably a typo, such as 2062 for 2026."""
    if len(strings) < _MIN_DAYS or values.rows < _MIN_ROWS:
        return []
    times = _parse_micros(column, strings)
    order = np.argsort(times)
    max_gap = max(_OUTLIER_FACTOR * int(times[order[-2]] - times[order[1]]), 300 * DAY)
    outlier_indices = [
        end
        for end, neighbor in (order[:2], order[:-3:-1])
        if abs(times[end] - times[neighbor]) > max_gap
    ]
    outliers = [strings[int(end)].as_py() for end in outlier_indices]
    # 9999-12-31 and 2999-12-31 mean "until further notice".
    return [text for text in outliers if values.count_rows_with([text]) == 1 and "999" not in text]


def infer_numeric_time_type(
    name: str, column: ColumnContext, numbers: pa.Array, *, is_required: bool
) -> InferredType | None:
    """Detects YYYYMMDD dates, Unix timestamps and spreadsheet serial dates, or returns None.

    Amounts and ids can look the same, so the column's name or sort order must also suggest
    timestamps. An ambiguous column gets no type.
    """
    values = numbers.drop_null().cast(pa.float64(), safe=False).to_numpy(zero_copy_only=False)
    values = values[~np.isnan(values)]
    if not len(values) or (is_named_like_an_id(name) and not is_required and "date" not in name):
        return None
    is_date = is_required or _DATE_NAME_PATTERN.search(name) is not None
    is_time = is_date or _TIME_NAME_PATTERN.search(name) is not None
    low, high = _range_without_sentinels(values)
    if (
        _SERIAL_DATE_RANGE[0] <= low
        and high < _SERIAL_DATE_RANGE[1]
        and not (is_required and column.format.unit)
    ):
        is_recent = _RECENT_SERIAL_RANGE[0] <= low and high < _RECENT_SERIAL_RANGE[1]
        if column.format.dates == SERIAL_DATES and is_time:
            return InferredType("time", is_serial=True)
        if (
            column.format.dates in (None, SERIAL_DATES)
            and is_date
            and (is_required or high > 30_000)
        ):
            finding = Finding("inferred", f"Numbers in {name} are read as spreadsheet dates.")
            return InferredType("time", is_serial=True, findings=[finding])
        return _ambiguous_number_type(name, "spreadsheet serial dates") if is_recent else None
    if is_required and column.format.unit:
        return InferredType("time")
    is_compact_date = any(1900e4 * size <= low and high < 2100e4 * size for size in (1, 1e6))
    compact_mask = compact_time_mask(numbers)
    has_compact_times = not column.format.unit and compact_mask.true_count == len(values)
    is_compact_date = is_compact_date or has_compact_times
    min_seconds, max_seconds = _RECENT_EPOCH_RANGE
    is_recent = any(
        min_seconds * size <= low and high < max_seconds * size
        for size in TICKS_PER_SECOND.values()
    )
    if not (is_compact_date or is_recent or is_date):
        return None
    # Dates such as 950324 depend on the order of their parts, and are read as short dates.
    if high < 1e8 and not (
        is_compact_date or column.format.unit or column.format.dates == SERIAL_DATES
    ):
        return None
    try:
        times = _parse_micros(column, numbers.filter(pc.equal(numbers, numbers)))
    except BadColumn as error:
        if not (has_compact_times and isinstance(error, AmbiguousValue)):
            return None
        if is_time:
            raise
        return _ambiguous_number_type(name, "times")
    if is_time:
        return InferredType("time")
    has_many_days = len(sorted_distinct(times // DAY)) >= _MIN_DAYS
    # Other numbers of eight digits are not all valid dates, and amounts are not in ascending order.
    if has_many_days and (is_compact_date or np.all(np.diff(values) >= 0)):
        return InferredType(
            "time", findings=[Finding("inferred", f"Numbers in {name} are read as timestamps.")]
        )
    return _ambiguous_number_type(name, "times")


def _range_without_sentinels(numbers: Floats) -> tuple[float, float]:
    """Returns the minimum and maximum, ignoring open-ended dates such as 99991231."""
    for low, high, sentinels in _SENTINELS_BY_RANGE:
        regular_values = numbers[~np.isin(numbers, sentinels)]
        if len(regular_values) and low <= regular_values.min() and regular_values.max() < high:
            return regular_values.min(), regular_values.max()
    return numbers.min(), numbers.max()


def placeholder_mask(numbers: pa.Array) -> pa.Array:
    """Returns a mask of the sentinel numbers that databases use for a missing timestamp."""
    integers = np.asarray(numbers.cast(pa.int64(), safe=False).fill_null(1))
    is_placeholder = np.isin(integers, _PLACEHOLDERS)
    for first, last in _PLACEHOLDER_RANGES:
        is_placeholder |= (integers >= first) & (integers <= last)
    return pa.array(is_placeholder)


def invalid_time_numbers(numbers: pa.Array) -> pa.Array:
    """Returns the numbers that are invalid in the column's time format, like 0 or 20251340."""
    unique_numbers = numbers.drop_null().unique()
    median = pc.approximate_median(numbers).as_py()
    magnitudes = unique_numbers.cast(pa.float64(), safe=False)
    is_invalid = pc.or_(pc.less(magnitudes, median / 5), pc.greater(magnitudes, median * 5))
    if 1900e4 <= median < 2100e4:
        strings = unique_numbers.cast(pa.string())
        days = pc.strptime(strings, "%Y%m%d", "s", error_is_null=True)
        is_invalid = pc.not_equal(pc.strftime(days, "%Y%m%d"), strings).fill_null(True)
    if (compact_mask := compact_time_mask(unique_numbers)).true_count:
        is_invalid = pc.invert(compact_mask)
    return unique_numbers.filter(is_invalid)


def _ambiguous_number_type(name: str, kind: str) -> InferredType:
    return InferredType(None, f"the numbers in {name} may be {kind}")

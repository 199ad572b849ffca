"""Detects short dates such as Nov-25 and 950324, and times that cannot be read at all."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.findings import Finding
from tondo.features.reading.casts import cast_column
from tondo.features.reading.column import ColumnContext
from tondo.features.reading.format import DATE_ORDERS, MONTH_DATES
from tondo.features.values.distinct import sorted_distinct
from tondo.training.drafting.profile.key_names import is_id_name
from tondo.training.drafting.read.inferred_types import (
    MIN_PARSED_FRACTION,
    InferredType,
    ValueCounts,
)
from tondo.training.drafting.read.raw_columns import RawColumn, count_values
from tondo.training.drafting.read.text_patterns import match_texts
from tondo.training.drafting.tables import UnparsedTime

_DATE_NAME_PATTERN = re.compile(
    r"(?<!to_)(?<!up)(?<!candi)date|datum|fecha|_(at|on|dt)$|^(dt|day|month|period|when)$"
    r"|(?<!per)_(month|period)$|^(yearmonth|yyyymm|ym)$"
)
_BIRTH_NAME_PATTERN = re.compile(r"birth|(^|_)(dob|born)(_|$)")
_DAY, _MONTH = r"(0[1-9]|[12]\d|3[01])", r"(0[1-9]|1[0-2])"
_YEAR = r"(19|20)?\d\d"
_COMPACT_DATE_PATTERN = (
    rf"^({_YEAR}{_MONTH}{_DAY}|{_DAY}{_MONTH}{_YEAR}|{_MONTH}{_DAY}{_YEAR}|(19|20)\d\d{_MONTH})$"
)
_MONTH_YEAR_PATTERN = (
    r"(?i)^(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)"
    rf"(uary|ruary|ch|il|e|y|ust|t|tember|ober|ember)?[-/. ']+{_YEAR}$"
)
_EXPLICIT_DATE_NAME = re.compile(
    r"(^|_)(?<!to_)(date|datetime|timestamp|datum|fecha)$|_(at|dt|ts)$"
)
_DURATION_NAME = re.compile(r"(^|_)(age|since|until|before|after|days|months|years|per)_")
_EMBEDDED_DATE_PATTERN = (
    r"^\PL{0,3}(19|20)\d\d ?[-/.年년] ?\d\d? ?[-/.月월] ?\d\d?(\D.{0,20})?$"
    r"|^\PL{0,3}\d\d?[-/ ]\pL{3,9}[-/ ](19|20)\d\d.{0,20}$|^/Date\(-?\d+"
)
_YEAR_PART = r"([qhpwm]|wk|cw|kw) ?\d\d?|\d[qh]|spring|summer|fall|autumn|winter"
_PERIOD_PATTERN = (
    rf"(?i)^({_YEAR_PART})[-/ ']*(fy ?{_YEAR}|(19|20)\d\d)$|^(q[1-4]|[1-4]q)[-/ ']+\d\d$"
    rf"|^(19|20)\d\d([-/ ]*({_YEAR_PART})|[-/]{_YEAR})$|^fy ?'?{_YEAR}([-/]\d\d)?([-/ "
    f"]*({_YEAR_PART}))?$"
)
"""Fiscal years, seasons and terms, such as FY26, Q3 FY26, 2025/26 and Fall 2025."""
_MIN_TIMESTAMPS = 10
_SAMPLE_SIZE = 1_000
_MIN_MONTHS = 3


def looks_like_short_dates(name: str, values: pa.Array, *, is_required: bool = False) -> bool:
    """Checks whether values look like Nov-25, or like 950324 in a column named like a date."""
    is_string = pa.types.is_string(values.type) or pa.types.is_large_string(values.type)
    has_date_name = is_required or _DATE_NAME_PATTERN.search(name) is not None
    is_number = pa.types.is_integer(values.type) or pa.types.is_floating(values.type)
    if not (is_string or (has_date_name and is_number)):
        return False
    strings = values.drop_null()[:_SAMPLE_SIZE].cast(pa.string())
    # Numbers lose their leading zeros. Five digits alone are more likely a spreadsheet's days.
    if (pc.max(pc.utf8_length(strings)).as_py() or 0) > 5:
        strings = pc.replace_substring_regex(strings, r"^(\d{5}|\d{7})$", r"0\1")
        strings = pc.if_else(pc.utf8_is_decimal(strings), pc.utf8_lpad(strings, 6, "0"), strings)
    patterns = (
        (_MONTH_YEAR_PATTERN, _COMPACT_DATE_PATTERN) if has_date_name else (_MONTH_YEAR_PATTERN,)
    )
    match_count = max(pc.match_substring_regex(strings, pattern).true_count for pattern in patterns)
    return bool(match_count >= MIN_PARSED_FRACTION * len(strings) > 0)


def detect_unparsed_time(raw: RawColumn) -> UnparsedTime | None:
    """Returns an ``UnparsedTime`` if a text column's name or values suggest a time."""
    if _BIRTH_NAME_PATTERN.search(raw.name) or is_id_name(raw.name) or not raw.parts:
        return None
    strings = raw.count_strings()[0][:_SAMPLE_SIZE]
    if pc.all(pc.match_substring_regex(strings, r"^\d{4}(\.\d+)?$|^\d\d?:\d\d")).as_py():
        return None  # years and times of day are combined with other columns later
    has_date_name = _EXPLICIT_DATE_NAME.search(raw.name) and not _DURATION_NAME.search(raw.name)
    matches = strings.filter(
        match_texts(strings, r"\d" if has_date_name else _EMBEDDED_DATE_PATTERN)
    )

    periods = strings.filter(pc.match_substring_regex(strings, _PERIOD_PATTERN))
    if are_periods := len(periods) >= max(2, MIN_PARSED_FRACTION * len(strings)):
        matches = periods
    elif len(matches) < max(_MIN_TIMESTAMPS, MIN_PARSED_FRACTION * len(strings)):
        return None
    return UnparsedTime(
        raw.name,
        f"{raw.files[0].name}: {raw.name} has values such as {matches[0].as_py()!r}, which cannot "
        "be read as timestamps",
        "If it is a timestamp, format it as 2025-01-31 or 2025-01-31 14:30.",
        may_be_category=are_periods,
    )


def short_date_strings(raw_column: RawColumn, *, is_required: bool) -> pa.Array | None:
    """Returns a column's values as strings if they look like Nov-25 or 950324."""
    parts = [*([raw_column.concat_strings()] if raw_column.parts else []), *raw_column.typed]
    if not parts or (
        _BIRTH_NAME_PATTERN.search(raw_column.name) and not is_required
    ):  # their century is unclear
        return None
    if not all(
        looks_like_short_dates(raw_column.name, part, is_required=is_required) for part in parts
    ):
        return None
    return pa.concat_arrays([part.cast(pa.string()) for part in parts])


def infer_short_date_format(
    raw: RawColumn, column: ColumnContext, strings: pa.Array, *, is_fixed: bool
) -> tuple[str, InferredType] | UnparsedTime:
    """Infers the format of short dates. Returns an ``UnparsedTime`` if no single format fits.

    ``is_fixed`` means that other columns depend on the current ``dates`` option.
    """
    values, date_format = ValueCounts.of(*count_values(strings)), column.format.dates
    invalid_values, times_by_format = {}, {}
    for dates in (*DATE_ORDERS, MONTH_DATES):
        trial_column = replace(column, format=replace(column.format, dates=dates))
        errors, has_few_errors = values.find_invalid(
            lambda t, c=trial_column: cast_column(c, t, "time")  # type: ignore[misc]
        )
        if has_few_errors and not (errors and raw.typed):
            invalid_values[dates] = [*errors]
            times_by_format[dates] = cast_column(
                trial_column, values.values_excluding(errors), "time"
            )
    min_errors = min(map(len, invalid_values.values()), default=0)
    candidate_formats = [
        dates for dates, errors in invalid_values.items() if len(errors) == min_errors
    ]
    example = values.texts[0].as_py()
    prefix = f"{raw.files[0].name}: {raw.name} has values such as {example!r}, which"
    format_hint = "If it is a timestamp, format it as 2025-01-31."
    if date_format not in candidate_formats:
        if not candidate_formats:
            return UnparsedTime(raw.name, f"{prefix} cannot be read as timestamps", format_hint)
        if is_fixed:
            return UnparsedTime(
                raw.name, f"{prefix} differ in format from the other dates", format_hint
            )
        if candidate_formats[1:]:
            problem = f"{prefix} match more than one date format"
            return UnparsedTime(raw.name, problem, _dates_hint(candidate_formats))
        date_format = candidate_formats[0]
        if date_format == MONTH_DATES and _may_be_month_and_day(
            values.texts, times_by_format[date_format]
        ):
            remedy = f"For month-year values, add --dates {MONTH_DATES}. Dates must include a year."
            return UnparsedTime(raw.name, f"{prefix} could be month-year or month-day", remedy)
    interpretation = "as months" if date_format == MONTH_DATES else date_format
    message = f"Values of {raw.name} such as {example!r} are read {interpretation}"
    finding = Finding("inferred", message, "See dates= in definitions.py.")
    inferred_type = InferredType("time", findings=[finding])
    if raw.parts:
        inferred_type.treat_as_null(
            raw, [*invalid_values[date_format], *values.placeholders], "not a timestamp"
        )
    return date_format, inferred_type


def _dates_hint(formats: Sequence[str]) -> str:
    return f"If it is a timestamp, add {' or '.join(f'--dates {name}' for name in formats)}."


def _may_be_month_and_day(strings: pa.Array, times: pa.Array) -> bool:
    """Checks whether values like Nov-25 could mean November 25 instead of November 2025."""
    if not pc.all(pc.match_substring_regex(strings, rf"\D{_DAY}$")).as_py():
        return False
    months = sorted_distinct(
        np.asarray(times.cast(pa.int64())).astype("datetime64[us]").astype("M8[M]")
    )
    span = int(np.ptp(months.astype(np.int64))) + 1
    return len(months) < max(_MIN_MONTHS, MIN_PARSED_FRACTION * span)

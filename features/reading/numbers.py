"""Parses numbers and booleans in common spreadsheet and database formats.

Ambiguous numbers are rejected: 1,280 may mean 1280 or 1.28 unless the decimal separator is known.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.reading.column import AMBIGUOUS_MARKER, ColumnContext

NULL_MARKERS = pa.array(["", "NA", "N/A", "n/a", "null", "NULL", "None", "\\N", "#N/A"])
"""Strings that are read as null in numeric, boolean and timestamp columns only."""
PLACEHOLDERS = frozenset(
    {"-", "--", "---", "\u2013", "\u2014", "?", "??", ".", "..", "...", "n/a", "n.a.", "n/d"}
    | {"#n/a", "#div/0!", "#value!", "#ref!", "#name?", "#num!", "#null!", "#error!", "\\n"}
    | {"#nv", "#wert!", "null", "(null)", "<null>", "<na>", "(blank)", "nan", "nat"}
)
"""Lowercase placeholders that people and spreadsheets use for missing values."""
CURRENCIES = (
    r"(?:US|AU?|CA?|NZ|HK|R|S)?\$|[€£¥₹₩₽₺₪฿]|zł|Kč|kr\.?|Rs\.?"
    r"|USD|EUR|GBP|JPY|CHF|CAD|AUD|CNY|INR|SEK|NOK|DKK|PLN|BRL|MXN"
)
UNIT_NAMES = r"[mk]?g|lbs?|oz|[mck]?m|mi|ft|m[²³]|km/h|mph|m?[lL]|ms|sec|min|h|kWh?|[kKMGT]B|°[CF]?"
_CREDIT_OR_DEBIT = r"(?i:cr|dr)\b"
"""Credit and debit markers. Which one is negative depends on the account type."""
NUMBER_WITH_UNIT = re.compile(
    rf"\s*+[-+(\u2212]?\s*+(?P<before>{CURRENCIES})?\s*+[-\u2212]?"
    r"(?P<number>\d(?:[\d.,'\s]*\d)?)(?:-(?!\w))?"
    rf"\s*+(?P<after>{CURRENCIES}|%|{UNIT_NAMES}"
    rf"|(?<=\s)(?!{_CREDIT_OR_DEBIT})[^\W\d_]{{1,30}})?\)?\s*+"
)
"""A number, which may have a currency before it or a unit after it."""
_AMOUNT_PATTERN = r"\d[\d.,' ]*[.,]\d+"
_NEGATIVE_AMOUNT_PATTERN = rf"^(?:\(({_AMOUNT_PATTERN})\)|({_AMOUNT_PATTERN})-)$"
"""Negative amounts in accounts. Without a separator, (1) may be a footnote and 65- a range."""
_PROBE_ROWS = 100
_MIN_THOUSANDS_MATCHES = 10
_NAN_STRINGS = pa.array(["NaN", "nan", "NAN"])
_NON_FINITE_PATTERN = r"[+-]?(?:inf|infinity|nan)"
_GROUP_SEPARATOR = "[ '\u2019\u00a0\u202f]"
"""Thousands separators that cannot be a decimal separator."""
_FIRST_GROUP = r"[1-9]\d{0,2}"
"""The digits before a thousands separator. 0,125 is a fraction, whatever the separator is."""
_SEPARATOR_PATTERNS = {".": (r"\.", ","), ",": (",", r"\.")}
"""Maps each decimal separator to regexes for itself and its thousands separator."""
_PLAIN_NUMBER_PATTERN = r"(?:\d+(?:\.\d*)?|\.\d+)(?:e[+-]?\d+)?"
_FLOAT_PATTERNS = {
    sign: rf"(?:\d+(?:{point}\d*)?|{point}\d+)(?:e[+-]?\d+)?"
    rf"|{_FIRST_GROUP}(?:(?:{group}|{_GROUP_SEPARATOR})\d{{3}})+(?:{point}\d*)?"
    for sign, (point, group) in _SEPARATOR_PATTERNS.items()
} | {
    "": rf"{_PLAIN_NUMBER_PATTERN}|{_FIRST_GROUP}(?:{_GROUP_SEPARATOR}\d{{3}})+(?:\.\d*)?"
    rf"|{_FIRST_GROUP}(?:,\d{{3}})+\.\d*"
    rf"|{_FIRST_GROUP}(?:,\d{{3}}){{2,}}",
}
_INT_PATTERNS = {
    sign: rf"\d+(?:{point}0*)?"
    rf"|{_FIRST_GROUP}(?:(?:{group}|{_GROUP_SEPARATOR})\d{{3}})+(?:{point}0*)?"
    for sign, (point, group) in _SEPARATOR_PATTERNS.items()
} | {
    "": rf"\d+(?:\.(?:0{{0,2}}|0{{4,}}))?|{_FIRST_GROUP}(?:{_GROUP_SEPARATOR}\d{{3}})+"
    rf"|{_FIRST_GROUP}(?:,\d{{3}}){{2,}}",
}
_AMBIGUOUS_NUMBER_PATTERN = r"^[+-]?[1-9]\d{0,2}[.,]\d{3}$"
_TRUE_STRINGS = pa.array(["true", "t", "yes", "y", "on", "1", "1.0"])
_BOOL_STRINGS = pa.array([*_TRUE_STRINGS.to_pylist(), "false", "f", "no", "n", "off", "0", "0.0"])
_UNAMBIGUOUS_PATTERNS = {
    sign: re.compile(
        rf"[+-]?(?:\d*{point}(?:\d{{1,2}}|\d{{4,}})|0{point}\d+|\d{{4,}}{point}\d+"
        rf"|{_FIRST_GROUP}(?:{group}\d{{3}})+{point}\d*|{_FIRST_GROUP}(?:{group}\d{{3}}){{2,}})"
    )
    for sign, (point, group) in _SEPARATOR_PATTERNS.items()
}
_GROUPED_INTEGER_PATTERNS = {
    sign: re.compile(rf"[+-]?{_FIRST_GROUP}(?:{group}\d{{3}})*{group}(?!000)\d{{3}}")
    for sign, (_, group) in _SEPARATOR_PATTERNS.items()
}
"""Whole numbers whose separators can only be thousands separators."""


def strict_cast(strings: pa.Array, arrow_type: pa.DataType) -> pa.Array | None:
    """Casts strings with Arrow's parser. Returns None if any value is invalid.

    Arrow creates an error message for every value that does not fit, which is slow, so the first
    rows are tried separately.
    """
    try:
        pc.cast(strings[:_PROBE_ROWS], arrow_type)
        return pc.cast(strings, arrow_type)
    except pa.ArrowInvalid:
        return None


def infer_decimal_separator(numbers: Iterable[str], integers: Iterable[str] = ()) -> str | None:
    """Infers the decimal separator. Returns None if the evidence is missing or conflicting.

    ``integers`` contains the values from integer columns.
    """
    numbers, integers = _with_separators(numbers), _with_separators(integers)
    separators = _implied_separators(numbers, integers) or _implied_separators(
        _strip_units(numbers), _strip_units(integers)
    )
    return separators.pop() if len(separators) == 1 else None


def _with_separators(texts: Iterable[str]) -> list[str]:
    """Returns the distinct values that have a point or a comma, without their signs."""
    return [_strip_sign(text) for text in set(texts) if "." in text or "," in text]


def _strip_sign(text: str) -> str:
    """Strips accounting notation for negative amounts, such as parentheses."""
    text = text.strip().removeprefix("\u2212")
    return (
        text.strip("()-")
        if text.endswith((")", "-")) and re.match(_NEGATIVE_AMOUNT_PATTERN, text)
        else text
    )


def _implied_separators(numbers: Iterable[str], integers: Iterable[str]) -> set[str]:
    separators = {
        mark
        for n in numbers
        for mark, pattern in _UNAMBIGUOUS_PATTERNS.items()
        if pattern.fullmatch(n)
    }
    return separators | {
        mark
        for n in integers
        for mark, pattern in _GROUPED_INTEGER_PATTERNS.items()
        if pattern.fullmatch(n)
    }


def _strip_units(strings: Iterable[str]) -> list[str]:
    """Returns the numeric part of each value that has a unit."""
    matches = (NUMBER_WITH_UNIT.fullmatch(text) for text in strings)
    return [match["number"] for match in matches if match and (match["before"] or match["after"])]


def extract_unit(text: str) -> str:
    """Returns a number's currency or unit symbol, or "" if it has none."""
    match = NUMBER_WITH_UNIT.fullmatch(text)
    return (match and (match["before"] or match["after"])) or ""


def parse_floats(column: ColumnContext, strings: pa.Array) -> pa.Array:
    """Parses floats. Raises BadColumn for the first value that is invalid or ambiguous."""
    numbers = None if column.decimal == "," else strict_cast(strings, pa.float64())
    if numbers is None:
        numbers = _parse_numbers(column, strings, "float", pa.float64())
    elif column.decimal == AMBIGUOUS_MARKER:
        _check_values(
            column, strings, pc.invert(_match_mask(strings, _AMBIGUOUS_NUMBER_PATTERN)), "float"
        )
    if column.decimal != "," and not column.format.decimal:
        column.remarks.add(
            f"column {column.name!r} may use a period as its thousands separator (if so, pass "
            "--decimal ,): numbers like 1.250 were read as decimals",
            _count_possible_thousands(strings),
        )
    is_infinite = pc.fill_null(pc.is_inf(numbers), False)
    if pc.any(is_infinite).as_py():  # such as the id 4758E59000
        bad_row = pc.index(pc.and_(is_infinite, _match_mask(strings, r"\d")), True).as_py()
        if bad_row >= 0:
            hint = "Declare the column as str if these are ids."
            raise column.value_error(
                bad_row, strings[bad_row].as_py(), "is too large for a float", hint
            )
    return numbers


def _count_possible_thousands(strings: pa.Array) -> int:
    """Counts numbers such as 1.250, whose period may be a thousands separator.

    Returns 0 if there are too few such numbers, or if any value clearly uses a decimal point.
    """
    for sample in (strings[:_PROBE_ROWS], strings):  # the first rows usually rule it out
        dotted_numbers = pc.utf8_trim_whitespace(sample.filter(pc.match_substring(sample, ".")))
        if _match_mask(dotted_numbers, _AMBIGUOUS_NUMBER_PATTERN).false_count:
            return 0
    return len(dotted_numbers) if len(dotted_numbers) >= _MIN_THOUSANDS_MATCHES else 0


def parse_ints(column: ColumnContext, strings: pa.Array) -> pa.Array:
    """Parses integers, including integral values such as 2.0."""
    if (numbers := strict_cast(strings, pa.int64())) is not None:
        # Arrow also reads hexadecimal numbers, and lets those from 2^63 on wrap around.
        has_overflowed = pc.and_(pc.less(numbers, 0), pc.starts_with(strings, "0"))
        _check_values(column, strings, pc.invert(pc.fill_null(has_overflowed, False)), "int")
        return numbers
    return _parse_numbers(column, replace_with_null(strings, _NAN_STRINGS), "int", pa.int64())


def parse_bools(column: ColumnContext, strings: pa.Array) -> pa.Array:
    """Parses booleans, such as true, t, yes and 1."""
    if (values := strict_cast(strings, pa.bool_())) is not None:
        return values
    words = pc.utf8_lower(clean_strings(strings))
    _check_values(column, strings, pc.or_(pc.is_in(words, _BOOL_STRINGS), words.is_null()), "bool")
    return pc.if_else(words.is_null(), pa.scalar(None, pa.bool_()), pc.is_in(words, _TRUE_STRINGS))


def clean_strings(strings: pa.Array) -> pa.Array:
    """Trims whitespace and replaces missing-value markers with null."""
    return replace_with_null(pc.utf8_trim_whitespace(strings), NULL_MARKERS)


def replace_with_null(strings: pa.Array, null_markers: pa.Array) -> pa.Array:
    """Replaces every string that appears in ``null_markers`` with null."""
    return pc.if_else(pc.is_in(strings, null_markers), pa.scalar(None, pa.string()), strings)


def _parse_numbers(
    column: ColumnContext, strings: pa.Array, dtype: str, arrow_type: pa.DataType
) -> pa.Array:
    separator = "" if column.decimal in (None, AMBIGUOUS_MARKER) else column.decimal
    pattern = (_FLOAT_PATTERNS if dtype == "float" else _INT_PATTERNS)[separator]
    numbers = pc.replace_substring(clean_strings(strings), "\u2212", "-")
    numbers = pc.replace_substring_regex(numbers, _NEGATIVE_AMOUNT_PATTERN, r"-\1\2")
    is_valid = _match_mask(numbers, rf"^(?i:{_NON_FINITE_PATTERN}|[+-]?(?:{pattern}))$")
    if column.decimal == AMBIGUOUS_MARKER:
        is_valid = pc.and_(is_valid, pc.invert(_match_mask(numbers, _AMBIGUOUS_NUMBER_PATTERN)))
    _check_values(column, strings, pc.or_(is_valid, numbers.is_null()), dtype)
    grouping_pattern = f"{_GROUP_SEPARATOR}|\\." if separator == "," else f"{_GROUP_SEPARATOR}|,"
    numbers = pc.replace_substring_regex(numbers, grouping_pattern, "")
    if separator == ",":
        numbers = pc.replace_substring(numbers, ",", ".")
    if dtype == "int":
        numbers = pc.replace_substring_regex(numbers, r"^\+|\.0*$", "")
    try:
        return pc.cast(numbers, arrow_type)
    except pa.ArrowInvalid:
        bad_row = column.find_first_invalid(numbers, lambda subset: pc.cast(subset, arrow_type))
    raise column.value_error(
        bad_row, strings[bad_row].as_py(), f"is not {dtype}", HINTS_BY_DTYPE[dtype]
    )


def _match_mask(strings: pa.Array, pattern: str) -> pa.Array:
    return pc.fill_null(pc.match_substring_regex(strings, pattern), False)


def _check_values(column: ColumnContext, strings: pa.Array, is_valid: pa.Array, dtype: str) -> None:
    """Raises BadColumn for the first invalid value, suggesting a format option if possible."""
    bad_row = pc.index(is_valid, False).as_py()
    if bad_row < 0:
        return
    text = strings[bad_row].as_py()
    patterns = {"float": _FLOAT_PATTERNS, "int": _INT_PATTERNS}.get(dtype, {})
    number = _strip_sign(text).lstrip("+-")
    candidates = [
        mark for mark in (".", ",") if mark in patterns and re.fullmatch(patterns[mark], number)
    ]
    if len(candidates) == 2 and column.decimal not in candidates:
        hint = "Specify the decimal separator with --decimal , or --decimal ."
        raise column.ambiguity_error(bad_row, f"{text!r} is an ambiguous number", hint)
    if candidates:
        reason = (
            f", as the decimal separator is {column.decimal!r}"
            if column.decimal in _GROUPED_INTEGER_PATTERNS
            else ""
        )
        raise column.value_error(
            bad_row, text, f"is not {dtype}{reason}", f"Use --decimal {candidates[0]}"
        )
    if patterns and re.search(rf"\d\s*(?:{_CREDIT_OR_DEBIT}\.?|-)\s*$|^\s*\(\d+\)\s*$", text):
        hint = "Use a leading minus sign for negative numbers and no sign for positive numbers."
        raise column.value_error(
            bad_row, text, f"is not {dtype}, because its sign is ambiguous", hint
        )
    if patterns and (unit := extract_unit(text)):
        option = json.dumps({column.name: unit}, ensure_ascii=False)
        hint = f"Remove {unit}, or add units={option} to the source if all values use this unit."
        raise column.value_error(bad_row, text, f"is not {dtype}", hint)
    raise column.value_error(bad_row, text, f"is not {dtype}", HINTS_BY_DTYPE[dtype])


HINTS_BY_DTYPE = {
    "bool": "Use true or false, or leave the field empty for null.",
    "float": "Use a number such as 1.5 or NaN, or leave the field empty for null.",
    "int": "Write a whole number below 2^63, or declare larger ids as str. An empty field is null.",
    "str": "Put the value in quotes.",
    "time": "Use ISO 8601 with a time zone, such as 2013-01-01T10:00:00Z.",
}
"""Maps each logical type to the hint shown when parsing fails."""

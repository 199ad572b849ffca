"""Detects numeric columns, tolerating units, placeholders and a few invalid values."""

from __future__ import annotations

import re
import unicodedata
from collections import Counter
from collections.abc import Container
from contextlib import suppress
from dataclasses import replace

import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.damaged_cells import ROUNDED_PATTERN
from tondo.app.starter.service.draft.findings import (
    MIN_PARSED_FRACTION,
    RARE_FRACTION,
    InferredType,
    ValueCounts,
)
from tondo.app.starter.service.draft.key_names import is_id_name, may_be_count_name, may_be_id_name
from tondo.app.starter.service.draft.raw_columns import RawColumn
from tondo.features.reading.casts import cast_column
from tondo.features.reading.cells import strip_unit
from tondo.features.reading.column import AMBIGUOUS_MARKER, AmbiguousValue, BadColumn, ColumnContext
from tondo.features.reading.names import is_named_like_an_id
from tondo.features.reading.numbers import extract_unit
from tondo.features.reading.type_inference import CODE_PATTERN

_NUMBER_PATTERN = (
    r"(?i)^\s*[-+(\x{2212}]?"
    r"(?:[.,]?\d[\d.,'\x{2019}\s\x{a0}\x{202f}]*(?:e[-+]?\d+)?|inf|infinity)\)?\s*$"
    r"|^\s*\d[\d.,' ]*[.,]\d+-\s*$"
)
_TRAILING_SIGN = r"\s*(?i:-|cr|dr)"
_QUANTITY_PATTERN = (
    r"^\s*(?:[A-Z]{0,2}\p{Sc}|[A-Z]{3} |(?i:about|approx|ca|rs|kr)\.?|[-+<>=~≈≤≥(\s])*"
    r"\d[\d.,' ]*(?:[^\d\s@]{0,12}(?: \pL{1,3})?| \pL+[23])\s*$"  # $5, 5 lb, <5, 5 m2
    r"|^\D{0,12}\d[\d,]*[.,]\d+\D{0,20}$"  # any words around a fraction
    r"|^(?:\d{1,3} ?(?:[dhms'\"]|hrs?|min|ft|in|lbs?|oz) ?){2,3}$"  # 1h 20m
    r"|^\p{Sc}?\d{1,3}k? ?(?:-|to|/) ?\p{Sc}?\d{1,3}\D{0,8}$"  # 10-20, 120/80
)
"""Matches a number with a unit or qualifier, but not a code (C17), date or address."""
_CODE_NAME_PATTERN = re.compile(r"(^|_)(?<!of_)(?<!per_)(code|version|icd_?\d*)$")
_READ_AS_TEXT_PHRASE = "is read as text"
_SAMPLE_SIZE = 1_000
_MAX_CATEGORY_VALUES = 20
"""A column with at most this many values may be categorical, such as 1, 2 and 3+."""
_MIN_BINARY_ROWS = 20
_MAX_CODES = 100


def infer_numeric_type(
    raw_column: RawColumn, column: ColumnContext, values: ValueCounts
) -> InferredType | None:
    """Infers how to parse a numeric column. Returns None if the column is not numeric.

    Falls back to ``str``, with a note, if too many values are invalid. Raises BadInput if the
    decimal separator is ambiguous.
    """
    unit = _dominant_unit(values)
    unitless_values = replace(values, texts=strip_unit(values.texts, unit)) if unit else values
    if unitless_values.share(_NUMBER_PATTERN) < MIN_PARSED_FRACTION:
        return _detect_ambiguous_sign(raw_column, values) or _detect_mixed_units(raw_column, values)
    # A few values like 007 or +44 are mistakes at worst, but more of them are ids.
    code_fraction = unitless_values.share(CODE_PATTERN)
    if unitless_values.share(r"^(0{8}|00010101|(19|20|99)\d\d[01]\d[0-3]\d)$") == 1:
        code_fraction = 0  # dates, some of them unknown
    if code_fraction * unitless_values.rows > (0 if is_named_like_an_id(raw_column.name) else 1):
        return None
    if is_named_like_an_id(raw_column.name) and unitless_values.share(ROUNDED_PATTERN):
        return InferredType("str")
    if raw_column.is_code and values.share(r"^\s*-?\d+(?:\.0)?\s*$") < 1:
        return InferredType("str")
    is_code = _CODE_NAME_PATTERN.search(raw_column.name) or _has_dotted_ids(
        raw_column.name, unitless_values
    )
    if is_code and unitless_values.share(r"^\d+\.\d*[1-9]\d*$") > RARE_FRACTION:
        return InferredType("str")  # as numbers, the versions 3.1 and 3.10 would be one
    column = replace(
        column, format=replace(column.format, units={raw_column.name: unit} if unit else None)
    )
    errors, has_few_errors = values.find_invalid(
        lambda strings: cast_column(column, strings, "float")
    )
    for text, error in errors.items():
        is_ambiguous = (
            column.decimal == AMBIGUOUS_MARKER and "--decimal" in error.hint and not has_few_errors
        )
        if isinstance(error, AmbiguousValue) or is_ambiguous:
            raise BadInput(
                f"{raw_column.location_of(text)}: {raw_column.name} is {text!r}, and the decimal "
                "separator is ambiguous",
                "Specify it with --decimal , or --decimal .",
            )
    if not has_few_errors or _are_ids_or_categories(raw_column, values, list(errors)):
        return _fall_back_to_string(raw_column, next(iter(errors)), "is not a number")
    inferred_type = InferredType("float", unit=unit)
    if text := _first_match(values, r"[.,]\d+-", errors):
        inferred_type.notes.append(
            f"{raw_column.location_of(text)}: {text!r} has a trailing minus sign. Such values in "
            f"column {raw_column.name} are read as negative numbers."
        )
    for text in list(errors):
        if (digits := _to_ascii_digits(text)) and _can_parse(column, pa.array([digits]), "float"):
            inferred_type.read_as[text] = digits
            del errors[text]
    if is_named_like_an_id(raw_column.name):  # R writes the id 100000 as 1e+05
        scientific_ids = values.texts.filter(pc.match_substring_regex(values.texts, r"^\de\+0\d$"))
        inferred_type.read_as |= {
            text: str(int(float(text))) for text in scientific_ids.to_pylist()
        }
    inferred_type.treat_as_null(raw_column, [*errors, *values.placeholders], "not a number")
    if not unit and (is_named_like_an_id(raw_column.name) or _is_key_name(raw_column.name)):
        inferred_type.treat_as_null(
            raw_column,
            _find_stray_non_integers(values, column, inferred_type),
            "not a whole number like the other ids",
        )
    outliers = (
        []
        if unit
        else _binary_outliers(values, column, values.values_excluding(inferred_type.read_as))
    )
    inferred_type.treat_as_null(raw_column, outliers, "invalid in a 0/1 column")
    strings = values.values_excluding(inferred_type.read_as)
    corrected_values = pa.array(list(filter(None, inferred_type.read_as.values())), pa.string())
    if _can_parse(column, pa.concat_arrays([strings, corrected_values]), "int"):
        inferred_type.dtype = "int"
    if unit == "%":
        # Without the sign, 12 may mean 12% or 1,200%.
        non_percentages = strings.filter(pc.match_substring_regex(strings, r"^[^%]*[1-9][^%]*$"))
        inferred_type.treat_as_null(raw_column, non_percentages.to_pylist(), "not a percentage")
        inferred_type.notes.append(
            f"{raw_column.name} contains percentages: 12% is read as 0.12. "
            "Use fractions in requests too."
        )
    inferred_type.notes += _merged_code_notes(raw_column, strings)
    return inferred_type


def _has_dotted_ids(name: str, values: ValueCounts) -> bool:
    """Checks for dotted ids such as 12.3. Ignores 12.345, which may mean 12,345."""
    has_id_name = is_id_name(name) and is_named_like_an_id(name)
    return has_id_name and values.share(r"^\d+\.(?:\d\d?|\d{4,})$") > 1 - MIN_PARSED_FRACTION


def _merged_code_notes(raw_column: RawColumn, strings: pa.Array) -> list[str]:
    """Warns if two strings parse to the same number, like the versions 3.1 and 3.10."""
    if len(strings) > _MAX_CODES and len(raw_column.files) > 1:
        return []  # each file may round in its own way
    spellings: dict[str, str] = {}
    decimal_strings = strings.filter(pc.match_substring_regex(strings, r"^\d+\.\d+$"))[
        : 10 * _SAMPLE_SIZE
    ]
    for text in sorted(decimal_strings.to_pylist()):
        if (other_spelling := spellings.setdefault(text.rstrip("0"), text)) != text:
            note = (
                f"Check: {raw_column.name} has {other_spelling!r} and {text!r} "
                f"({raw_column.location_of(text)}), which are "
                "read as the same number. If they are different versions or codes, format all "
                f"values like v{text.replace('.', '_')}, and run init again."
            )
            return [note]
    return []


def unparsed_number_note(
    raw_column: RawColumn, values: ValueCounts, inferred_type: InferredType
) -> str:
    """Returns a warning for quantities that are read as text, unless already reported."""
    if inferred_type.dtype != "str" or any(
        _READ_AS_TEXT_PHRASE in note for note in inferred_type.notes
    ):
        return ""
    if (
        is_named_like_an_id(raw_column.name)
        or values.share(_QUANTITY_PATTERN) < MIN_PARSED_FRACTION
    ):
        return ""
    if values.share(r"^\s*(?:0\d|\+\d{6})") > RARE_FRACTION:  # postal codes and phone numbers
        return ""
    forms = pc.replace_substring_regex(values.texts, r"-?\d[\d.,]*", "0")
    if len(values.texts) <= _MAX_CATEGORY_VALUES and not values.share(r"\p{Sc}|\d ?\pL"):
        return ""  # categories such as 18-25 or 3+
    strings = [values.texts[forms.index(form).as_py()].as_py() for form in forms.unique()[:2]]
    examples = " and ".join(f"{text!r} ({raw_column.location_of(text)})" for text in strings)
    return (
        f"Check: {raw_column.name} {_READ_AS_TEXT_PHRASE}, although it has numbers such as "
        f"{examples}. If it is a "
        "quantity, store plain numbers in one unit, and run init again."
    )


def _is_key_name(name: str) -> bool:
    return may_be_id_name(name) and not may_be_count_name(name)


def _find_stray_non_integers(
    values: ValueCounts, column: ColumnContext, inferred_type: InferredType
) -> list[str]:
    """Returns the non-integer values of a column that is almost entirely integers."""
    strings = values.values_excluding(inferred_type.read_as)
    floats = cast_column(column, strings, "float")
    non_integers: list[str] = strings.filter(pc.not_equal(pc.floor(floats), floats)).to_pylist()
    are_rare = (
        len(non_integers) <= _MAX_CATEGORY_VALUES
        and values.count_rows_with(non_integers) <= RARE_FRACTION * values.rows
    )
    return non_integers if are_rare else []


def _dominant_unit(values: ValueCounts) -> str:
    """Returns the column's dominant unit, or "" if there is none."""
    unit_counts = _count_units(values)
    unit, row_count = unit_counts.most_common(1)[0]
    return unit if row_count >= MIN_PARSED_FRACTION * unit_counts.total() else ""


def _count_units(values: ValueCounts) -> Counter[str]:
    units = Counter[str]()
    strings, counts = (
        values.texts[:_SAMPLE_SIZE].to_pylist(),
        values.counts[:_SAMPLE_SIZE].to_pylist(),
    )
    for text, count in zip(strings, counts, strict=True):
        if text.strip() != "0":  # zero is often written without its unit
            units[extract_unit(text)] += count
    return units or Counter({"": 1})


def _detect_ambiguous_sign(raw_column: RawColumn, values: ValueCounts) -> InferredType | None:
    """Detects amounts with an ambiguous sign, such as 123.45 CR or 65-."""
    text = _first_match(values, rf"\d{_TRAILING_SIGN}\s*$")
    if not text or values.share(rf"^\s*\d[\d.,]*(?:{_TRAILING_SIGN})?\s*$") < MIN_PARSED_FRACTION:
        return None
    return _fall_back_to_string(raw_column, text, "has an ambiguous sign")


def _first_match(values: ValueCounts, pattern: str, excluded_values: Container[str] = ()) -> str:
    strings = values.texts.filter(pc.match_substring_regex(values.texts, pattern))
    return next((text.as_py() for text in strings if text.as_py() not in excluded_values), "")


def _detect_mixed_units(raw_column: RawColumn, values: ValueCounts) -> InferredType | None:
    """Detects amounts in mixed currencies, which cannot be compared as numbers."""
    if (
        values.share(r"^\s*-?(?:\p{Sc}\s*\d[\d.,]*|\d[\d.,]*\s*[\p{Sc}%]?)\s*$")
        < MIN_PARSED_FRACTION
    ):
        return None
    dominant_unit = _count_units(values).most_common(1)[0][0]
    strings = values.texts[:_SAMPLE_SIZE].to_pylist()
    mismatched_value = next((text for text in strings if extract_unit(text) != dominant_unit), None)
    return (
        None
        if mismatched_value is None
        else _fall_back_to_string(
            raw_column, mismatched_value, "has a different unit from most values"
        )
    )


def _fall_back_to_string(raw_column: RawColumn, text: str, reason: str) -> InferredType:
    note = (
        f"{raw_column.location_of(text)}: {text!r} {reason}, so {raw_column.name} "
        f"{_READ_AS_TEXT_PHRASE}. "
        "If it should be a "
        "number, correct the file."
    )
    return InferredType("str", notes=[] if is_named_like_an_id(raw_column.name) else [note])


def _are_ids_or_categories(raw_column: RawColumn, values: ValueCounts, strings: list[str]) -> bool:
    """Checks whether the non-numeric values are intentional: ids such as C17, or categories."""
    rows = values.count_rows_with(strings)
    if is_named_like_an_id(raw_column.name):
        return rows > 1
    return len(values.texts) <= _MAX_CATEGORY_VALUES and rows > len(strings)


def _to_ascii_digits(text: str) -> str:
    """Converts a number in full-width characters to ASCII. Returns "" for other input."""
    is_full_width = all(
        char.isascii() or unicodedata.east_asian_width(char) == "F" for char in text
    )
    return unicodedata.normalize("NFKC", text) if is_full_width and not text.isascii() else ""


def _can_parse(column: ColumnContext, strings: pa.Array, dtype: str) -> bool:
    with suppress(BadColumn):
        cast_column(column, strings, dtype)
        return True
    return False


def _binary_outliers(values: ValueCounts, column: ColumnContext, strings: pa.Array) -> list[str]:
    """Finds a single outlier in a 0/1 column. A 2 is ignored, since it may be a real count."""
    if len(strings) != 3:
        return []
    strings_by_number = dict(
        zip(cast_column(column, strings, "float").to_pylist(), strings.to_pylist(), strict=True)
    )
    row_counts = {
        number: values.count_rows_with([text]) for number, text in strings_by_number.items()
    }
    if min(row_counts.get(0, 0), row_counts.get(1, 0)) < _MIN_BINARY_ROWS:
        return []
    return [
        text
        for number, text in strings_by_number.items()
        if row_counts[number] == 1 and number != 2
    ]


def are_integers(numbers: pa.Array) -> bool:
    """Checks whether all non-missing floats are exact integers."""
    valid_numbers = numbers.filter(pc.invert(pc.is_nan(numbers)))
    is_integer = pc.and_(
        pc.equal(pc.floor(valid_numbers), valid_numbers), pc.less(pc.abs(valid_numbers), 2.0**53)
    )
    return bool(pc.all(is_integer).as_py())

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
from tondo.app.starter.service.draft.key_names import is_id_name, may_be_a_count, may_be_id_name
from tondo.app.starter.service.draft.raw_columns import RawColumn
from tondo.features.reading.casts import cast_column
from tondo.features.reading.cells import strip_unit
from tondo.features.reading.column import UNCLEAR, BadColumn, Column, Unclear
from tondo.features.reading.names import is_named_like_an_id
from tondo.features.reading.natural import CODES
from tondo.features.reading.numbers import unit_of

_NUMBER = (
    r"(?i)^\s*[-+(\x{2212}]?"
    r"(?:[.,]?\d[\d.,'\x{2019}\s\x{a0}\x{202f}]*(?:e[-+]?\d+)?|inf|infinity)\)?\s*$"
    r"|^\s*\d[\d.,' ]*[.,]\d+-\s*$"
)
_TRAILING_SIGN = r"\s*(?i:-|cr|dr)"
_QUANTITY = (
    r"^\s*(?:[A-Z]{0,2}\p{Sc}|[A-Z]{3} |(?i:about|approx|ca|rs|kr)\.?|[-+<>=~≈≤≥(\s])*"
    r"\d[\d.,' ]*(?:[^\d\s@]{0,12}(?: \pL{1,3})?| \pL+[23])\s*$"  # $5, 5 lb, <5, 5 m2
    r"|^\D{0,12}\d[\d,]*[.,]\d+\D{0,20}$"  # any words around a fraction
    r"|^(?:\d{1,3} ?(?:[dhms'\"]|hrs?|min|ft|in|lbs?|oz) ?){2,3}$"  # 1h 20m
    r"|^\p{Sc}?\d{1,3}k? ?(?:-|to|/) ?\p{Sc}?\d{1,3}\D{0,8}$"  # 10-20, 120/80
)
"""Matches a number with a unit or qualifier, but not a code (C17), date or address."""
_CODE_NAME = re.compile(r"(^|_)(?<!of_)(?<!per_)(code|version|icd_?\d*)$")
_READ_AS_TEXT = "is read as text"
_SAMPLE_SIZE = 1_000
_FEW_VALUES = 20
"""A column with at most this many values may be categorical, such as 1, 2 and 3+."""
_MIN_BINARY_ROWS = 20
_MAX_CODES = 100


def as_numbers(raw: RawColumn, column: Column, values: ValueCounts) -> InferredType | None:
    """Infers how to parse a numeric column. Returns None if the column is not numeric.

    Falls back to ``str``, with a note, if too many values are invalid. Raises BadInput if the
    decimal separator is ambiguous.
    """
    unit = _dominant_unit(values)
    unitless = replace(values, texts=strip_unit(values.texts, unit)) if unit else values
    if unitless.share(_NUMBER) < MIN_PARSED_FRACTION:
        return _detect_ambiguous_sign(raw, values) or _detect_mixed_units(raw, values)
    # A few values like 007 or +44 are mistakes at worst, but more of them are ids.
    code_fraction = unitless.share(CODES)
    if unitless.share(r"^(0{8}|00010101|(19|20|99)\d\d[01]\d[0-3]\d)$") == 1:
        code_fraction = 0  # dates, some of them unknown
    if code_fraction * unitless.rows > (0 if is_named_like_an_id(raw.name) else 1):
        return None
    if is_named_like_an_id(raw.name) and unitless.share(ROUNDED_PATTERN):
        return InferredType("str")
    if raw.is_code and values.share(r"^\s*-?\d+(?:\.0)?\s*$") < 1:
        return InferredType("str")
    is_code = _CODE_NAME.search(raw.name) or _has_dotted_ids(raw.name, unitless)
    if is_code and unitless.share(r"^\d+\.\d*[1-9]\d*$") > RARE_FRACTION:
        return InferredType("str")  # as numbers, the versions 3.1 and 3.10 would be one
    column = replace(
        column, format=replace(column.format, units={raw.name: unit} if unit else None)
    )
    errors, has_few_errors = values.find_invalid(lambda texts: cast_column(column, texts, "float"))
    for text, error in errors.items():
        is_ambiguous = (
            column.decimal == UNCLEAR and "--decimal" in error.hint and not has_few_errors
        )
        if isinstance(error, Unclear) or is_ambiguous:
            raise BadInput(
                f"{raw.location_of(text)}: {raw.name} is {text!r}, and the decimal separator is "
                "ambiguous",
                "Specify it with --decimal , or --decimal .",
            )
    if not has_few_errors or _are_ids_or_categories(raw, values, list(errors)):
        return _as_text(raw, next(iter(errors)), "is not a number")
    finding = InferredType("float", unit=unit)
    if text := _first_match(values, r"[.,]\d+-", errors):
        finding.notes.append(
            f"{raw.location_of(text)}: {text!r} has a trailing minus sign. Such values in column "
            f"{raw.name} are read as negative numbers."
        )
    for text in list(errors):
        if (digits := _to_ascii_digits(text)) and _can_parse(column, pa.array([digits]), "float"):
            finding.read_as[text] = digits
            del errors[text]
    if is_named_like_an_id(raw.name):  # R writes the id 100000 as 1e+05
        scientific_ids = values.texts.filter(pc.match_substring_regex(values.texts, r"^\de\+0\d$"))
        finding.read_as |= {text: str(int(float(text))) for text in scientific_ids.to_pylist()}
    finding.read_as_empty(raw, [*errors, *values.placeholders], "not a number")
    if not unit and (is_named_like_an_id(raw.name) or _is_key_name(raw.name)):
        finding.read_as_empty(
            raw, _stray_fractions(values, column, finding), "not a whole number like the other ids"
        )
    outliers = [] if unit else _binary_outliers(values, column, values.without(finding.read_as))
    finding.read_as_empty(raw, outliers, "invalid in a 0/1 column")
    texts = values.without(finding.read_as)
    corrected_values = pa.array(list(filter(None, finding.read_as.values())), pa.string())
    if _can_parse(column, pa.concat_arrays([texts, corrected_values]), "int"):
        finding.dtype = "int"
    if unit == "%":
        # Without the sign, 12 may mean 12% or 1,200%.
        non_percentages = texts.filter(pc.match_substring_regex(texts, r"^[^%]*[1-9][^%]*$"))
        finding.read_as_empty(raw, non_percentages.to_pylist(), "not a percentage")
        finding.notes.append(
            f"{raw.name} contains percentages: 12% is read as 0.12. Use fractions in requests too."
        )
    finding.notes += _merged_code_notes(raw, texts)
    return finding


def _has_dotted_ids(name: str, values: ValueCounts) -> bool:
    """Checks for dotted ids such as 12.3. Ignores 12.345, which may mean 12,345."""
    is_named = is_id_name(name) and is_named_like_an_id(name)
    return is_named and values.share(r"^\d+\.(?:\d\d?|\d{4,})$") > 1 - MIN_PARSED_FRACTION


def _merged_code_notes(raw: RawColumn, texts: pa.Array) -> list[str]:
    """Warns if two strings parse to the same number, like the versions 3.1 and 3.10."""
    if len(texts) > _MAX_CODES and len(raw.files) > 1:
        return []  # each file may round in its own way
    spellings: dict[str, str] = {}
    dotted = texts.filter(pc.match_substring_regex(texts, r"^\d+\.\d+$"))[: 10 * _SAMPLE_SIZE]
    for text in sorted(dotted.to_pylist()):
        if (other := spellings.setdefault(text.rstrip("0"), text)) != text:
            note = (
                f"Check: {raw.name} has {other!r} and {text!r} "
                f"({raw.location_of(text)}), which are "
                "read as the same number. If they are different versions or codes, format all "
                f"values like v{text.replace('.', '_')}, and run init again."
            )
            return [note]
    return []


def unread_number_note(raw: RawColumn, values: ValueCounts, finding: InferredType) -> str:
    """Returns a warning for quantities that are read as text, unless already reported."""
    if finding.dtype != "str" or any(_READ_AS_TEXT in note for note in finding.notes):
        return ""
    if is_named_like_an_id(raw.name) or values.share(_QUANTITY) < MIN_PARSED_FRACTION:
        return ""
    if values.share(r"^\s*(?:0\d|\+\d{6})") > RARE_FRACTION:  # postal codes and phone numbers
        return ""
    forms = pc.replace_substring_regex(values.texts, r"-?\d[\d.,]*", "0")
    if len(values.texts) <= _FEW_VALUES and not values.share(r"\p{Sc}|\d ?\pL"):
        return ""  # categories such as 18-25 or 3+
    texts = [values.texts[forms.index(form).as_py()].as_py() for form in forms.unique()[:2]]
    examples = " and ".join(f"{text!r} ({raw.location_of(text)})" for text in texts)
    return (
        f"Check: {raw.name} {_READ_AS_TEXT}, although it has numbers such as "
        f"{examples}. If it is a "
        "quantity, store plain numbers in one unit, and run init again."
    )


def _is_key_name(name: str) -> bool:
    return may_be_id_name(name) and not may_be_a_count(name)


def _stray_fractions(values: ValueCounts, column: Column, finding: InferredType) -> list[str]:
    """Returns the non-integer values of a column that is almost entirely integers."""
    texts = values.without(finding.read_as)
    floats = cast_column(column, texts, "float")
    fractions: list[str] = texts.filter(pc.not_equal(pc.floor(floats), floats)).to_pylist()
    are_rare = (
        len(fractions) <= _FEW_VALUES
        and values.count_rows_with(fractions) <= RARE_FRACTION * values.rows
    )
    return fractions if are_rare else []


def _dominant_unit(values: ValueCounts) -> str:
    """Returns the column's dominant unit, or "" if there is none."""
    units = _count_units(values)
    unit, rows = units.most_common(1)[0]
    return unit if rows >= MIN_PARSED_FRACTION * units.total() else ""


def _count_units(values: ValueCounts) -> Counter[str]:
    units = Counter[str]()
    texts, counts = (
        values.texts[:_SAMPLE_SIZE].to_pylist(),
        values.counts[:_SAMPLE_SIZE].to_pylist(),
    )
    for text, count in zip(texts, counts, strict=True):
        if text.strip() != "0":  # zero is often written without its unit
            units[unit_of(text)] += count
    return units or Counter({"": 1})


def _detect_ambiguous_sign(raw: RawColumn, values: ValueCounts) -> InferredType | None:
    """Detects amounts with an ambiguous sign, such as 123.45 CR or 65-."""
    text = _first_match(values, rf"\d{_TRAILING_SIGN}\s*$")
    if not text or values.share(rf"^\s*\d[\d.,]*(?:{_TRAILING_SIGN})?\s*$") < MIN_PARSED_FRACTION:
        return None
    return _as_text(raw, text, "has an ambiguous sign")


def _first_match(values: ValueCounts, pattern: str, excluded: Container[str] = ()) -> str:
    texts = values.texts.filter(pc.match_substring_regex(values.texts, pattern))
    return next((text.as_py() for text in texts if text.as_py() not in excluded), "")


def _detect_mixed_units(raw: RawColumn, values: ValueCounts) -> InferredType | None:
    """Detects amounts in mixed currencies, which cannot be compared as numbers."""
    if (
        values.share(r"^\s*-?(?:\p{Sc}\s*\d[\d.,]*|\d[\d.,]*\s*[\p{Sc}%]?)\s*$")
        < MIN_PARSED_FRACTION
    ):
        return None
    dominant_unit = _count_units(values).most_common(1)[0][0]
    texts = values.texts[:_SAMPLE_SIZE].to_pylist()
    other = next((text for text in texts if unit_of(text) != dominant_unit), None)
    return None if other is None else _as_text(raw, other, "has a different unit from most values")


def _as_text(raw: RawColumn, text: str, reason: str) -> InferredType:
    note = (
        f"{raw.location_of(text)}: {text!r} {reason}, so {raw.name} {_READ_AS_TEXT}. If "
        "it should be a "
        "number, correct the file."
    )
    return InferredType("str", notes=[] if is_named_like_an_id(raw.name) else [note])


def _are_ids_or_categories(raw: RawColumn, values: ValueCounts, texts: list[str]) -> bool:
    """Checks whether the non-numeric values are intentional: ids such as C17, or categories."""
    rows = values.count_rows_with(texts)
    if is_named_like_an_id(raw.name):
        return rows > 1
    return len(values.texts) <= _FEW_VALUES and rows > len(texts)


def _to_ascii_digits(text: str) -> str:
    """Converts a number in full-width characters to ASCII. Returns "" for other input."""
    is_wide = all(each.isascii() or unicodedata.east_asian_width(each) == "F" for each in text)
    return unicodedata.normalize("NFKC", text) if is_wide and not text.isascii() else ""


def _can_parse(column: Column, texts: pa.Array, dtype: str) -> bool:
    with suppress(BadColumn):
        cast_column(column, texts, dtype)
        return True
    return False


def _binary_outliers(values: ValueCounts, column: Column, texts: pa.Array) -> list[str]:
    """Finds a single outlier in a 0/1 column. A 2 is ignored, since it may be a real count."""
    if len(texts) != 3:
        return []
    numbers = dict(
        zip(cast_column(column, texts, "float").to_pylist(), texts.to_pylist(), strict=True)
    )
    rows = {number: values.count_rows_with([text]) for number, text in numbers.items()}
    if min(rows.get(0, 0), rows.get(1, 0)) < _MIN_BINARY_ROWS:
        return []
    return [text for number, text in numbers.items() if rows[number] == 1 and number != 2]


def are_whole(numbers: pa.Array) -> bool:
    """Checks whether all non-missing floats are exact integers."""
    non_nan = numbers.filter(pc.invert(pc.is_nan(numbers)))
    is_whole = pc.and_(pc.equal(pc.floor(non_nan), non_nan), pc.less(pc.abs(non_nan), 2.0**53))
    return bool(pc.all(is_whole).as_py())

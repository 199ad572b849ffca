"""Detects numeric columns, tolerating units, placeholders and a few invalid values."""

from __future__ import annotations

import re
from collections import Counter
from contextlib import suppress
from dataclasses import replace

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.reading.casts import cast_column
from tondo.features.reading.cells import strip_unit
from tondo.features.reading.column import AMBIGUOUS_MARKER, AmbiguousValue, BadColumn, ColumnContext
from tondo.features.reading.names import is_named_like_an_id
from tondo.features.reading.numbers import extract_unit
from tondo.features.reading.type_inference import CODE_PATTERN
from tondo.training.drafting.read.inferred_types import (
    MIN_PARSED_FRACTION,
    RARE_FRACTION,
    InferredType,
    ValueCounts,
)
from tondo.training.drafting.read.raw_columns import RawColumn

_NUMBER_PATTERN = (
    r"(?i)^\s*[-+(\x{2212}]?"
    r"(?:[.,]?\d[\d.,'\x{2019}\s\x{a0}\x{202f}]*(?:e[-+]?\d+)?|inf|infinity)\)?\s*$"
    r"|^\s*\d[\d.,' ]*[.,]\d+-\s*$"
)
_TRAILING_SIGN = r"\s*(?i:-|cr|dr)"
_ROUNDED_PATTERN = r"^\s*\d(?:[.,]\d{1,10})?[eE]\+[1-9]\d\s*$"
"""Matches a long number that a spreadsheet has rounded to scientific notation."""
_CODE_NAME_PATTERN = re.compile(r"(^|_)(?<!of_)(?<!per_)(code|version|icd_?\d*)$")
_SAMPLE_SIZE = 1_000
_MIN_BINARY_ROWS = 20
_MAX_CATEGORY_VALUES = 20
"""A column with at most this many values may be categorical, such as 1, 2 and 3+."""


def infer_numeric_type(
    raw_column: RawColumn, column: ColumnContext, values: ValueCounts
) -> InferredType | None:
    """Infers how to parse a numeric column. Returns None if the column is not numeric.

    Falls back to ``str``, with a warning, if too many values are invalid. Raises BadInput if the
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
    if is_named_like_an_id(raw_column.name) and unitless_values.share(_ROUNDED_PATTERN):
        return InferredType("str")
    if raw_column.is_code and values.share(r"^\s*-?\d+(?:\.0)?\s*$") < 1:
        return InferredType("str")
    is_code = _CODE_NAME_PATTERN.search(raw_column.name)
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
    if _are_ids_or_categories(raw_column, values, list(errors)):
        return InferredType("str")
    if not has_few_errors:
        return _fall_back_to_string(raw_column, next(iter(errors)), "is not a number")
    inferred_type = InferredType("float", unit=unit)

    if is_named_like_an_id(raw_column.name):  # R writes the id 100000 as 1e+05
        scientific_ids = values.texts.filter(pc.match_substring_regex(values.texts, r"^\de\+0\d$"))
        inferred_type.read_as |= {
            text: str(int(float(text))) for text in scientific_ids.to_pylist()
        }
    inferred_type.treat_as_null(raw_column, [*errors, *values.placeholders], "not a number")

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
        message = f"{raw_column.name} contains percentages: 12% is read as 0.12"
        inferred_type.findings.append(
            Finding("inferred", message, "Use fractions in requests too.")
        )
    return inferred_type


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
    signed = values.texts.filter(pc.match_substring_regex(values.texts, rf"\d{_TRAILING_SIGN}\s*$"))
    if (
        not len(signed)
        or values.share(rf"^\s*\d[\d.,]*(?:{_TRAILING_SIGN})?\s*$") < MIN_PARSED_FRACTION
    ):
        return None
    return _fall_back_to_string(raw_column, signed[0].as_py(), "has an ambiguous sign")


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
    finding = Finding(
        "converted-values",
        f"{raw_column.location_of(text)}: {text!r} {reason}, so {raw_column.name} is read as text",
        "If it should be a number, correct the file.",
        raw_column.name,
    )
    return InferredType("str", findings=[] if is_named_like_an_id(raw_column.name) else [finding])


def _are_ids_or_categories(raw_column: RawColumn, values: ValueCounts, strings: list[str]) -> bool:
    """Checks whether the non-numeric values are intentional: ids such as C17, or categories."""
    rows = values.count_rows_with(strings)
    if is_named_like_an_id(raw_column.name):
        return rows > 1
    return len(values.texts) <= _MAX_CATEGORY_VALUES and rows > len(strings)


def _can_parse(column: ColumnContext, strings: pa.Array, dtype: str) -> bool:
    with suppress(BadColumn):
        cast_column(column, strings, dtype)
        return True
    return False


def are_integers(numbers: pa.Array) -> bool:
    """Checks whether all non-missing floats are exact integers."""
    valid_numbers = numbers.filter(pc.invert(pc.is_nan(numbers)))
    is_integer = pc.and_(
        pc.equal(pc.floor(valid_numbers), valid_numbers), pc.less(pc.abs(valid_numbers), 2.0**53)
    )
    return bool(pc.all(is_integer).as_py())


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

"""Reports cells that parse but look corrupted, such as rounded ids and huge numbers."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.starter.service.draft.findings import (
    MIN_PARSED_FRACTION,
    RARE_FRACTION,
    InferredType,
)
from tondo.app.starter.service.draft.key_names import may_be_id_name
from tondo.app.starter.service.draft.raw_columns import RawColumn
from tondo.features.reading.names import is_named_like_an_id

FLOAT32_MAX = float(np.finfo(np.float32).max)
"""The largest value that models can handle, since they use 32-bit floats."""
SCIENTIFIC_PATTERN = r"^\s*\d(?:[.,]\d+)?[eE]\+?\d\d?\s*$"
ROUNDED_PATTERN = r"^\s*\d(?:[.,]\d{1,10})?[eE]\+[1-9]\d\s*$"
"""Matches a long number that a spreadsheet has rounded to scientific notation."""
REEXPORT_HINT = "Export the column again as text, with all its digits."


def describe_first_match(raw_column: RawColumn, pattern: str) -> str:
    """Describes the first cell that matches a regular expression, or returns ""."""
    for part in raw_column.parts:
        if (index := pc.index(pc.match_substring_regex(part.texts, pattern), True).as_py()) >= 0:
            text = part.texts[index].as_py()
            return f"{part.file}, row {part.rows[index]}: {raw_column.name} is {text!r}"
    return ""


def damaged_code_notes(raw_column: RawColumn, finding: InferredType) -> Iterator[str]:
    """Warns about codes that were rounded or have two forms, such as 000142 and 142."""
    if finding.dtype != "str" or not raw_column.parts:
        return
    if cell := describe_first_match(raw_column, ROUNDED_PATTERN):
        yield (
            f"Check: {cell}, which a spreadsheet seems to have rounded. It is read as text, so "
            f"different ids may be merged, and joins on it may fail. {REEXPORT_HINT}"
        )
    codes = raw_column.concat_strings().drop_null().unique()
    codes = codes.filter(pc.invert(pc.is_in(codes, pa.array([*finding.read_as], pa.string()))))
    unpadded_codes = pc.replace_substring_regex(codes, r"^'?([\pL_-]*)0*(\d+)(?:\.0)?$", r"\1\2")
    yield from _variant_notes(raw_column, codes, unpadded_codes, min_pairs=1)
    if is_named_like_an_id(raw_column.name):  # a few random ids differ only in case by chance
        yield from _variant_notes(
            raw_column, codes, pc.utf8_lower(codes), max(1, RARE_FRACTION * len(codes))
        )


def _variant_notes(
    raw_column: RawColumn, codes: pa.Array, normalized_codes: pa.Array, min_pairs: float
) -> Iterator[str]:
    """Warns if enough distinct strings have the same normalized form."""
    forms, counts = normalized_codes.value_counts().flatten()
    ambiguous_forms = forms.filter(pc.greater(counts, 1))
    if len(ambiguous_forms) >= min_pairs:
        first, second = codes.filter(pc.equal(normalized_codes, ambiguous_forms[0]))[:2].to_pylist()
        suffix = (
            f" (as are {len(ambiguous_forms) - 1:,} similar pairs)"
            if len(ambiguous_forms) > 1
            else ""
        )
        yield (
            f"Check: {raw_column.location_of(second)}: {raw_column.name} contains both {second!r} "
            f"and {first!r} ({raw_column.location_of(first)}). They are treated as "
            f"distinct{suffix}. If they are the same value, correct the file and run init again."
        )


def huge_number_notes(file: str, rows: pa.Table) -> Iterator[str]:
    """Warns about each column that has infinite or extremely large numbers."""
    for name, values in zip(rows.column_names, rows.columns, strict=True):
        if not pa.types.is_floating(values.type):
            continue
        floats = values.to_numpy()
        if len(huge_rows := np.flatnonzero(np.abs(floats) > FLOAT32_MAX)):
            cells = ", ".join(f"{floats[row]:g} in row {row + 1}" for row in huge_rows[:3])
            suffix = f" (and {len(huge_rows) - 3:,} more)" if len(huge_rows) > 3 else ""
            yield (
                f"Check: {file}: {name} is {cells}{suffix}. Such numbers are too large for a "
                "model, and distort sums and means. Correct or clear those cells, and run init "
                "again."
            )


def fractional_id_notes(file: str, rows: pa.Table) -> Iterator[str]:
    """Warns about id columns that contain a few non-integer values."""
    for name, values in zip(rows.column_names, rows.columns, strict=True):
        if pa.types.is_floating(values.type) and may_be_id_name(name):
            floats = values.to_numpy()
            fractional_rows = np.flatnonzero(np.floor(floats) < floats)
            if (
                0
                < len(fractional_rows)
                <= (1 - MIN_PARSED_FRACTION) * (len(values) - values.null_count)
            ):
                yield (
                    f"Check: {file}, row {fractional_rows[0] + 1}: "
                    f"{name} is {floats[fractional_rows[0]]}, so "
                    "the column is read as a quantity, not as a join key. If it is an id, correct "
                    "the non-integer values and run init again."
                )

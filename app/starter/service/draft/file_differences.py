"""Detects inconsistent encodings, units and time zones among a table's files."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from contextlib import suppress

import pyarrow.compute as pc

from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.findings import InferredType
from tondo.app.starter.service.draft.raw_columns import RawColumn

_SAMPLE_SIZE = 1_000
_UTC_OFFSET_PATTERN = r"\d:\d\d(?:[.,]\d+)? ?(?:Z|UTC|GMT|[-+]\d\d(?::?\d\d)?)\s*$"


def require_same_encoding(columns: Sequence[RawColumn], encoding: str | None) -> None:
    """Raises BadInput if ``encoding`` would garble a file that is really UTF-8."""
    for raw_column in columns if encoding else ():
        for part in raw_column.parts if len(raw_column.files) > 1 else ():
            samples = part.texts.filter(pc.invert(pc.string_is_ascii(part.texts))).unique()[:100]
            with suppress(UnicodeError):
                utf8_samples = [text.encode(encoding).decode() for text in samples.to_pylist()]
                if utf8_samples and utf8_samples[0] != samples[0].as_py():
                    raise BadInput(
                        f"{part.file} seems to be UTF-8: when decoded as {encoding}, "
                        f"{utf8_samples[0]!r} becomes {samples[0].as_py()!r}",
                        "Save all files as UTF-8, and remove --encoding.",
                    )


def require_same_decimal_separator(raw_column: RawColumn) -> None:
    """Raises BadInput if a column's decimal separator differs between files."""
    examples: dict[str, str] = {}
    for part, separator in itertools.product(
        raw_column.parts if raw_column.files[1:] else (), ",."
    ):
        samples = part.texts.drop_null()[:_SAMPLE_SIZE]
        decimals = samples.filter(
            pc.match_substring_regex(samples, rf"^-?\d+[{separator}](\d\d?|\d{{4,}})$")
        )
        if len(decimals) > max(2, len(samples) / 2):
            examples.setdefault(separator, f"{decimals[0].as_py()!r} in {part.file}")
    if len(examples) == 2:
        raise BadInput(
            f"column {raw_column.name} mixes decimal separators: "
            f"{examples[',']} and {examples['.']}",
            "Use the same decimal separator in all of the table's files.",
        )


def inconsistent_suffix_notes(
    raw_column: RawColumn, finding: InferredType, zone: str
) -> Iterator[str]:
    """Warns if only some files include a column's unit or time zone."""
    if len(raw_column.files) < 2 or not (finding.unit or finding.dtype == "time"):
        return
    has_suffix_by_file: dict[str, bool] = {}
    for part in raw_column.parts:
        suffix_mask = (
            pc.match_substring(part.texts, finding.unit)
            if finding.unit
            else pc.match_substring_regex(part.texts, _UTC_OFFSET_PATTERN)
        )
        has_suffix_by_file[part.file] = (
            has_suffix_by_file.get(part.file, False) or suffix_mask.true_count > 0
        )
    example = {value: file for file, value in reversed(has_suffix_by_file.items())}
    if len(example) == 2:
        suffix = finding.unit or "a time zone"
        effect = (
            "All values are assumed to use that unit"
            if finding.unit
            else f"Timestamps without a zone are read as {zone}"
        )
        yield (
            f"Check: {raw_column.name} has {suffix} in {example[True]}, "
            f"but not in {example[False]}. {effect}."
        )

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
_OFFSET = r"\d:\d\d(?:[.,]\d+)? ?(?:Z|UTC|GMT|[-+]\d\d(?::?\d\d)?)\s*$"


def require_one_encoding(columns: Sequence[RawColumn], encoding: str | None) -> None:
    """Raises BadInput if ``encoding`` would garble a file that is really UTF-8."""
    for raw in columns if encoding else ():
        for part in raw.parts if len(raw.files) > 1 else ():
            texts = part.texts.filter(pc.invert(pc.string_is_ascii(part.texts))).unique()[:100]
            with suppress(UnicodeError):
                utf8_texts = [text.encode(encoding).decode() for text in texts.to_pylist()]
                if utf8_texts and utf8_texts[0] != texts[0].as_py():
                    raise BadInput(
                        f"{part.file} seems to be UTF-8: when decoded as {encoding}, "
                        f"{utf8_texts[0]!r} becomes {texts[0].as_py()!r}",
                        "Save all files as UTF-8, and remove --encoding.",
                    )


def require_same_decimal_separator(raw: RawColumn) -> None:
    """Raises BadInput if a column's decimal separator differs between files."""
    examples: dict[str, str] = {}
    for part, separator in itertools.product(raw.parts if raw.files[1:] else (), ",."):
        texts = part.texts.drop_null()[:_SAMPLE_SIZE]
        fractions = texts.filter(
            pc.match_substring_regex(texts, rf"^-?\d+[{separator}](\d\d?|\d{{4,}})$")
        )
        if len(fractions) > max(2, len(texts) / 2):
            examples.setdefault(separator, f"{fractions[0].as_py()!r} in {part.file}")
    if len(examples) == 2:
        raise BadInput(
            f"column {raw.name} mixes decimal separators: {examples[',']} and {examples['.']}",
            "Use the same decimal separator in all of the table's files.",
        )


def spelling_notes(raw: RawColumn, finding: InferredType, zone: str) -> Iterator[str]:
    """Warns if only some files include a column's unit or time zone."""
    if len(raw.files) < 2 or not (finding.unit or finding.dtype == "time"):
        return
    is_marked: dict[str, bool] = {}
    for part in raw.parts:
        marks = (
            pc.match_substring(part.texts, finding.unit)
            if finding.unit
            else pc.match_substring_regex(part.texts, _OFFSET)
        )
        is_marked[part.file] = is_marked.get(part.file, False) or marks.true_count > 0
    example = {value: file for file, value in reversed(is_marked.items())}
    if len(example) == 2:
        mark = finding.unit or "a time zone"
        effect = (
            "All values are assumed to use that unit"
            if finding.unit
            else f"Timestamps without a zone are read as {zone}"
        )
        yield (
            f"Check: {raw.name} has {mark} in {example[True]}, but not in {example[False]}. "
            f"{effect}."
        )

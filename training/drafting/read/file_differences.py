"""Refuses files of one table that cannot be read with the same options."""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from contextlib import suppress

import pyarrow.compute as pc

from tondo.features.errors import BadInput
from tondo.training.drafting.read.raw_columns import RawColumn

_SAMPLE_SIZE = 1_000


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

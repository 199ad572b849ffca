"""Applies a source's per-column ``read_as`` and ``units`` options."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.reading.column import Column

_SPACES = "[ \u00a0\u202f]*"


def apply_read_as(column: Column, values: Any) -> Any:
    """Applies the column's ``read_as`` replacements to string values.

    ``values`` is an Arrow array or a list of JSON values.
    """
    replacements = (column.format.read_as or {}).get(column.name)
    if not replacements:
        return values
    if isinstance(values, list):
        return [replacements.get(v, v) if isinstance(v, str) else v for v in values]
    kind = values.type.value_type if pa.types.is_dictionary(values.type) else values.type
    if kind not in (pa.string(), pa.large_string(), pa.string_view()):
        return values
    texts = values.cast(pa.string())
    null_markers = pa.array(
        [text for text, new in replacements.items() if new is None], pa.string()
    )
    what = f"column {column.name!r} was converted to null by read_as="
    column.remarks.add(what, pc.sum(pc.is_in(texts, null_markers)).as_py() or 0)
    return replace_values(texts, replacements)


def replace_values(texts: pa.Array, replacements: Mapping[str, str | None]) -> pa.Array:
    """Replaces strings that exactly match a key in ``replacements``."""
    if not replacements:
        return texts
    indices = pc.index_in(texts, pa.array(list(replacements), pa.string()))
    new = pa.array(list(replacements.values()), pa.string()).take(indices)
    return pc.if_else(indices.is_valid(), new, texts)


def strip_unit(texts: pa.Array, unit: str) -> pa.Array:
    """Removes a unit before or after numbers. ``-$5``, ``$-5`` and ``($5)`` all become -5."""
    symbol = "".join(re.escape(letter) if letter.isascii() else letter for letter in unit)
    for pattern, replacement in (
        (r"^\s*\((.*)\)\s*$", r"-\1"),
        (rf"^\s*([-+\x{{2212}}]?){_SPACES}{symbol}{_SPACES}(.)", r"\1\2"),
        (rf"(\d-?){_SPACES}{symbol}\s*$", r"\1"),
    ):
        texts = pc.replace_substring_regex(texts, pattern, replacement)
    return texts

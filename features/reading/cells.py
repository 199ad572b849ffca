"""Applies a source's per-column ``read_as`` and ``units`` options."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.reading.column import ColumnContext

_SPACES_PATTERN = "[ \u00a0\u202f]*"


def apply_read_as(column: ColumnContext, values: Any) -> Any:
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
    strings = values.cast(pa.string())
    null_markers = pa.array(
        [text for text, target in replacements.items() if target is None], pa.string()
    )
    message = f"column {column.name!r} was converted to null by read_as="
    column.remarks.add(message, pc.sum(pc.is_in(strings, null_markers)).as_py() or 0)
    return replace_values(strings, replacements)


def replace_values(strings: pa.Array, replacements: Mapping[str, str | None]) -> pa.Array:
    """Replaces strings that exactly match a key in ``replacements``."""
    if not replacements:
        return strings
    indices = pc.index_in(strings, pa.array(list(replacements), pa.string()))
    new_values = pa.array(list(replacements.values()), pa.string()).take(indices)
    return pc.if_else(indices.is_valid(), new_values, strings)


def strip_unit(strings: pa.Array, unit: str) -> pa.Array:
    """Removes a unit before or after numbers. ``-$5``, ``$-5`` and ``($5)`` all become -5."""
    unit_pattern = "".join(re.escape(char) if char.isascii() else char for char in unit)
    for pattern, replacement in (
        (r"^\s*\((.*)\)\s*$", r"-\1"),
        (rf"^\s*([-+\x{{2212}}]?){_SPACES_PATTERN}{unit_pattern}{_SPACES_PATTERN}(.)", r"\1\2"),
        (rf"(\d-?){_SPACES_PATTERN}{unit_pattern}\s*$", r"\1"),
    ):
        strings = pc.replace_substring_regex(strings, pattern, replacement)
    return strings

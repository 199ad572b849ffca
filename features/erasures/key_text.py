"""Writes entity keys as text, in which a key is the same whatever the type of its column."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import product
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.subject import Subject, is_compound
from tondo.features.values.dtypes import to_arrow


def subject_texts(subject: Subject) -> pa.Array:
    """Returns the text of each of a subject's keys."""
    parts = zip(zip(*subject.keys, strict=True), subject.entity.types, strict=True)
    return key_texts([pa.array(values, to_arrow(dtype)) for values, dtype in parts])[1]


def key_texts(columns: Sequence[pa.Array]) -> tuple[npt.NDArray[np.int64], pa.Array]:
    """Returns the row number and text of each key. A list has a key for each element."""
    row_numbers = np.arange(len(columns[0]))
    if any(is_compound(column.type) for column in columns):
        cells = zip(
            *(c.to_pylist() if is_compound(c.type) else _as_text(c).to_pylist() for c in columns),
            strict=True,
        )
        keys = [
            (row, key) for row, parts in enumerate(cells) for key in product(*map(_items, parts))
        ]
        row_numbers = np.array([row for row, _ in keys], np.int64)
        columns = [pa.array([key[i] for _, key in keys], pa.string()) for i in range(len(columns))]
    parts = [_as_text(column) for column in columns]
    lengths = [_as_text(pc.binary_length(part)) for part in parts[:-1]]
    texts = pc.binary_join_element_wise(*lengths, *parts, " ") if lengths else parts[0]
    return row_numbers[texts.is_valid().to_numpy(zero_copy_only=False)], texts.drop_null()


def _as_text(values: pa.Array) -> pa.Array:
    if pa.types.is_timestamp(values.type):
        values = values.cast(pa.int64())
    elif pa.types.is_floating(values.type):  # Arrow would write a large number with an exponent
        integers = values.cast(pa.int64(), safe=False)
        is_whole = pc.equal(integers.cast(values.type, safe=False), values)
        return pc.if_else(is_whole, integers.cast(pa.string()), values.cast(pa.string()))
    return values.cast(pa.string())


def _items(cell: Any) -> list[str]:
    """Returns the values in a list or map as text."""
    if isinstance(cell, list | tuple):
        return [text for item in cell for text in _items(item)]
    if isinstance(cell, float) and cell.is_integer():
        cell = int(cell)
    return [] if cell is None else [str(cell)]

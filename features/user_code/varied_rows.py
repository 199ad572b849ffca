"""Chooses sample rows so that even the first few include the unusual ones."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import zip_longest

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.user_code.distinct_rows import Positions, first_positions, row_codes

_SHAPE_LENGTH = 40
_CHARACTER_CLASSES = (("[A-Za-z]+", "a"), ("[0-9]{3,}", "n"), ("[0-9]+", "0"), ("[^ -~]+", "u"))


def varied_rows(arrays: Sequence[pa.Array], limit: int) -> Positions:
    """Returns distinct rows: in turn a random one, an extreme or null, and one of a new shape."""
    rows = np.random.default_rng(0).permutation(first_positions(row_codes(arrays)))
    if not len(rows):
        return rows
    groups = [rows, *(rows[each] for array in arrays for each in _unusual(array.take(rows)))]
    turns = zip_longest(*(group[:limit].tolist() for group in groups))
    return np.array([*dict.fromkeys(r for turn in turns for r in turn if r is not None)][:limit])


def _unusual(array: pa.Array) -> Iterator[Positions]:
    if pa.types.is_string(array.type) or pa.types.is_large_string(array.type):
        shapes = pc.utf8_slice_codeunits(array, 0, _SHAPE_LENGTH)
        for pattern, symbol in _CHARACTER_CLASSES:
            shapes = pc.replace_substring_regex(shapes, pattern, symbol)
        yield first_positions(row_codes([shapes]))
        array = pc.binary_length(array)
    elif pa.types.is_list(array.type):
        array = array.value_lengths()
    positions = [pc.index(array.is_null(), True)]
    if pa.types.is_integer(array.type) or pa.types.is_floating(array.type):
        positions += [pc.index(array, value) for value in (pc.min(array), pc.max(array), 0)]
        positions.append(pc.index(pc.is_nan(array), True))
    yield np.array([each.as_py() for each in positions if each.as_py() >= 0], np.int64)

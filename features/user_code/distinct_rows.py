"""Finds rows with identical arguments. Floats are compared by their bits, so −0.0 is not 0.0."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import numpy.typing as npt
import pyarrow as pa

Positions = npt.NDArray[np.int64]
_SAMPLE_SIZE = 4_096
_HASH_S, _NESTED_HASH_S = 1e-7, 2e-5
"""The approximate cost per row of finding equal scalars, and equal lists or maps."""


def row_codes(arrays: Sequence[pa.Array]) -> Positions:
    """Numbers the distinct rows from 0, in order of their first appearance."""
    codes = _value_codes(arrays[0])
    for array in arrays[1:]:
        codes = _value_codes(pa.array(codes * len(array) + _value_codes(array)))
    return codes


def first_positions(codes: Positions) -> Positions:
    """Returns the first row with each of the ``row_codes``."""
    return np.flatnonzero(np.diff(np.maximum.accumulate(codes), prepend=-1))


def is_worth_comparing(arrays: Sequence[pa.Array], seconds_per_row: float | None) -> bool:
    """Returns whether calling a function may cost more than looking up its arguments."""
    is_nested = any(pa.types.is_nested(array.type) for array in arrays)
    if seconds_per_row is None or len(arrays[0]) <= _SAMPLE_SIZE:
        return not is_nested or len(arrays[0]) <= _SAMPLE_SIZE
    return seconds_per_row > (_NESTED_HASH_S if is_nested else _HASH_S)


def is_worth_deduplicating(arrays: Sequence[pa.Array], seconds_per_row: float | None) -> bool:
    """Estimates whether skipping repeated rows saves more time than finding them takes."""
    row_count = len(arrays[0])
    if row_count < 2 or not is_worth_comparing(arrays, seconds_per_row):
        return False
    if row_count <= _SAMPLE_SIZE or (seconds_per_row or 0) > 100 * _HASH_S:
        return True
    sample = np.random.default_rng(0).choice(row_count, _SAMPLE_SIZE, replace=False)
    repeats = _SAMPLE_SIZE - 1 - int(row_codes([array.take(sample) for array in arrays]).max())
    copies_per_row = 2 * repeats * row_count / _SAMPLE_SIZE**2  # as in the birthday problem
    return copies_per_row > 0.3


def are_identical(left: Sequence[pa.Array], right: Sequence[pa.Array]) -> bool:
    """Returns whether two sets of columns with the same types have the same rows."""
    return all(_as_bits(a).equals(_as_bits(b)) for a, b in zip(left, right, strict=True))


def _value_codes(array: pa.Array) -> Positions:
    array = _as_bits(array)
    if array.type == pa.list_(pa.int64()) and not array.values.null_count:  # embeddings
        offsets = pa.py_buffer(array.offsets.to_numpy().astype(np.int64) * 8)
        buffers = [array.is_valid().buffers()[1], offsets, pa.py_buffer(array.values.to_numpy())]
        if not array.offset:
            array = pa.Array.from_buffers(pa.large_binary(), len(array), buffers)
    if pa.types.is_nested(array.type):
        array = pa.array(map(repr, array.to_pylist()), pa.large_string())
    return np.asarray(array.dictionary_encode(null_encoding="encode").indices, np.int64)


def _as_bits(array: pa.Array) -> pa.Array:
    bits_type = _bits_type(array.type)
    return array if bits_type == array.type else array.view(bits_type)


def _bits_type(arrow_type: pa.DataType) -> pa.DataType:
    if pa.types.is_map(arrow_type):
        return pa.map_(pa.string(), _bits_type(arrow_type.item_type))
    if pa.types.is_list(arrow_type):
        return pa.list_(_bits_type(arrow_type.value_type))
    return pa.int64() if pa.types.is_floating(arrow_type) else arrow_type

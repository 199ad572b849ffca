"""Products of vectors."""

from __future__ import annotations

import math
from array import array
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import TYPE_CHECKING, Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.language.functions.building import (
    call,
)
from tondo.features.language.functions.lists import concat_list
from tondo.features.language.functions.registry import (
    Overload,
    Unit,
    define,
)

if TYPE_CHECKING:
    from tondo.features.language.expressions import Expr

FloatArray = npt.NDArray[np.float64]
NumericSequence = Sequence[Any] | npt.NDArray[Any]
"""A Python list (from rows) or a NumPy array (from columns)."""
_HINT = "Use two lists of numbers, or two maps of numbers."


def _to_vector_pair(a: NumericSequence, b: NumericSequence) -> tuple[FloatArray, FloatArray] | None:
    try:
        return (_to_float_array(a), _to_float_array(b)) if len(a) == len(b) else None
    except TypeError:  # one of the numbers is null
        return None


def _to_float_array(values: NumericSequence) -> FloatArray:
    return np.asarray(values if isinstance(values, np.ndarray) else array("d", values), np.float64)


def _dot(x: FloatArray, y: FloatArray) -> float:
    # NumPy sums in a fixed order, so results are reproducible. BLAS's order depends on the CPU.
    with np.errstate(all="ignore"):
        return float(np.add.reduce(x * y))


def _rescale(values: FloatArray) -> FloatArray:
    """Scales the values by a power of two, so that their squares neither overflow nor underflow."""
    max_magnitude = float(np.abs(values).max(initial=0.0))
    return np.ldexp(values, -math.frexp(max_magnitude)[1])


def _cosine(a: FloatArray, b: FloatArray) -> float | None:
    x, y = _rescale(a), _rescale(b)
    squared_norm_product = _dot(x, x) * _dot(y, y)
    if not squared_norm_product:
        return None
    similarity = _dot(x, y) / math.sqrt(squared_norm_product)
    return math.copysign(1.0, similarity) if abs(similarity) > 1 else similarity


def _iter_vectors(lists: pa.ListArray) -> Iterator[NumericSequence]:
    if lists.values.null_count:
        return (vector or [] for vector in lists.to_pylist())
    numbers = lists.values.to_numpy()
    return (numbers[start:end] for start, end in pairwise(lists.offsets.to_pylist()))


def _products(function: Callable[[FloatArray, FloatArray], float | None]) -> list[Overload]:
    def row(a: NumericSequence, b: NumericSequence) -> float | None:
        pair = _to_vector_pair(a, b)
        return None if pair is None else function(*pair)

    def column(a: pa.ListArray, b: pa.ListArray) -> pa.Array:
        return pa.array([*map(row, _iter_vectors(a), _iter_vectors(b))], pa.float64())

    def by_key(a: Mapping[str, Any], b: Mapping[str, Any]) -> float | None:
        keys = sorted({*a, *b})  # the order of a sum affects its last bits
        return row([a.get(key, 0) for key in keys], [b.get(key, 0) for key in keys])

    return [
        Overload("list<float>|list<int>, list<float>|list<int> -> float", row, column),
        Overload("map<str,float>|map<str,int>, map<str,float>|map<str,int> -> float", by_key),
    ]


def _as_vector(value: Any) -> Any:
    value = value.tolist() if isinstance(value, np.ndarray) else value
    return concat_list(*value) if isinstance(value, list | tuple) else value


@define(
    *_products(_dot),
    unit=Unit.DOT,
    hint=_HINT,
    examples={"dot(xs, [1, 0, 0.5, 0])": 5.0, "dot(m, m)": 29.0},
)
def dot(a: Any, b: Any) -> Expr:
    """Computes the dot product of two numeric lists, or null if their lengths differ.

    Two maps are aligned by key, and a missing key counts as 0.
    """
    return call("dot", _as_vector(a), _as_vector(b))


@define(*_products(_cosine), hint=_HINT, examples={"cosine(xs, xs)": 1.0, "cosine(m, m)": 1.0})
def cosine(a: Any, b: Any) -> Expr:
    """Computes the cosine similarity of two numeric lists, in [-1, 1].

    The result is null if the lengths differ or either list is a zero vector. Two maps are aligned
    by key, and a missing key counts as 0.
    """
    return call("cosine", _as_vector(a), _as_vector(b))

"""Compiles expressions into vectorized functions over Arrow columns, for batch jobs.

Numeric and timestamp operations use NumPy. String operations, logarithms and parsing reuse the row
compiler's scalar functions, so that both compilers produce identical results.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import ValueStateError
from tondo.features.language.compile_row import scalar_function_for
from tondo.features.language.expressions import (
    Call,
    Col,
    Expr,
    Lit,
    QueryTime,
    Ref,
    uses_query_time,
)
from tondo.features.language.scalar_functions import TIME_PARTS
from tondo.features.language.types import TypedExpr, annotate_types
from tondo.features.language.zones import local_times
from tondo.features.values.dtypes import DType, as_dtype, to_arrow

Array = npt.NDArray[Any]
Mask = npt.NDArray[np.bool_]
NUMPY_DTYPES: dict[DType, Any] = {
    "bool": np.bool_,
    "float": np.float64,
    "int": np.int64,
    "time": np.int64,
}

_VECTOR_TYPES = ("list<float>", "list<int>")


@dataclass(frozen=True, slots=True)
class Column:
    """A computed column with an error mask. Rows that failed are null in ``values``.

    ``errors`` is a mask of the same length, or None if there are no errors.
    """

    values: pa.Array
    errors: Mask | None


@dataclass(frozen=True, slots=True)
class MaskedColumn:
    """A NumPy column with its null and error masks. Masked values are unspecified."""

    values: Array
    nulls: Mask
    errors: Mask


Environment = Mapping[str, MaskedColumn]
ColumnFunction = Callable[[Mapping[str, pa.Array], pa.Array], Column]
_Evaluator = Callable[[Environment, int], MaskedColumn]
_QUERY_TIME_KEY = "\0q"


def compile_columns(expr: Expr, schema: Mapping[str, DType]) -> ColumnFunction:
    """Compiles an expression into a function of (columns by name, query times).

    Query times are ``timestamp[us, UTC]``, and all arrays must have the same length. Compiling can
    raise DefinitionError. The compiled function returns a Column and never raises.
    """
    tree = annotate_types(expr, schema)
    if isinstance(tree.node, (Col, Ref)):
        (name,) = _input_names(tree)
        return lambda columns, q: Column(as_dtype(columns[name], tree.dtype), None)
    evaluate = _compile(tree)
    input_types = {name: schema[name] for name in _input_names(tree)}
    needs_query_time = uses_query_time(expr)

    def run(columns: Mapping[str, pa.Array], q: pa.Array) -> Column:
        cells = {name: from_array(columns[name], dtype) for name, dtype in input_types.items()}
        if needs_query_time:
            cells[_QUERY_TIME_KEY] = from_array(q, "time")
        with np.errstate(all="ignore"):
            return _to_column(evaluate(cells, len(q)), tree.dtype)

    return run


def _input_names(tree: TypedExpr) -> set[str]:
    if isinstance(tree.node, Col):
        return {tree.node.name}
    if isinstance(tree.node, Ref):
        return {f"@{tree.node.name}"}
    return {name for arg in tree.args for name in _input_names(arg)}


def from_array(array: pa.Array | pa.ChunkedArray, dtype: DType) -> MaskedColumn:
    """Converts an Arrow column to NumPy values and a null mask."""
    array = as_dtype(array, dtype)
    nulls = np.asarray(array.is_null().to_numpy(zero_copy_only=False), dtype=bool)
    return MaskedColumn(_to_numpy(array, dtype), nulls, np.zeros(len(array), dtype=bool))


def _to_numpy(array: pa.Array, dtype: DType) -> Array:
    if dtype in _VECTOR_TYPES and not array.values.null_count:
        return _to_vectors(array)
    if dtype not in NUMPY_DTYPES:
        return np.array([*array.to_pylist(), None], dtype=object)[:-1]
    if dtype == "time":
        array = array.cast(pa.int64())
    filled_array = (
        pc.fill_null(array, False if dtype == "bool" else 0) if array.null_count else array
    )
    return np.asarray(filled_array.to_numpy(zero_copy_only=False), dtype=NUMPY_DTYPES[dtype])


def _to_vectors(lists: pa.ListArray) -> Array:
    """Converts numeric lists to NumPy arrays, which use less memory than Python lists."""
    numbers = lists.values.to_numpy()
    vectors = np.empty(len(lists), dtype=object)
    for row, (start, end) in enumerate(pairwise(lists.offsets.to_pylist())):
        vectors[row] = numbers[start:end]
    return vectors


def _to_column(cells: MaskedColumn, dtype: DType) -> Column:
    mask = cells.nulls | cells.errors
    if dtype in NUMPY_DTYPES:
        values = pa.array(cells.values, mask=mask)
        values = values.cast(to_arrow(dtype)) if values.type != to_arrow(dtype) else values
    else:
        items = [
            None if is_masked else value
            for value, is_masked in zip(cells.values, mask, strict=True)
        ]
        values = pa.array(items, type=to_arrow(dtype))
    return Column(values, cells.errors if cells.errors.any() else None)


def _compile(tree: TypedExpr) -> _Evaluator:
    node = tree.node
    if isinstance(node, (Col, Ref)):
        return _compile_column_read(node.name if isinstance(node, Col) else f"@{node.name}")
    if isinstance(node, QueryTime):
        return _compile_column_read(_QUERY_TIME_KEY)
    if isinstance(node, Lit):
        return _compile_constant(node.value, tree.dtype)
    assert isinstance(node, Call)
    evaluators = [_compile(arg) for arg in tree.args]
    operation = _NULL_AWARE_OPS.get(node.op) or _compile_strict(tree)
    return lambda cells, size: operation(*(evaluate(cells, size) for evaluate in evaluators))


def _compile_column_read(name: str) -> _Evaluator:
    return lambda cells, size: cells[name]


def _compile_constant(value: Any, dtype: DType) -> _Evaluator:
    def evaluate(cells: Environment, size: int) -> MaskedColumn:
        numpy_type = NUMPY_DTYPES.get(dtype, object)
        fill_value = value if value is not None else (None if numpy_type is object else 0)
        all_false = np.zeros(size, dtype=bool)
        return MaskedColumn(
            np.full(size, fill_value, dtype=numpy_type), all_false | (value is None), all_false
        )

    return evaluate


def _compile_strict(tree: TypedExpr) -> Callable[..., MaskedColumn]:
    node = tree.node
    assert isinstance(node, Call)
    kernel = _find_kernel(node, tree)
    return _vectorize(kernel) if kernel else _map_rows(scalar_function_for(node, tree), tree.dtype)


def _merge_masks(args: tuple[MaskedColumn, ...]) -> tuple[Mask, Mask]:
    nulls, errors = args[0].nulls, args[0].errors
    for arg in args[1:]:
        nulls, errors = nulls | arg.nulls, errors | arg.errors
    return nulls, errors


def _vectorize(
    kernel: Callable[..., tuple[Array, Mask | None, Mask | None]],
) -> Callable[..., MaskedColumn]:
    def apply(*args: MaskedColumn) -> MaskedColumn:
        nulls, errors = _merge_masks(args)
        values, kernel_nulls, kernel_errors = kernel(*(arg.values for arg in args))
        if kernel_errors is not None:
            errors = errors | (kernel_errors & ~nulls)
        return MaskedColumn(values, nulls if kernel_nulls is None else nulls | kernel_nulls, errors)

    return apply


def _map_rows(function: Callable[..., Any], dtype: DType) -> Callable[..., MaskedColumn]:
    """Wraps a scalar function so that it is applied row by row."""

    def apply(*args: MaskedColumn) -> MaskedColumn:
        nulls, errors = (mask.copy() for mask in _merge_masks(args))
        values = np.zeros(len(nulls), dtype=NUMPY_DTYPES.get(dtype, object))
        columns = [arg.values.tolist() for arg in args]
        for i in np.flatnonzero(~(nulls | errors)):
            try:
                value = function(*(column[i] for column in columns))
            except ValueStateError:
                errors[i] = True
                continue
            if value is None:
                nulls[i] = True
            else:
                values[i] = value
        return MaskedColumn(values, nulls, errors)

    return apply


def _is_null(arg: MaskedColumn) -> MaskedColumn:
    return MaskedColumn(arg.nulls & ~arg.errors, np.zeros_like(arg.nulls), arg.errors)


def _select(mask: Mask, then: MaskedColumn, otherwise: MaskedColumn) -> MaskedColumn:
    return MaskedColumn(
        np.where(mask, then.values, otherwise.values),
        np.where(mask, then.nulls, otherwise.nulls),
        np.where(mask, then.errors, otherwise.errors),
    )


def _fill_null(value: MaskedColumn, fallback: MaskedColumn) -> MaskedColumn:
    return _select(~value.nulls | value.errors, value, fallback)


def _if_else(condition: MaskedColumn, then: MaskedColumn, otherwise: MaskedColumn) -> MaskedColumn:
    result = _select(condition.values & ~condition.nulls, then, otherwise)
    return MaskedColumn(result.values, result.nulls, result.errors | condition.errors)


def _and(a: MaskedColumn, b: MaskedColumn) -> MaskedColumn:
    is_false = (~a.values & ~a.nulls) | (~b.values & ~b.nulls)
    return MaskedColumn(~is_false, (a.nulls | b.nulls) & ~is_false, a.errors | b.errors)


def _or(a: MaskedColumn, b: MaskedColumn) -> MaskedColumn:
    is_true = (a.values & ~a.nulls) | (b.values & ~b.nulls)
    return MaskedColumn(is_true, (a.nulls | b.nulls) & ~is_true, a.errors | b.errors)


_NULL_AWARE_OPS: dict[str, Callable[..., MaskedColumn]] = {
    "and": _and,
    "fill_null": _fill_null,
    "if": _if_else,
    "is_null": _is_null,
    "or": _or,
}

_Kernel = Callable[..., tuple[Array, Mask | None, Mask | None]]


def _find_kernel(node: Call, tree: TypedExpr) -> _Kernel | None:
    source = tree.args[0].dtype
    if node.op == "cast":
        return _CASTS.get((source, tree.dtype))
    if node.op == "sub" and source == "time":
        return _seconds_between
    if source not in NUMPY_DTYPES:
        return None
    table = _INT_OPS if source == "int" else _FLOAT_OPS if source == "float" else {}
    return table.get(node.op) or _GENERIC_OPS.get(node.op)


def _wrap_ufunc(ufunc: Callable[..., Any]) -> _Kernel:
    return lambda *args: (ufunc(*args), None, None)


def _null_on_zero_divisor(ufunc: Callable[..., Any]) -> _Kernel:
    return lambda a, b: (ufunc(a, b), b == 0, None)


def _fail_on_int_min(ufunc: Callable[..., Any]) -> _Kernel:
    """Wraps a ufunc to report an overflow error for the minimum int64 value."""
    return lambda a: (ufunc(a), None, a == np.iinfo(np.int64).min)


def _int_add(a: Array, b: Array) -> tuple[Array, None, Mask]:
    total = a + b
    return total, None, ((a ^ total) & (b ^ total)) < 0


def _int_sub(a: Array, b: Array) -> tuple[Array, None, Mask]:
    difference = a - b
    return difference, None, ((a ^ b) & (a ^ difference)) < 0


def _int_mul(a: Array, b: Array) -> tuple[Array, None, Mask]:
    product = a * b
    divisor = np.where(b == 0, 1, b)
    overflow = (b != 0) & (product // divisor != a)
    return product, None, overflow | _is_negation_overflow(a, b) | _is_negation_overflow(b, a)


def _is_negation_overflow(a: Array, b: Array) -> Mask:
    return np.asarray((a == np.iinfo(np.int64).min) & (b == -1))


def _int_floordiv(a: Array, b: Array) -> tuple[Array, Mask, Mask]:
    return a // np.where(b == 0, 1, b), b == 0, _is_negation_overflow(a, b)


def _int_mod(a: Array, b: Array) -> tuple[Array, Mask, None]:
    return np.mod(a, np.where((b == 0) | (b == -1), 1, b)), b == 0, None


def _seconds_between(a: Array, b: Array) -> tuple[Array, None, Mask]:
    difference, _, overflow = _int_sub(a, b)
    return difference / 1e6, None, overflow


def _sqrt(a: Array) -> tuple[Array, Mask, None]:
    return np.sqrt(a), a < 0, None


def _clip(value: Array, low: Array, high: Array) -> tuple[Array, None, None]:
    return np.where(value < low, low, np.where(value > high, high, value)), None, None


def _is_in(value: Array, *constants: Array) -> tuple[Array, None, None]:
    is_in = np.zeros(len(value), dtype=bool)
    for constant in constants:
        is_in |= value == constant
    return is_in, None, None


_INT_OPS: dict[str, _Kernel] = {
    "abs": _fail_on_int_min(np.abs),
    "add": _int_add,
    "floordiv": _int_floordiv,
    "mod": _int_mod,
    "mul": _int_mul,
    "neg": _fail_on_int_min(np.negative),
    "sub": _int_sub,
}
_FLOAT_OPS: dict[str, _Kernel] = {
    "abs": _wrap_ufunc(np.abs),
    "add": _wrap_ufunc(np.add),
    "ceil": _wrap_ufunc(np.ceil),
    "div": _null_on_zero_divisor(np.true_divide),
    "floor": _wrap_ufunc(np.floor),
    "floordiv": _null_on_zero_divisor(np.floor_divide),
    "mod": _null_on_zero_divisor(np.mod),
    "mul": _wrap_ufunc(np.multiply),
    "neg": _wrap_ufunc(np.negative),
    "sqrt": _sqrt,
    "sub": _wrap_ufunc(np.subtract),
}
_GENERIC_OPS: dict[str, _Kernel] = {
    **{name: _wrap_ufunc(function) for name, function in TIME_PARTS.items()},
    "clip": _clip,
    "eq": _wrap_ufunc(np.equal),
    "ge": _wrap_ufunc(np.greater_equal),
    "gt": _wrap_ufunc(np.greater),
    "in_zone": local_times,
    "is_in": _is_in,
    "le": _wrap_ufunc(np.less_equal),
    "lt": _wrap_ufunc(np.less),
    "ne": _wrap_ufunc(np.not_equal),
    "not": _wrap_ufunc(np.logical_not),
}
_CASTS: dict[tuple[DType, DType], _Kernel] = {
    ("bool", "float"): lambda a: (a.astype(np.float64), None, None),
    ("bool", "int"): lambda a: (a.astype(np.int64), None, None),
    ("int", "float"): lambda a: (a.astype(np.float64), None, None),
    ("int", "time"): lambda a: (a, None, None),
    ("time", "int"): lambda a: (a, None, None),
}

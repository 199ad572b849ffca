"""Compiles expressions into vectorized functions over Arrow columns, for batch jobs.

A function without a column implementation is computed by its row implementation.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.features.errors import ValueStateError
from tondo.features.language.columns import (
    FEW_ROWS,
    NUMPY_DTYPES,
    Mask,
    MaskedColumn,
    Result,
    Values,
    any_of,
    as_arrow,
    from_array,
    storage_type,
    to_numpy,
    to_python,
)
from tondo.features.language.compile_row import bind_parameters, split_arguments
from tondo.features.language.expressions import Col, Expr, Lit, QueryTime, Ref, uses_query_time
from tondo.features.language.functions.registry import Nulls
from tondo.features.language.guards import GUARDING_OPS, unneeded_rows
from tondo.features.language.python_calls import PYTHON_FUNCTION, calls_python
from tondo.features.language.types import NULL, TypedCall, TypedExpr, annotate_types
from tondo.features.values.dtypes import DType, as_dtype, to_arrow


@dataclass(frozen=True, slots=True)
class Column:
    """A computed column with an error mask. Rows that failed are null in ``values``.

    ``errors`` is a mask of the same length, or None if there are no errors.
    """

    values: pa.Array
    errors: Mask | None


Environment = Mapping[str, MaskedColumn]
ColumnFunction = Callable[[Mapping[str, pa.Array], pa.Array], Column]
_Evaluator = Callable[[Environment, int], MaskedColumn]
_QUERY_TIME_KEY, _SKIPPED_KEY = "\0q", "\0skipped"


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
        cells = {
            name: from_array(as_dtype(columns[name], dtype), dtype)
            for name, dtype in input_types.items()
        }
        if needs_query_time:
            cells[_QUERY_TIME_KEY] = from_array(as_dtype(q, "time"), "time")
        with np.errstate(all="ignore"):
            return _to_column(evaluate(cells, len(q)), tree.dtype)

    return run


def compile_masked(expr: Expr, schema: Mapping[str, DType]) -> _Evaluator:
    """Compiles an expression without a query time into a function of (columns, row count)."""
    return _compile(annotate_types(expr, schema))


def _input_names(tree: TypedExpr) -> set[str]:
    if isinstance(tree.node, Col):
        return {tree.node.name}
    if isinstance(tree.node, Ref):
        return {f"@{tree.node.name}"}
    return {name for arg in tree.args for name in _input_names(arg)}


def _to_column(cells: MaskedColumn, dtype: DType) -> Column:
    values = as_arrow(cells.values, cells.nulls | cells.errors)
    values = values.cast(to_arrow(dtype)) if values.type != to_arrow(dtype) else values
    return Column(values, cells.errors if cells.errors.any() else None)


def _compile(tree: TypedExpr) -> _Evaluator:
    node = tree.node
    if isinstance(node, (Col, Ref)):
        return _compile_column_read(node.name if isinstance(node, Col) else f"@{node.name}")
    if isinstance(node, QueryTime):
        return _compile_column_read(_QUERY_TIME_KEY)
    if isinstance(node, Lit):
        return _compile_constant(node.value, "bool" if tree.dtype == NULL else tree.dtype)
    assert isinstance(tree, TypedCall)
    args, params = split_arguments(tree)
    evaluators, operation = [_compile(arg) for arg in args], _compile_operation(tree, params)
    if tree.function is PYTHON_FUNCTION:
        return partial(_evaluate_python_call, operation, evaluators)
    if tree.node.op in GUARDING_OPS and calls_python(tree.node):
        return partial(_evaluate_guarded, tree.node.op, operation, evaluators)
    return lambda cells, size: operation(*(evaluate(cells, size) for evaluate in evaluators))


def _evaluate_guarded(
    op: str,
    operation: Callable[..., MaskedColumn],
    evaluators: Sequence[_Evaluator],
    cells: Environment,
    size: int,
) -> MaskedColumn:
    args = [evaluators[0](cells, size)]
    for evaluate in evaluators[1:]:
        is_skipped = unneeded_rows(op, args)
        if _SKIPPED_KEY in cells:
            is_skipped = is_skipped | cells[_SKIPPED_KEY].errors
        args.append(evaluate({**cells, _SKIPPED_KEY: replace(args[0], errors=is_skipped)}, size))
    return operation(*args)


def _evaluate_python_call(
    operation: Callable[..., MaskedColumn],
    evaluators: Sequence[_Evaluator],
    cells: Environment,
    size: int,
) -> MaskedColumn:
    first, *others = (evaluate(cells, size) for evaluate in evaluators)
    if _SKIPPED_KEY in cells:  # an error prevents the call, and the guard discards that error
        first = replace(first, errors=first.errors | cells[_SKIPPED_KEY].errors)
    return operation(first, *others)


def _compile_column_read(name: str) -> _Evaluator:
    return lambda cells, size: cells[name]


def _compile_constant(value: Any, dtype: DType) -> _Evaluator:
    def evaluate(cells: Environment, size: int) -> MaskedColumn:
        if dtype in NUMPY_DTYPES:
            values = np.full(size, 0 if value is None else value, dtype=NUMPY_DTYPES[dtype])
        else:
            values = pa.repeat(pa.scalar(value, storage_type(dtype)), size)
        return MaskedColumn(values, np.full(size, value is None), np.zeros(size, dtype=bool))

    return evaluate


def _compile_operation(tree: TypedCall, params: tuple[Any, ...]) -> Callable[..., MaskedColumn]:
    row, kernel = bind_parameters(tree.overload.row, params), tree.overload.column
    if kernel is None:
        nodes = [arg.node for arg in tree.args[1:]]
        constants = tuple(
            node.value for node in nodes if isinstance(node, Lit) and node.value is not None
        )
        if constants and len(constants) == len(nodes):  # so that equal strings are computed once
            return lambda first, *_: _map_rows(bind_parameters(row, constants), tree.dtype, first)
        return partial(_map_rows, row, tree.dtype)
    kernel = bind_parameters(kernel, params)
    if tree.function.nulls is Nulls.PROPAGATE:
        return partial(_apply_kernel, kernel, row, tree.dtype)
    return kernel


def _apply_kernel(
    kernel: Callable[..., Any], row: Callable[..., Any], dtype: DType, *args: MaskedColumn
) -> MaskedColumn:
    nulls, errors = any_of(arg.nulls for arg in args), any_of(arg.errors for arg in args)
    result = kernel(*(arg.values for arg in args))
    result = result if isinstance(result, Result) else Result(result)
    values = result.values
    if result.errors is not None:
        errors = errors | (result.errors & ~nulls)
    if result.nulls is not None:
        nulls = nulls | result.nulls
    if not isinstance(values, np.ndarray):
        column = from_array(values, dtype)
        return MaskedColumn(column.values, nulls | column.nulls, errors)
    if result.deferred is not None and result.deferred.any():
        rows = np.flatnonzero(result.deferred & ~(nulls | errors))
        patch = _call_for_each(row, dtype, [arg.values.take(rows) for arg in args])
        values, nulls, errors = values.copy(), nulls.copy(), errors.copy()
        values[rows], nulls[rows], errors[rows] = patch.values, patch.nulls, patch.errors
    return MaskedColumn(values, nulls, errors)


def _map_rows(row: Callable[..., Any], dtype: DType, *args: MaskedColumn) -> MaskedColumn:
    """Applies a row implementation to each row, or to each distinct value of a single string."""
    nulls, errors = any_of(arg.nulls for arg in args), any_of(arg.errors for arg in args)
    is_valid = ~(nulls | errors)
    rows = np.flatnonzero(is_valid)
    if not len(rows):
        return replace(from_array(pa.nulls(len(nulls), storage_type(dtype)), dtype), errors=errors)
    is_string = len(args) == 1 and isinstance(args[0].values, pa.StringArray)
    use_dictionary = is_string and len(rows) > FEW_ROWS
    if len(rows) == len(nulls) and not use_dictionary:
        return _call_for_each(row, dtype, [arg.values for arg in args])
    inputs = [arg.values.take(rows) for arg in args]
    positions = np.zeros(len(nulls), dtype=np.int64)
    if use_dictionary:
        encoded = inputs[0].dictionary_encode()
        inputs, positions[rows] = [encoded.dictionary], to_numpy(encoded.indices)
    else:
        positions[rows] = np.arange(len(rows))
    results = _call_for_each(row, dtype, inputs)
    return MaskedColumn(
        results.values.take(positions if dtype in NUMPY_DTYPES else as_arrow(positions, ~is_valid)),
        nulls | results.nulls[positions],
        errors | (results.errors[positions] & is_valid),
    )


def _call_for_each(row: Callable[..., Any], dtype: DType, inputs: Sequence[Values]) -> MaskedColumn:
    errors = np.zeros(len(inputs[0]), dtype=bool)
    calls = map(row, *map(to_python, inputs))
    results: list[Any] = []
    while len(results) < len(errors):
        try:
            for result in calls:  # continues after the row that failed
                results.append(result)
        except ValueStateError:
            errors[len(results)] = True
            results.append(None)
    return replace(from_array(pa.array(results, storage_type(dtype)), dtype), errors=errors)

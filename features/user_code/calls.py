"""Calls Python functions in their processes, and blocks until they answer.

``dtypes`` are the types that a function receives. Times are integers (µs) here. All calls are
thread-safe, and raise FunctionUnavailable if the function cannot run at all.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextvars import ContextVar
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.user_code.call_counts import record_calls
from tondo.features.user_code.column_run import ColumnRun
from tondo.features.user_code.distinct_rows import (
    Positions,
    are_identical,
    first_positions,
    is_worth_comparing,
    is_worth_deduplicating,
    row_codes,
)
from tondo.features.user_code.failures import FunctionFailed, RowFailure, record_failure
from tondo.features.user_code.interception import INTERCEPTOR, SPOT_CHECKS
from tondo.features.user_code.messages import ColumnResults, RowResult, concatenate, wire_type
from tondo.features.user_code.parallel_run import compute_in_parallel
from tondo.features.user_code.process import CallInterrupted
from tondo.features.user_code.process_cache import current_cache
from tondo.features.user_code.sharing import SHARED_RESULTS
from tondo.features.user_code.sharing import shared_calls as shared_calls
from tondo.features.user_code.specs import FunctionSpec
from tondo.features.user_code.spot_checks import spot_check
from tondo.features.values.dtypes import DType

RowResolver = Callable[[FunctionSpec, tuple[DType, ...], Sequence[Any]], Sequence[Any]]
ROW_RESOLVER: ContextVar[RowResolver | None] = ContextVar("row_resolver", default=None)
"""Replaces ``call_row`` where blocking is not allowed, as on an event loop."""
_MAX_SHARED_CALLS = 32
_MAX_SHARED_BYTES = 1 << 30
"""Beyond this size, arguments and results are not concatenated, as Arrow's offsets may overflow."""
_EarlierCall = tuple[list[pa.Array], ColumnResults]


def call_row(spec: FunctionSpec, dtypes: tuple[DType, ...], values: Sequence[Any]) -> Sequence[Any]:
    """Returns a value for each of the function's results, or raises FunctionFailed."""
    if (resolve := ROW_RESOLVER.get()) is not None:
        return resolve(spec, dtypes, values)
    if (intercept := INTERCEPTOR.get()) is not None:
        arrays = list(map(pa.array, zip(values), map(wire_type, dtypes)))
        (result,) = intercept(spec, dtypes, arrays).rows()
    elif (shared := SHARED_RESULTS.get()) is None:
        (result,) = call_rows(spec, dtypes, [values])
    else:
        key = spec, dtypes, repr(values)
        result = shared[key] = shared.get(key) or call_rows(spec, dtypes, [values])[0]
    record_calls(spec, 1, isinstance(result, RowFailure))
    if isinstance(result, RowFailure):
        record_failure(spec.name, result)
        raise FunctionFailed(result)
    return result


def call_rows(
    spec: FunctionSpec, dtypes: Sequence[DType], rows: Sequence[Sequence[Any]]
) -> list[RowResult]:
    """Returns the results or the failure for each of a few rows."""
    cache = current_cache()
    function = cache.function(spec, tuple(dtypes))
    try:
        with cache.borrow(function) as process:
            return process.call_rows(rows)
    except CallInterrupted as interruption:
        arrays = list(map(pa.array, zip(*rows, strict=True), map(wire_type, dtypes)))
        return ColumnRun(cache, function, arrays).compute(interruption).rows()


def call_columns(
    spec: FunctionSpec, dtypes: tuple[DType, ...], arrays: Sequence[pa.Array]
) -> tuple[list[pa.Array], npt.NDArray[np.bool_]]:
    """Returns an array for each of the function's results, and a mask of the rows that failed."""
    arguments = as_arguments(arrays, dtypes)
    if (intercept := INTERCEPTOR.get()) is not None:
        results = intercept(spec, dtypes, arguments)
    elif (shared := SHARED_RESULTS.get()) is None:
        results = _compute_distinct(spec, dtypes, arguments)
    else:
        results = _compute_shared(spec, dtypes, arguments, shared.setdefault((spec, dtypes), []))
    record_calls(spec, len(arguments[0]), len(results.failures))
    if results.failures:
        record_failure(spec.name, next(iter(results.failures.values())))
    return results.arrays, results.error_mask()


def compute_columns(
    spec: FunctionSpec, dtypes: Sequence[DType], arrays: Sequence[pa.Array]
) -> ColumnResults:
    """Computes every row in order, without reusing results, and returns each row's failure."""
    cache = current_cache()
    function = cache.function(spec, tuple(dtypes))
    return ColumnRun(cache, function, as_arguments(arrays, dtypes)).compute()


def as_arguments(arrays: Sequence[pa.Array], dtypes: Sequence[DType]) -> list[pa.Array]:
    """Casts arrays to the types of the protocol. Integers become floats as with ``float()``."""
    arguments = []
    for array, arrow_type in zip(arrays, map(wire_type, dtypes), strict=True):
        if isinstance(array, pa.ChunkedArray):
            array = array.combine_chunks()
        if array.null_count == len(array):  # a null constant has no meaningful type
            array = pa.nulls(len(array), arrow_type)
        arguments.append(array if array.type == arrow_type else array.cast(arrow_type, safe=False))
    return arguments


def _compute(
    spec: FunctionSpec,
    dtypes: tuple[DType, ...],
    arrays: list[pa.Array],
    codes: Positions | None = None,
) -> ColumnResults:
    cache = current_cache()
    results = compute_in_parallel(cache, cache.function(spec, dtypes), arrays)
    if SPOT_CHECKS.get():
        spot_check(spec, dtypes, arrays, results, codes)
    return results


def _compute_distinct(
    spec: FunctionSpec, dtypes: tuple[DType, ...], arrays: list[pa.Array]
) -> ColumnResults:
    if is_worth_deduplicating(arrays, _seconds_per_row(spec, dtypes)):
        codes = row_codes(arrays)
        if len(rows := first_positions(codes)) < len(codes):
            return _compute(spec, dtypes, [array.take(rows) for array in arrays], codes).take(codes)
    return _compute(spec, dtypes, arrays)


def _compute_shared(
    spec: FunctionSpec, dtypes: tuple[DType, ...], arrays: list[pa.Array], calls: list[_EarlierCall]
) -> ColumnResults:
    for arguments, results in calls:
        if are_identical(arguments, arrays):
            return results
    columns = [array for arguments, results in calls for array in (*arguments, *results.arrays)]
    if sum(array.nbytes for array in (*columns, *arrays)) > _MAX_SHARED_BYTES:
        calls.clear()
    if calls and is_worth_comparing(arrays, _seconds_per_row(spec, dtypes)):
        results = _compute_new_rows(spec, dtypes, arrays, calls)
    else:
        results = _compute_distinct(spec, dtypes, arrays)
    calls.append((arrays, results))
    del calls[:-_MAX_SHARED_CALLS]
    return results


def _compute_new_rows(
    spec: FunctionSpec, dtypes: tuple[DType, ...], arrays: list[pa.Array], calls: list[_EarlierCall]
) -> ColumnResults:
    """Reuses the rows of earlier calls, such as those of features with another ``where``."""
    columns = zip(*(arguments for arguments, _ in calls), arrays, strict=True)
    codes = row_codes(list(map(pa.concat_arrays, columns)))
    known_count, positions = len(codes) - len(arrays[0]), first_positions(codes)
    is_new = positions >= known_count
    new_rows = positions[is_new] - known_count
    new_results = _compute(spec, dtypes, [array.take(new_rows) for array in arrays])
    positions[is_new] = known_count + np.arange(len(new_rows))
    all_results = concatenate([*(results for _, results in calls), new_results])
    return all_results.take(positions[codes[known_count:]])


def _seconds_per_row(spec: FunctionSpec, dtypes: tuple[DType, ...]) -> float | None:
    return current_cache().function(spec, dtypes).sizer.seconds_per_row

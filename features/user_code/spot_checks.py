"""Recomputes some rows of a batch function alone, as a request would. A trial can miss them."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import zip_longest

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.user_code.distinct_rows import Positions
from tondo.features.user_code.failures import FunctionUnavailable, RowFailure
from tondo.features.user_code.findings import HINTS, differ_clearly
from tondo.features.user_code.messages import Batch, ColumnResults
from tondo.features.user_code.process import CallInterrupted
from tondo.features.user_code.process_cache import current_cache
from tondo.features.user_code.specs import FunctionSpec
from tondo.features.values.dtypes import DType

_SPREAD_ROWS, _ROWS_PER_GROUP, _MAX_BATCHES = 32, 8, 32
_FIRST_ROWS, _MAX_S = 4, 2.0
"""The first rows are always checked, and show how many of the others fit into this time."""


def spot_check(
    spec: FunctionSpec,
    dtypes: tuple[DType, ...],
    arrays: Sequence[pa.Array],
    results: ColumnResults,
    codes: Positions | None = None,
) -> None:
    """Raises FunctionUnavailable if a result depends on its batch.

    If repeated rows were removed, ``codes`` has the position of each original row.
    """
    if all(batch.size == 1 for batch in results.batches):
        return
    cache, rows = current_cache(), _choose_rows(results, codes)
    function = cache.function(spec, dtypes)
    start, stop, seconds = 0, _FIRST_ROWS, 0.0
    while len(part := rows[start:stop]):
        alone = None
        with suppress(CallInterrupted), cache.borrow(function) as process:
            start_time = time.monotonic()
            alone = process.call_columns([array.take(part) for array in arrays], step=1)
        seconds += time.monotonic() - start_time
        if alone is not None:
            _require_equal(spec, alone, results.take(part))
        start, stop = stop, int(stop * _MAX_S / seconds)


def _require_equal(spec: FunctionSpec, alone: ColumnResults, together: ColumnResults) -> None:
    for expected, actual in zip(alone.rows(), together.rows(), strict=True):
        if expected == actual or isinstance(expected, RowFailure):
            continue
        if differ_clearly(expected, actual):
            # It shows no values, because the reader of a shared view may not see its events.
            raise FunctionUnavailable(
                f"function {spec.name} depends on its batch: a row gave "
                f"{'null' if actual == (None,) else 'one result'} among other rows, "
                "but another result alone",
                HINTS["batch"],
            )


def _choose_rows(results: ColumnResults, codes: Positions | None) -> Positions:
    """Takes rows from each group in turn, so that even the first few are varied."""
    row_count = len(results.arrays[0])
    random, is_valid = np.random.default_rng(row_count), ~results.error_mask()
    if results.failures:
        valid_rows = np.flatnonzero(is_valid)
        spread = valid_rows[_spread(random, len(valid_rows), _SPREAD_ROWS)]
    else:
        spread = _spread(random, row_count, _SPREAD_ROWS)
    missing = np.flatnonzero(_missing_mask(results) & is_valid)
    groups = [missing[_spread(random, len(missing), _ROWS_PER_GROUP)], spread]
    if codes is not None:  # one wrong result may stand for most of the rows
        groups.append(codes[_spread(random, len(codes), _ROWS_PER_GROUP)])
    groups += _rows_by_batch(random, results.batches, spread)
    rows = (row for turn in zip_longest(*groups) for row in turn if row is not None)
    return np.array([row for row in dict.fromkeys(rows) if is_valid[row]], np.int64)


def _missing_mask(results: ColumnResults) -> npt.NDArray[np.bool_]:
    """Marks null and NaN results, since they are how libraries report a wrong guess."""
    is_missing = np.zeros(len(results.arrays[0]), bool)
    for array in results.arrays:
        if pa.types.is_floating(array.type):
            is_missing |= np.isnan(array.to_numpy(zero_copy_only=False))
        elif array.null_count:
            is_missing |= array.is_null().to_numpy(zero_copy_only=False)
    return is_missing


def _rows_by_batch(
    random: np.random.Generator, batches: Sequence[Batch], chosen: Positions
) -> Iterator[Positions]:
    """Yields several rows of batches with an unusual result type, and one of those without any."""
    by_type: dict[str, list[Batch]] = {}
    for batch in batches:
        if batch.size > 1:
            by_type.setdefault(batch.result_type, []).append(batch)
    groups = sorted(by_type.values(), key=lambda group: sum(batch.size for batch in group))
    for group in groups:
        for index in _spread(random, len(group), _MAX_BATCHES):
            start, size, _ = group[index]
            if group is not groups[-1]:
                yield start + _spread(random, size, _ROWS_PER_GROUP)
            elif not ((start <= chosen) & (chosen < start + size)).any():
                yield start + _spread(random, size, 1)


def _spread(random: np.random.Generator, total: int, count: int) -> Positions:
    """Returns a position in each of ``count`` equal parts of a range, in random order."""
    if total <= count:
        return random.permutation(total)
    bounds = np.arange(count + 1) * total // count
    return random.permutation(random.integers(bounds[:-1], bounds[1:]))

"""Recomputes a few rows of a large batch alone, as a request would, since a trial can miss them."""

from __future__ import annotations

import time
from collections.abc import Sequence

import numpy as np
import pyarrow as pa

from tondo.features.user_code.failures import FunctionUnavailable, RowFailure
from tondo.features.user_code.findings import HINTS, differ_clearly
from tondo.features.user_code.messages import ColumnResults, to_rows
from tondo.features.user_code.process import CallInterrupted
from tondo.features.user_code.process_cache import current_cache
from tondo.features.user_code.specs import FunctionSpec
from tondo.features.values.dtypes import DType

_MIN_ROWS, _CHECKED_ROWS, _TIME_SHARE = 500, 8, 0.02


def spot_check(
    spec: FunctionSpec,
    dtypes: tuple[DType, ...],
    arrays: Sequence[pa.Array],
    results: ColumnResults,
    seconds: float,
) -> None:
    """Raises FunctionUnavailable if a result depends on its batch, which took ``seconds``.

    A check that exceeds its share of the time is paid for by skipping later ones.
    """
    if not spec.is_batch or spec.batch_size == 1 or len(arrays[0]) < _MIN_ROWS:
        return
    cache = current_cache()
    function = cache.function(spec, dtypes)
    function.check_budget_s += _TIME_SHARE * seconds
    if function.check_budget_s <= 0:
        return
    deadline = time.monotonic() + function.check_budget_s
    for row in _choose_rows(results):
        try:
            with cache.borrow(function) as process:
                (alone,) = process.call_rows(to_rows([array.slice(row, 1) for array in arrays]))
        except CallInterrupted:
            break
        (in_batch,) = to_rows([array.slice(row, 1) for array in results.arrays])
        if not isinstance(alone, RowFailure) and differ_clearly(alone, in_batch):
            # It shows no values, because the reader of a shared view may not see its events.
            raise FunctionUnavailable(
                f"function {spec.name} depends on its batch: a row gave "
                f"{'null' if in_batch == (None,) else 'one result'} among {len(arrays[0]):,} rows, "
                "but another result alone",
                HINTS["batch"],
            )
        if time.monotonic() > deadline:
            break
    function.check_budget_s = min(0.0, deadline - time.monotonic())


def _choose_rows(results: ColumnResults) -> list[int]:
    """Puts null and NaN results first, since they are how libraries report a wrong guess."""
    row_count = len(results.arrays[0])
    is_missing, random = np.zeros(row_count, bool), np.random.default_rng(row_count)
    for array in results.arrays:
        if array.null_count or pa.types.is_floating(array.type):
            is_missing |= array.is_null(nan_is_null=True).to_numpy(zero_copy_only=False)
    missing = np.flatnonzero(is_missing & ~results.error_mask())
    rows = random.choice(missing, min(len(missing), _CHECKED_ROWS - 3), replace=False).tolist()
    rows += random.integers(row_count, size=_CHECKED_ROWS - len(rows)).tolist()
    return [row for row in rows if row not in results.failures]

"""Spreads a long call over several processes."""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed

import pyarrow as pa

from tondo.features.user_code.column_run import ColumnRun
from tondo.features.user_code.messages import ColumnResults, concatenate
from tondo.features.user_code.process_cache import MAX_PROCESSES, CachedFunction, ProcessCache

_PROBE_ROWS = 1_200
"""Enough rows for the batch size to grow, so that fixed costs do not dominate the estimate."""
_MAX_TOTAL_BYTES = 1_000_000_000
"""Extra copies of a loaded function are started only while all of them fit into this memory."""


def compute_in_parallel(
    cache: ProcessCache, function: CachedFunction, arrays: Sequence[pa.Array]
) -> ColumnResults:
    """Computes all rows, in as many processes as are worth starting."""
    if len(arrays[0]) <= _PROBE_ROWS:
        return ColumnRun(cache, function, arrays).compute()
    probe = ColumnRun(cache, function, [array[:_PROBE_ROWS] for array in arrays]).compute()
    row_count = len(arrays[0]) - _PROBE_ROWS
    size = -(-row_count // _choose_process_count(function, row_count))
    runs = [
        ColumnRun(cache, function, [array.slice(start, size) for array in arrays])
        for start in range(_PROBE_ROWS, len(arrays[0]), size)
    ]
    if len(runs) == 1:
        return concatenate([probe, runs[0].compute()])
    with ThreadPoolExecutor(len(runs)) as threads:
        try:
            futures = [threads.submit(run.compute) for run in runs]
            for future in as_completed(futures):
                future.result()
        finally:
            for run in runs:  # after a failure or Ctrl-C, the others stop at their next batch
                run.is_cancelled = True
    return concatenate([probe, *(future.result() for future in futures)])


def _choose_process_count(function: CachedFunction, row_count: int) -> int:
    seconds = row_count * (function.sizer.seconds_per_row or 0.0)
    by_time = int(seconds / function.load_s)
    by_memory = _MAX_TOTAL_BYTES // max(1, function.loaded_bytes)
    # In a Ray task, Arrow counts only the task's CPUs.
    return max(1, min(by_time, by_memory, MAX_PROCESSES, int(pa.cpu_count())))

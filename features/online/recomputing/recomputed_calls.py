"""Calls Python functions for a consistency check, and records which of them cannot be trusted."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager

import numpy as np
import pyarrow as pa

from tondo.features.system.lazy_module import LazyModule
from tondo.features.user_code.distinct_rows import Positions
from tondo.features.user_code.failures import FunctionUnavailable
from tondo.features.user_code.interception import intercepted
from tondo.features.user_code.messages import ColumnResults, concatenate, to_rows
from tondo.features.user_code.recent_results import RecentResults
from tondo.features.user_code.specs import FunctionSpec
from tondo.features.values.dtypes import DType

_calls = LazyModule("tondo.features.user_code.calls")  # features without user code never need it
_process_cache = LazyModule("tondo.features.user_code.process_cache")
_SAMPLE_ROWS, _MAX_SAMPLED_CALLS = 16, 4
_MAX_SMALL_BATCHES = 1_000


class RecomputedCalls:
    """The calls of one check. The functions in ``unbatched`` get single rows, or small batches.

    Attributes:
        unstable: The functions that gave different results for the same arguments.
        interrupted: The functions that hung, crashed or ran out of memory for some row.
    """

    def __init__(self, unbatched: Collection[FunctionSpec] = ()) -> None:
        self._unbatched = unbatched
        self.unstable: set[FunctionSpec] = set()
        self.interrupted: set[FunctionSpec] = set()
        self._unavailable: dict[FunctionSpec, FunctionUnavailable] = {}
        self._call_counts: Counter[FunctionSpec] = Counter()

    @contextmanager
    def active(self) -> Iterator[None]:
        """Makes this thread's calls in new processes, so that nothing loaded earlier is reused."""
        with _process_cache.fresh_processes(), intercepted(RecentResults(self._compute)):
            yield

    def _compute(
        self, spec: FunctionSpec, dtypes: tuple[DType, ...], arrays: Sequence[pa.Array]
    ) -> ColumnResults:
        if spec in self._unavailable:
            raise self._unavailable[spec]
        rows = np.arange(len(arrays[0]))[::-1]  # not the order in which they were first computed
        batch_count = min(len(rows), _MAX_SMALL_BATCHES) if spec in self._unbatched else 1
        self._call_counts[spec] += 1
        try:
            results = _compute_batches(spec, dtypes, arrays, np.array_split(rows, batch_count))
            results = results.take(rows)
            if self._call_counts[spec] <= _MAX_SAMPLED_CALLS:
                self._repeat_sample(spec, dtypes, arrays, results)
        except FunctionUnavailable as error:
            self._unavailable[spec] = error
            raise
        if _interrupted_rows(results):
            self.interrupted.add(spec)
        return results

    def _repeat_sample(
        self,
        spec: FunctionSpec,
        dtypes: tuple[DType, ...],
        arrays: Sequence[pa.Array],
        results: ColumnResults,
    ) -> None:
        """Computes some rows again, each alone and then all together, and compares the results."""
        rows = np.delete(np.arange(len(arrays[0])), [*_interrupted_rows(results)])
        if not len(rows):
            return
        sample = rows[:: -(-len(rows) // _SAMPLE_ROWS)]
        batches = [*np.split(sample, len(sample)), np.tile(sample, 2)]
        repeated = _compute_batches(spec, dtypes, arrays, batches)
        expected = results.take(np.concatenate(batches))
        pairs = enumerate(zip(to_rows(repeated.arrays), to_rows(expected.arrays), strict=True))
        if {row for row, (a, b) in pairs if repr(a) != repr(b)} - _interrupted_rows(repeated):
            self.unstable.add(spec)


def _compute_batches(
    spec: FunctionSpec,
    dtypes: tuple[DType, ...],
    arrays: Sequence[pa.Array],
    batches: Sequence[Positions],
) -> ColumnResults:
    return concatenate(
        [
            _calls.compute_columns(spec, dtypes, [array.take(rows) for array in arrays])
            for rows in batches
        ]
    )


def _interrupted_rows(results: ColumnResults) -> set[int]:
    return {row for row, failure in results.failures.items() if failure.ended_process}

"""Tells an event that makes a function hang or crash from a function that does so for all events.

A stream's batches are often a single event, which fails alone in either case. So the function is
also called with a *canary*: arguments that it has computed before.
"""

from __future__ import annotations

import time
from collections.abc import Sequence

import numpy as np
import pyarrow as pa

from tondo.features.system.lazy_module import LazyModule
from tondo.features.user_code.failures import FunctionUnavailable, TooManyFailures
from tondo.features.user_code.messages import ColumnResults, concatenate
from tondo.features.user_code.specs import FunctionSpec
from tondo.features.values.dtypes import DType

_calls = LazyModule("tondo.features.user_code.calls")  # features without user code never need it
_MAX_WAIT_FOR_CANARY_S = 600.0
"""After this time without any success, a few events must no longer hold back their view."""
_Function = tuple[FunctionSpec, tuple[DType, ...]]


class OutageDetector:
    """Computes functions, and blames a hang or crash on a row only while other rows succeed."""

    def __init__(self) -> None:
        self._canaries: dict[_Function, list[pa.Array]] = {}
        self._failing_since: dict[_Function, float] = {}

    def __call__(
        self, spec: FunctionSpec, dtypes: tuple[DType, ...], arrays: Sequence[pa.Array]
    ) -> ColumnResults:
        """Returns a function's results. Raises FunctionUnavailable during an outage."""
        function, size = (spec, dtypes), len(arrays[0])
        try:
            results = self._compute(function, arrays)
        except TooManyFailures:
            if size == 1 or not self._works(function, [array[-1:] for array in arrays]):
                raise
            halves = slice(size // 2), slice(size // 2, size)
            return concatenate([self(spec, dtypes, [a[half] for a in arrays]) for half in halves])
        suspects = [row for row, failure in results.failures.items() if failure.ended_process]
        if not suspects:
            return results
        if self._works(function):
            return self._retry(function, arrays, results, suspects)
        failing_s = time.monotonic() - self._failing_since.setdefault(function, time.monotonic())
        if function in self._canaries or failing_s < _MAX_WAIT_FOR_CANARY_S:
            raise FunctionUnavailable(
                f"{results.failures[suspects[0]].message}, and works for no other event",
                "Fix the function or what it depends on, or raise time_limit= or memory=.",
            )
        return results

    def _compute(self, function: _Function, arrays: Sequence[pa.Array]) -> ColumnResults:
        results: ColumnResults = _calls.compute_columns(*function, arrays)
        if len(rows := np.flatnonzero(~results.error_mask())):
            self._canaries[function] = [array.take(rows[-1:]) for array in arrays]
        return results

    def _works(self, function: _Function, default_canary: list[pa.Array] | None = None) -> bool:
        canary = self._canaries.get(function, default_canary)
        return canary is not None and not self._compute(function, canary).failures

    def _retry(
        self,
        function: _Function,
        arrays: Sequence[pa.Array],
        results: ColumnResults,
        rows: list[int],
    ) -> ColumnResults:
        """Computes rows again, since an outage may have ended just before the canary ran."""
        retries = [self._compute(function, [a.slice(row, 1) for a in arrays]) for row in rows]
        order = np.arange(len(arrays[0]))
        order[rows] = len(order) + np.arange(len(rows))
        return concatenate([results, *retries]).take(order)

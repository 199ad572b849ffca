"""Calls a head's Python functions without holding up the processor."""

from __future__ import annotations

from collections.abc import Sequence

import pyarrow as pa

from tondo.features.stream.joins import Unlock
from tondo.features.user_code.failures import RowFailure
from tondo.features.user_code.messages import ColumnResults
from tondo.features.user_code.recent_results import RecentResults
from tondo.features.user_code.specs import FunctionSpec
from tondo.features.values.dtypes import DType


class HeadCalls:
    """A head's ``Interceptor``. All heads of a partition share ``results``.

    Attributes:
        last_function: The name of the function that is running, or that ran last.
        failures: One failure of each function that had any, until the caller clears them.
    """

    def __init__(self, results: RecentResults, unlock: Unlock) -> None:
        self._results, self._unlock = results, unlock
        self.last_function = ""
        self.failures: dict[FunctionSpec, RowFailure] = {}

    def __call__(
        self, spec: FunctionSpec, dtypes: tuple[DType, ...], arrays: Sequence[pa.Array]
    ) -> ColumnResults:
        """Returns a function's results. Raises FunctionUnavailable."""
        self.last_function = spec.name
        results = self._results(spec, dtypes, arrays, self._unlock)
        if results.failures:
            self.failures.setdefault(spec, next(iter(results.failures.values())))
        return results

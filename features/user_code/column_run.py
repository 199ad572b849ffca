"""Computes many rows in batches, and finds the rows that make a function hang or crash."""

from __future__ import annotations

import time
from collections.abc import Sequence
from concurrent.futures import CancelledError
from functools import cached_property
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from tondo.features.user_code.distinct_rows import Positions, row_codes
from tondo.features.user_code.failures import RowFailure, TooManyFailures
from tondo.features.user_code.messages import ColumnResults, concatenate, wire_type
from tondo.features.user_code.process import CallInterrupted
from tondo.features.user_code.process_cache import CachedFunction, ProcessCache

_MAX_BLAMED_ROWS, _MAX_BLAMED_IN_A_ROW, _MAX_UNEXPLAINED = 20, 5, 30
_ROWS_PER_EXTRA_FAILURE = 1_000
_MAX_LOST_S = 60.0
"""Failures may waste this much time, plus as much as the successful rows took."""
_SEARCH_FANOUT = 256
"""A suspect batch is retried in this many calls, since every round may cost a whole timeout."""
_HINT = "Fix the function, skip such rows with .where() or when(), or raise time_limit= or memory=."


class _Task(NamedTuple):
    rows: Positions
    is_suspect: bool = False


class ColumnRun:
    """One call for many rows. A row is blamed only if it also fails alone in a new process."""

    def __init__(
        self, cache: ProcessCache, function: CachedFunction, arrays: Sequence[pa.Array]
    ) -> None:
        self._cache, self._function, self._arrays = cache, function, arrays
        self._tasks: list[_Task] = []  # a stack
        self._rows: list[Positions] = []
        self._results: list[ColumnResults] = []
        self._unexplained: list[RowFailure] = []
        self._succeeded = self._blamed = self._blamed_in_a_row = 0
        self._lost_s = 0.0
        self.is_cancelled = False

    def compute(self, interruption: CallInterrupted | None = None) -> ColumnResults:
        """Returns all results, or raises FunctionUnavailable.

        ``interruption`` is the outcome of an earlier request with exactly these rows.
        """
        rows = np.arange(len(self._arrays[0]))
        if interruption is None:
            self._tasks.append(_Task(rows))
        else:
            self._narrow_down(rows, interruption)
        while self._tasks:
            if self.is_cancelled:
                raise CancelledError
            rows, is_suspect = self._tasks.pop()
            if len(rows):
                size = len(rows) if is_suspect else self._function.sizer.size
                self._tasks.append(_Task(rows[size:]))
                self._run(rows[:size], is_suspect)
        if self._unexplained:
            failure = self._unexplained[0]
            cause = " (a leak, or too large a batch)" * (failure.kind == "memory")
            self._function.report_restart(failure.message + cause)
        results = concatenate(self._results or [self._nulls(0)])
        if not self._blamed:
            return results
        rows = np.concatenate(self._rows)
        batches = [batch._replace(start=int(rows[batch.start])) for batch in results.batches]
        return results.take(np.argsort(rows))._replace(batches=batches)

    def _run(self, rows: Positions, is_suspect: bool) -> None:
        is_contiguous = rows[-1] - rows[0] + 1 == len(rows)
        arrays = [
            array.slice(rows[0], len(rows)) if is_contiguous else array.take(rows)
            for array in self._arrays
        ]
        is_alone = is_suspect and len(rows) == 1
        step = -(-len(rows) // _SEARCH_FANOUT) if is_suspect else None
        borrow_time = time.monotonic()
        try:
            with self._cache.borrow(self._function, fresh=is_alone) as process:
                start_time = time.monotonic()
                results = process.call_columns(arrays, step=step)
                seconds = time.monotonic() - start_time
        except CallInterrupted as interruption:
            self._lost_s += time.monotonic() - borrow_time
            if is_alone:
                self._blame(int(rows[0]), interruption.failure)
            else:
                self._narrow_down(rows, interruption)
            self._check_interruptions(interruption.failure)
            return
        if not is_suspect:
            byte_count = sum(array.nbytes for array in (*arrays, *results.arrays))
            self._function.sizer.record_success(len(rows), seconds, byte_count)
        self._rows.append(rows)
        self._results.append(results)
        self._succeeded += len(rows) - len(results.failures)
        self._blamed_in_a_row = 0
        self._lost_s += -seconds if self._succeeded else seconds
        if not self._succeeded and self._lost_s > _MAX_LOST_S and self._has_rows_left():
            failure = self._results[0].failures[0]
            raise TooManyFailures(f"stopped because every row so far has failed: {failure}", _HINT)

    def _narrow_down(self, rows: Positions, interruption: CallInterrupted) -> None:
        """Schedules the rows of an interrupted request again, with the suspects apart."""
        self._unexplained.append(interruption.failure)
        suspects = range(1) if len(rows) == 1 else interruption.rows
        if suspects is None:
            self._function.sizer.limit(len(rows) // 2)
            self._tasks.append(_Task(rows))
            return
        if interruption.failure.kind == "memory":
            self._function.sizer.limit(len(rows))
        elif len(suspects) > 1:
            self._function.sizer.limit(len(suspects))
        before, during, after = np.split(rows, [suspects.start, suspects.stop])
        self._tasks += [_Task(after), _Task(during, is_suspect=True), _Task(before)]

    def _blame(self, row: int, failure: RowFailure) -> None:
        """Fails a row, and all remaining rows with the same arguments."""
        is_equal = self._codes == self._codes[row]
        rows = np.concatenate([[row], *(task.rows[is_equal[task.rows]] for task in self._tasks)])
        self._tasks = [task._replace(rows=task.rows[~is_equal[task.rows]]) for task in self._tasks]
        self._rows.append(rows)
        failures = dict.fromkeys(range(len(rows)), failure)
        self._results.append(ColumnResults(self._nulls(len(rows)).arrays, failures))
        self._blamed += 1
        self._blamed_in_a_row += 1
        self._unexplained.clear()
        self._function.sizer.lift_limit()

    def _check_interruptions(self, failure: RowFailure) -> None:
        allowance = self._succeeded // _ROWS_PER_EXTRA_FAILURE
        is_too_slow = self._lost_s > _MAX_LOST_S and (
            self._blamed > 2 or len(self._unexplained) > 9
        )
        if self._has_rows_left() and (
            is_too_slow
            or self._blamed > _MAX_BLAMED_ROWS + allowance
            or self._blamed_in_a_row > _MAX_BLAMED_IN_A_ROW
            or len(self._unexplained) > _MAX_UNEXPLAINED + allowance
        ):
            raise TooManyFailures(f"{failure.message} for too many rows", _HINT)

    def _has_rows_left(self) -> bool:
        return any(len(task.rows) for task in self._tasks)

    @cached_property
    def _codes(self) -> Positions:
        return row_codes(self._arrays)

    def _nulls(self, row_count: int) -> ColumnResults:
        fields = self._function.spec.results
        return ColumnResults([pa.nulls(row_count, wire_type(field.dtype)) for field in fields], {})

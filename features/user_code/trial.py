"""Tries a function on sample rows, to find out whether it depends only on its arguments.

Each row's result when it is computed alone is the reference, since that is what a request gets.
"""

from __future__ import annotations

import ast
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

import numpy as np
import orjson
import pyarrow as pa

from tondo.features.durations import SECOND
from tondo.features.findings import Finding as Finding
from tondo.features.user_code.bundles import CODE, MANIFEST
from tondo.features.user_code.calls import as_arguments
from tondo.features.user_code.clock_calls import clock_calls
from tondo.features.user_code.code_constants import with_code_constants
from tondo.features.user_code.distinct_rows import (
    Positions,
    are_identical,
)
from tondo.features.user_code.failures import FunctionUnavailable, RowFailure
from tondo.features.user_code.findings import (
    dependency_findings,
    finding,
    format_call,
    format_difference,
    is_rounding_difference,
    normalization_findings,
)
from tondo.features.user_code.locations import bundle_folder
from tondo.features.user_code.messages import ColumnResults, concatenate, to_rows
from tondo.features.user_code.process import CallInterrupted, FunctionProcess, TrialConditions
from tondo.features.user_code.specs import FunctionSpec
from tondo.features.user_code.trial_batches import leading_rows, repeated_rows, with_edge_numbers
from tondo.features.user_code.varied_rows import varied_rows
from tondo.features.values.dtypes import DType

MAX_TRIAL_ROWS = 2_000
_PREFERRED_ROWS, _MIN_ROWS = 32, 3
_GENERATED_TIME_LIMIT = 2 * SECOND
_PASS_S, _SLOW_PASS_S = 0.2, 1.0
"""The time for one pass over the sample, and the time for reaching the preferred row count."""
_LEAK_ROUNDS, _LEAK_ROUND_S, _LEAK_ROUND_ROWS, _LEAK_BYTES = 4, 0.05, 5_000, 200_000
_MAX_RESTARTS = 12
_LARGE_BATCH_ROWS, _LARGE_BATCH_BYTES = 16_384, 2 << 20
_SHIFT_S = ((11_114 * 24 + 7) * 60 + 23) * 60 + 11
"""About 30 years, which changes every calendar part and passes the times in most samples."""
_NORMAL = TrialConditions()
_VARIED = TrialConditions(clock_shift_s=_SHIFT_S, hash_seed=1, time_zone="XXX-13:45")
_CLOCK_SHIFTS_S = (-_SHIFT_S, *((26 * 24 + 5) * 3_600 * step for step in range(1, 15)))
"""Further dates, so that a check for a month, a weekend or the night flips at one of them."""
_MAX_CLOCK_SEARCH_S = 10.0
_HASH_SEEDS, _MAX_SEED_SEARCH_S = range(2, 8), 1.0
"""Further seeds, because two strings in a set have the same order for half of all seeds."""
_SITUATIONS = {
    "repeat": ("is not deterministic", "at first", "the second time"),
    "order": ("depends on the order of rows", "at first", "in another order"),
    "batch": ("depends on its batch", "alone", "in a batch"),
    "process": ("is not deterministic", "in one process", "in a new one"),
    "clock": ("depends on the clock", "now", "at another date"),
    "hash_seed": ("depends on Python's hash seed", "with one seed", "with another"),
    "time_zone": ("depends on the local time zone", "in UTC", "in another zone"),
}


@dataclass(slots=True)
class TrialReport:
    """The outcome of a trial. ``row_count`` is the number of distinct rows that were tried."""

    refusals: list[Finding] = field(default_factory=list)
    warnings: list[Finding] = field(default_factory=list)
    row_count: int = 0
    pickled_modules: set[str] = field(default_factory=set)
    fails_on_all_rows: bool = False


class _Refused(Exception):
    """Ends a trial. Its argument is the finding."""


def try_function(
    spec: FunctionSpec,
    dtypes: Sequence[DType],
    arrays: Sequence[pa.Array],
    generated: Sequence[pa.Array] = (),
) -> TrialReport:
    """Tries a function in new processes, and stops at the first reason to refuse it.

    ``arrays`` are sample arguments, as for ``call_columns``. A slow function gets fewer of the
    rows, and without any rows, the function is only loaded. ``generated`` rows may be invalid, so
    they count only if their results depend on the batch.
    """
    trial = _Trial(spec, dtypes, as_arguments(arrays, dtypes))
    try:
        trial.run()
        if trial.report.row_count and spec.is_batch and spec.batch_size != 1:
            trial.check_unusual_batches(as_arguments(generated, dtypes) if generated else [])
    except _Refused as refusal:
        trial.report.refusals.append(refusal.args[0])
    except FunctionUnavailable as error:
        trial.report.refusals.append(Finding("function-unusable", error.what, error.hint))
    finally:
        trial.end_process()
    return trial.report


def _uses_sets(spec: FunctionSpec) -> bool:
    return any(
        isinstance(node, ast.Set | ast.SetComp) or getattr(node, "id", "") in ("set", "frozenset")
        for file in (bundle_folder(spec.digest) / CODE).rglob("*.py")
        for node in ast.walk(ast.parse(file.read_bytes()))
    )


class _Trial:
    def __init__(self, spec: FunctionSpec, dtypes: Sequence[DType], arrays: list[pa.Array]) -> None:
        self.report = TrialReport()
        self._spec, self._dtypes = spec, dtypes
        rows = varied_rows(arrays, MAX_TRIAL_ROWS)
        self._arrays = [array.take(rows) for array in arrays]
        self._process: FunctionProcess | None = None
        self._conditions, self._restarts, self._read_clock = _NORMAL, 0, False
        self._seconds_per_row = 0.0

    def run(self) -> None:
        self._start_process(_NORMAL)
        if not len(self._arrays[0]):
            return
        self._reference = self._compute_reference()
        self.report.row_count = len(self._reference.arrays[0])
        self._rows = np.arange(self.report.row_count)
        self._require_equal("repeat", self._rows)
        self._require_equal("order", self._rows[::-1])
        if self._spec.is_batch and self._spec.batch_size != 1:
            self._check_batches()
        self._check_failures()
        self._check_memory_growth()
        self._check_other_processes()
        self._check_clock_calls()

    def check_unusual_batches(self, generated: list[pa.Array]) -> None:
        """Reports only differences, since the function may never get such rows or batches.

        It replaces the sample and reuses the last process, so it must be the last check.
        """
        assert self._process is not None
        time_limit = min(self._spec.time_limit, _GENERATED_TIME_LIMIT)
        valid_rows = self._rows[~self._reference.error_mask()][:_PREFERRED_ROWS]
        sample = [
            array.take(valid_rows if len(valid_rows) else self._rows) for array in self._arrays
        ]
        is_running = True
        edges = with_edge_numbers(sample, self._dtypes)
        constants = with_code_constants(self._spec.digest, sample, self._dtypes)
        for arrays in filter(None, (sample, generated, edges, constants)):
            if not is_running:
                self._start_process(self._conditions)
            process, observations = self._process, self._process.observations
            process.spec, is_running = replace(self._spec, time_limit=time_limit), False
            with suppress(CallInterrupted):
                rows = self._replace_sample(sample, arrays)
                if arrays is sample:
                    self._check_large_batches(rows)
                elif len(rows):
                    for batch in (rows, rows[::-1], *self._batches_by_first_row(rows)):
                        self._require_equal_together(batch)
                is_running = True
            process.observations = observations

    def _replace_sample(self, sample: list[pa.Array], arrays: list[pa.Array]) -> Positions:
        """Computes one sample row and the new rows alone, and returns those that succeed."""
        positions = varied_rows(arrays, max(_MIN_ROWS, int(_SLOW_PASS_S / self._seconds_per_row)))
        pairs = zip(sample, arrays, strict=True)
        self._arrays = [pa.concat_arrays([real[:1], new.take(positions)]) for real, new in pairs]
        self._reference = self._send(np.arange(len(self._arrays[0])), 1)
        return np.flatnonzero(~self._reference.error_mask())

    def _batches_by_first_row(self, rows: Positions) -> list[Positions]:
        return [np.append(row, rows) for row in leading_rows(self._reference) if row != rows[0]]

    def _check_large_batches(self, rows: Positions) -> None:
        """Grows a batch of repeated rows for as long as it is likely to stay within the limits."""
        limit = min(_LARGE_BATCH_ROWS, int(_LARGE_BATCH_BYTES / self._bytes_per_row()))
        size, next_size = len(rows), min(limit, int(_SLOW_PASS_S / self._seconds_per_row))
        while 0 < 2 * size <= next_size:
            size, start_time = next_size, time.monotonic()
            self._require_equal_together(repeated_rows(rows, size))
            next_size = min(limit, int(size * _SLOW_PASS_S / (time.monotonic() - start_time)))

    def _require_equal_together(self, rows: Positions) -> None:
        if difference := self._compare("batch", rows, self._send(rows, len(rows))):
            raise _Refused(difference)

    def _bytes_per_row(self) -> float:
        return float(sum(a.nbytes / len(a) for a in (*self._arrays, *self._reference.arrays)))

    def end_process(self) -> None:
        if self._process is not None:
            self._process.end()
            observations = self._process.observations
            self.report.pickled_modules.update(observations.pickled_modules)
            for warning in dependency_findings(self._spec, observations):
                self._warn(warning)
            if self._conditions == _NORMAL:  # otherwise, the local zone may not be UTC
                for warning in normalization_findings(self._spec, observations):
                    self._warn(warning)

    def _start_process(self, conditions: TrialConditions) -> None:
        self.end_process()
        self._process = FunctionProcess(self._spec, self._dtypes, conditions)
        self._conditions = conditions

    def _warn(self, warning: Finding) -> None:
        if all(other.hint != warning.hint for other in self.report.warnings):
            self.report.warnings.append(warning)

    def _compute_reference(self) -> ColumnResults:
        """Computes rows one at a time, until the time for a pass is used up."""
        parts, count, seconds = [], 0, 0.0
        limit = min(_MIN_ROWS, len(self._arrays[0]))
        while count < limit and not self._restarts:
            stop, start_time = min(limit, max(1, 4 * count)), time.monotonic()
            parts.append(self._compute(np.arange(count, stop)))
            self._seconds_per_row = (time.monotonic() - start_time) / (stop - count)
            if count:  # the first call may include imports
                seconds += time.monotonic() - start_time
                fast_limit, slow_limit = (int(s / seconds * stop) for s in (_PASS_S, _SLOW_PASS_S))
                limit = min(len(self._arrays[0]), max(fast_limit, min(slow_limit, _PREFERRED_ROWS)))
            count = stop
        return concatenate(parts)

    def _compute(self, rows: Positions, step: int = 1, exact: bool = False) -> ColumnResults:
        """Computes sample rows in batches of ``step``. Recovers only from accumulated memory."""
        try:
            return self._send(rows, step, exact)
        except CallInterrupted as interruption:
            failure, suspects = interruption.failure, interruption.rows or range(len(rows))
        if failure.kind != "memory":
            raise self._refusal(failure, rows[suspects])
        self._start_process(self._conditions)
        if len(suspects) == 1:
            try:
                results = self._send(rows[suspects], 1, exact)
            except CallInterrupted as interruption:
                raise self._refusal(interruption.failure, rows[suspects]) from None
            self._warn(finding("leak", f"{failure.message} after several rows, so it leaks memory"))
            if len(rows) == 1:
                return results
        self._restarts += 1
        if self._restarts > _MAX_RESTARTS:
            raise _Refused(finding("leak", f"{failure.message} repeatedly, so it leaks memory"))
        return concatenate([self._compute(half, step, exact) for half in np.array_split(rows, 2)])

    def _send(self, rows: Positions, step: int, exact: bool = False) -> ColumnResults:
        assert self._process is not None
        arrays = [array.take(rows) for array in self._arrays]
        results = self._process.call_columns(arrays, step=step, exact=exact)
        self._read_clock |= self._process.observations.read_clock
        return results

    def _refusal(self, failure: RowFailure, rows: Positions) -> _Refused:
        others = f" and {len(rows) - 1:,} more in its batch" if len(rows) > 1 else ""
        return _Refused(
            finding(failure.kind, f"{failure.message} for {self._call(rows[0])}{others}")
        )

    def _call(self, row: int) -> str:
        (values,) = to_rows([array.slice(row, 1) for array in self._arrays])
        return format_call(self._spec, self._dtypes, values)

    def _require_equal(
        self, kind: str, rows: Positions, step: int = 1, exact: bool = False
    ) -> None:
        if difference := self._compare(kind, rows, self._compute(rows, step, exact)):
            raise _Refused(difference)

    def _compare(self, kind: str, rows: Positions, results: ColumnResults) -> Finding | None:
        """Describes a row whose result differs from the reference. All failures count as equal."""
        expected = self._reference.take(rows)
        has_same_failures = expected.failures.keys() == results.failures.keys()
        if has_same_failures and are_identical(expected.arrays, results.arrays):
            return None
        differences = [
            (row, first, second)
            for row, first, second in zip(rows, expected.rows(), results.rows(), strict=True)
            if not (isinstance(first, RowFailure) and isinstance(second, RowFailure))
            and repr(first) != repr(second)
        ]
        large = [each for each in differences if not is_rounding_difference(*each[1:])]
        row, first, second = (large or differences)[0]
        problem, first_situation, second_situation = _SITUATIONS[kind]
        if kind == "batch" and len(large) < len(differences) / 10:  # values near 0 lose more digits
            kind = "rounding"
        elif kind in ("repeat", "order", "process") and self._read_clock:
            kind, problem = "clock", "is not deterministic, and reads the clock"
        subscript, left, right = format_difference(self._spec, first, second)
        return finding(
            kind,
            f"function {self._spec.name} {problem}: {self._call(row)}{subscript} gave {left} "
            f"{first_situation}, but {right} {second_situation}",
        )

    def _max_batch_size(self) -> int:
        return max(2, int(self._spec.time_limit / SECOND / 2 / self._seconds_per_row))

    def _check_batches(self) -> None:
        size, valid_rows = self._max_batch_size(), self._rows[~self._reference.error_mask()]
        if self._reference.failures:  # they might succeed among other rows
            self._require_equal("batch", self._rows, size)
        if len(valid_rows):
            self._require_equal("batch", valid_rows, size, exact=True)
            self._require_equal("batch", valid_rows[::-1], min(size, 7), exact=True)
            self._require_equal("batch", valid_rows[:8].repeat(2), min(size, 3), exact=True)
            for batch in self._batches_by_first_row(valid_rows):
                self._require_equal("batch", batch[:size], size)

    def _compute_further_rows(self) -> Iterator[ColumnResults]:
        """A batch function often gets through far more rows together than one at a time."""
        deadline, total = time.monotonic() + _PASS_S, len(self._arrays[0])
        while (start := self.report.row_count) < total and time.monotonic() < deadline:
            self.report.row_count = min(total, 3 * start)
            yield self._compute(np.arange(start, self.report.row_count), self._max_batch_size())

    def _check_failures(self) -> None:
        further = self._compute_further_rows() if self._spec.is_batch and not self._restarts else ()
        failures = concatenate([self._reference, *further]).failures
        row_count = self.report.row_count
        for row, failure in failures.items():
            if failure.kind == "type":
                raise self._refusal(failure, np.array([row]))
        if failures:
            row, failure = next(iter(failures.items()))
            share = "all" if len(failures) == row_count else f"{len(failures):,} of"
            message = (
                f"function {self._spec.name} failed on {share} {row_count:,} sample rows. "
                f"For {self._call(row)}, {failure}"
            )
            if len(failures) == row_count:
                self.report.fails_on_all_rows = True
                raise _Refused(finding("always_fails", message))
            self._warn(finding("exception", message))

    def _check_memory_growth(self) -> None:
        """Repeats known rows, for which a cache does not grow, but a leak does in every round."""
        assert self._process is not None
        row_bytes = self._bytes_per_row()
        count = min(_LEAK_ROUND_ROWS, _LEAK_ROUND_S / self._seconds_per_row, 1e6 / row_bytes)
        rows = np.resize(self._rows[~self._reference.error_mask()], max(1, int(count)))
        sizes: list[int] = []
        while len(sizes) <= _LEAK_ROUNDS:
            try:
                results = self._send(rows, 1)
            except CallInterrupted as interruption:
                if (failure := interruption.failure).kind != "memory":
                    raise self._refusal(failure, rows[interruption.rows or [0]]) from None
                self._warn(
                    finding("leak", f"{failure.message} after many rows, so it leaks memory")
                )
                return
            if difference := self._compare("repeat", rows, results):
                raise _Refused(difference)
            sizes.append(self._process.resident_bytes())
            if len(sizes) > 1 and sizes[-1] - sizes[-2] < _LEAK_BYTES:
                return
        per_call = (sizes[-1] - sizes[0]) // (_LEAK_ROUNDS * len(rows))
        message = f"function {self._spec.name} leaks memory: about {per_call:,} bytes per call"
        self._warn(finding("leak", message))

    def _check_other_processes(self) -> None:
        """Varies all conditions at once, and one at a time only if that makes a difference."""
        if difference := self._compare_in("process", _VARIED):
            self._require_equal_in("process", _NORMAL)
            self._require_equal_in("clock", replace(_NORMAL, clock_shift_s=_SHIFT_S))
            self._require_equal_in("hash_seed", replace(_NORMAL, hash_seed=_VARIED.hash_seed))
            warning = self._compare_in("time_zone", replace(_NORMAL, time_zone=_VARIED.time_zone))
            if warning is None:
                raise _Refused(difference)
            self._warn(warning)
        deadline = time.monotonic() + _MAX_SEED_SEARCH_S
        for seed in _HASH_SEEDS if _uses_sets(self._spec) else ():
            if time.monotonic() < deadline:
                self._require_equal_in("hash_seed", replace(_NORMAL, hash_seed=seed))
        deadline = time.monotonic() + _MAX_CLOCK_SEARCH_S
        for shift_s in _CLOCK_SHIFTS_S:
            if self._read_clock and time.monotonic() < deadline:
                self._require_equal_in("clock", replace(_NORMAL, clock_shift_s=shift_s))

    def _check_clock_calls(self) -> None:
        """Warns even though the results were equal, since other rows or dates may differ."""
        folder = bundle_folder(self._spec.digest)
        entry = orjson.loads((folder / MANIFEST).read_bytes())["entry"].partition(":")[2]
        for call in clock_calls(folder / CODE, entry):
            message = (
                f"function {self._spec.name} calls {call}, so its results may change with time"
            )
            self._warn(finding("clock", message))

    def _require_equal_in(self, kind: str, conditions: TrialConditions) -> None:
        if difference := self._compare_in(kind, conditions):
            raise _Refused(difference)

    def _compare_in(self, kind: str, conditions: TrialConditions) -> Finding | None:
        assert self._process is not None
        if self._process.observations.hosts:  # certificates are not valid at distant dates
            conditions = replace(conditions, clock_shift_s=conditions.clock_shift_s % (3 * 86_400))
        self._start_process(conditions)
        rows = self._rows[::-1]  # also reveals state that the first rows leave behind
        return self._compare(kind, rows, self._compute(rows))

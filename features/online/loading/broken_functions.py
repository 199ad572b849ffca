"""Recognizes a full load in which a function failed for every row."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import partial

from tondo.features.offline.joining.staged_join import StageRunner
from tondo.features.user_code.call_counts import CallCounts, count_calls
from tondo.features.user_code.failures import FailureExamples, FunctionUnavailable

_MIN_CALLS = 20
"""Fewer rows may well all be bad data."""


def counting_calls(run: StageRunner, counts: CallCounts) -> StageRunner:
    """Returns a runner that adds the function calls of its tasks to ``counts``."""

    def run_stage[Work, Result](
        stage: str, task: Callable[[Work], Result], work: Sequence[Work]
    ) -> list[Result]:
        outcomes = run(stage, partial(_run_counting, task), work)
        for _, task_counts in outcomes:
            counts.add(task_counts)
        return [result for result, _ in outcomes]

    return run_stage


def _run_counting[Work, Result](
    task: Callable[[Work], Result], work: Work
) -> tuple[Result, CallCounts]:
    with count_calls() as counts:
        return task(work), counts


def broken_function_error(
    counts: CallCounts, examples: FailureExamples
) -> FunctionUnavailable | None:
    """Returns an error if a function failed in every one of many calls."""
    for spec, failed in counts.failed.items():
        if failed == counts.rows[spec] >= _MIN_CALLS:
            # The rest of an example can quote a row, and this error may be stored in a status.
            cause = re.match(r"function \S+ (raised \w+)", examples.get(spec.name, ""))
            return FunctionUnavailable(
                f"function {spec.name} {cause[1] if cause else 'failed'} and worked for no row, "
                "so the current version was kept",
                "To see a traceback, join these features. Fix the cause, then materialize again.",
            )
    return None

"""Finds the columns that make a model fail, since library errors often give only an index."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

from tondo.training.package.arrays import Matrix
from tondo.training.package.columns import MatrixColumn
from tondo.training.package.own_code.process import CodeFailed, ProcessEnded
from tondo.training.package.runtimes.port import Runtime

_SEARCH_TIMEOUT_S = 10


def describe_failing_values(
    runtime: Runtime, columns: Sequence[MatrixColumn], rows: Matrix, samples: Matrix
) -> list[str]:
    """Finds the first failing row by bisection and describes its offending values.

    ``samples`` are rows that the model is known to accept.
    """
    with suppress(ProcessEnded):
        while len(rows) > 1:
            midpoint = len(rows) // 2
            rows = (
                rows[:midpoint] if _prediction_fails(runtime, rows[:midpoint]) else rows[midpoint:]
            )
        if len(rows) and _prediction_fails(runtime, rows):
            return [
                f"a {'missing ' if rows[0, index] is None else ''}value in {columns[index].name}"
                for index in failing_indexes(runtime, dict(enumerate(rows[0])), samples)
            ]
    return []


def failing_indexes(runtime: Runtime, values: dict[int, Any], samples: Matrix) -> Iterator[int]:
    """Yields the indexes of ``values`` that cause a failure when put into a valid row.

    Raises ProcessEnded if the model process exits.
    """
    if not len(samples) or _prediction_fails(runtime, samples[:1]):
        return
    deadline = time.monotonic() + _SEARCH_TIMEOUT_S
    for index, value in values.items():
        row = samples[:1].copy()
        row[0, index] = value
        if time.monotonic() < deadline and _prediction_fails(runtime, row):
            yield index


def _prediction_fails(runtime: Runtime, rows: Matrix) -> bool:
    try:
        runtime.predict(rows)
    except CodeFailed:
        return True
    return False

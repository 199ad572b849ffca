"""Warnings about reordered quantiles and unnamed outputs in imported or custom models."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from tondo.features.findings import Finding
from tondo.training.package import Package, Runtime
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Matrix
from tondo.training.package.output_matching import levels_warning, unnamed_outputs_warning
from tondo.training.package.own_code.archive import read_metadata
from tondo.training.package.own_code.runtime import OwnCodeRuntime
from tondo.training.package.runtimes import FILES
from tondo.training.package.runtimes.port import SortedQuantilesRuntime


def quantile_crossing_remarks(runtime: Runtime, answer: Answer, rows: Matrix) -> Iterator[Finding]:
    """Warns if the predicted quantiles cross in any test rows."""
    if not isinstance(runtime, SortedQuantilesRuntime):
        return
    scores = runtime.unordered.predict(rows)
    # XGBoost learns the levels in ascending order, and other libraries in the family's.
    orders = answer.sort_quantiles(scores), np.sort(scores, axis=1)
    if count := min(int((each < scores).any(axis=1).sum()) for each in orders):
        yield Finding(
            "crossing-quantiles",
            f"The predicted quantiles cross or are out of order in {count:,} of the "
            f"{len(rows):,} test rows. Tondo sorts the quantiles in ascending order before "
            "returning them.",
        )


def unnamed_result_remarks(package: Package, runtime: Runtime) -> Iterator[Finding]:
    """Reports the assumptions made about a custom class's output. Call it after predicting."""
    runtime = runtime.unordered if isinstance(runtime, SortedQuantilesRuntime) else runtime
    if not isinstance(runtime, OwnCodeRuntime):
        return
    if read_metadata(package.path / FILES["python"])["class"] == "estimator:Estimator":
        return  # it was fitted on the family's labels
    names, answer = runtime.result_names(), package.manifest.answer
    if remark := levels_warning(names, answer) or unnamed_outputs_warning(names, answer):
        yield remark

"""Warns about a model that answers NaN or infinity."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

import numpy as np

from tondo.training.dataset import Dataset
from tondo.training.package import Runtime
from tondo.training.package.arrays import Floats, Ints
from tondo.training.package.file_columns import listed
from tondo.training.package.own_code.process import CodeFailed, ProcessEnded


def missing_answer_remarks(
    dataset: Dataset, runtime: Runtime, *, tries_gaps: bool = True
) -> Iterator[str]:
    """Remarks on the rows without a finite answer, or else on the gaps that would cause one."""
    counts = [
        f"{count:,} of the {len(split.matrix):,} {name} rows"
        for name, split in dataset.splits().items()
        if (count := len(_unanswered(runtime.predict(split.matrix))))
    ]
    if counts:
        yield f"It answers NaN or infinity for {listed(counts)}. Such requests get no prediction."
    if counts or not tries_gaps:
        return
    gaps = np.repeat(dataset.test.matrix[:1], len(dataset.columns), axis=0)
    np.fill_diagonal(gaps, None)
    with suppress(CodeFailed, ProcessEnded):  # an error is visible without a warning
        columns = [dataset.columns[row] for row in _unanswered(runtime.predict(gaps))]
        # A column that ends with fill_null is never missing.
        if names := [c.name for c in columns if getattr(c.expr, "op", "") != "fill_null"]:
            yield (
                f"It answers NaN or infinity if a value is missing in {listed(names)}. Such "
                "requests get no prediction."
            )


def _unanswered(scores: Floats) -> Ints:
    return np.flatnonzero(~np.isfinite(scores).reshape(len(scores), -1).all(axis=1))

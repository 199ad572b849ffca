"""Wraps a model package's predictions as one side of a comparison."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass

import numpy as np
import pyarrow as pa

from tondo.training.comparison.batch import Answers
from tondo.training.package import Package
from tondo.training.package.arrays import Floats
from tondo.training.package.contributions import (
    Contributions,
    compute_contributions,
    feature_names,
)


def package_answers(package: Package, scores: Floats, rows: pa.Table) -> Answers:
    """Pairs scores with their features; ``rows`` has the outputs of the package's plan."""
    features = pa.table({out.ref: rows.column(out.column) for out in package.plan.outputs})
    explain = _PackageExplainer(package)
    return Answers(package.manifest.answer, scores, features, explain, package.plan)


@dataclass(frozen=True, slots=True)
class _PackageExplainer:
    """Equal for all batches of a package, so that their rows are explained in one call."""

    package: Package

    def __call__(self, features: pa.Table) -> tuple[Sequence[str], Contributions]:
        package = self.package
        rows = pa.table({out.column: features.column(out.ref) for out in package.plan.outputs})
        with closing(package.open_runtime()) as runtime:
            # Sampling starts over with each call, so a row's two sides get the same samples.
            matrices = np.split(package.prepare_table(rows), rows.num_rows)
            results = [compute_contributions(package, runtime, matrix) for matrix in matrices]
        return feature_names(package), Contributions(
            np.concatenate([each.values for each in results]),
            np.concatenate([each.base for each in results]),
            results[0].unit,
            max(each.error for each in results),
        )

"""Wraps a model package's predictions as one side of a comparison."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass

import pyarrow as pa

from tondo.app.replay.policy.comparison.batch import Answers
from tondo.training.package import Package
from tondo.training.package.arrays import Floats
from tondo.training.package.contributions import (
    Contributions,
    compute_contributions,
    feature_names,
)
from tondo.training.package.runtimes import Runtime


def package_answers(
    package: Package, scores: Floats, rows: pa.Table, runtime: Runtime | None = None
) -> Answers:
    """Pairs scores with their features; ``rows`` has the output columns of the package's plan.

    ``runtime`` must stay open until the comparison ends. Without one, explaining opens another.
    """
    features = pa.table({out.ref: rows.column(out.column) for out in package.plan.outputs})
    return Answers(package.manifest.answer, scores, features, _PackageExplainer(package, runtime))


@dataclass(frozen=True, slots=True)
class _PackageExplainer:
    """Equal for all batches of a package, so that their rows are explained in one call."""

    package: Package
    runtime: Runtime | None

    def __call__(self, features: pa.Table) -> tuple[Sequence[str], Contributions]:
        package = self.package
        rows = pa.table({out.column: features.column(out.ref) for out in package.plan.outputs})
        with ExitStack() as stack:
            runtime = self.runtime or stack.enter_context(closing(package.open_runtime()))
            contributions = compute_contributions(package, runtime, package.prepare_table(rows))
        return feature_names(package), contributions

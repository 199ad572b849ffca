"""What each column of a model adds to its scores.

Trees have exact SHAP values, which their library computes. For any other model they are sampled:
columns of a known row are replaced by those of the explained one, one after the other in random
order, and each is credited with the change that it makes. See Štrumbelj and Kononenko, Explaining
prediction models and individual predictions with feature contributions (2014).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from types import ModuleType

import numpy as np

from tondo.features.language.expressions import Col
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.columns import category_sizes
from tondo.training.package.package import Package
from tondo.training.package.runtimes import FILES, Runtime
from tondo.training.package.runtimes.xgboost_trees import TRANSFORM_OF

ORDERS = 128
"""The random orders of columns for each row, half of them the reverse of the others."""
_TREES = ("lightgbm", "xgboost")
_UNITS = {"logistic": "log-odds", "softmax": "log-odds", "exp": "logarithm"}


@dataclass(frozen=True, slots=True, eq=False)
class Contributions:
    """What each column adds to the parts of the answer for some rows.

    ``values`` has shape (rows, parts, columns) and ``base``, which is what the model says before it
    knows any column, (rows, parts). Their sum is ``total``. Both are in ``unit``, or in that of the
    score if it is empty. ``error`` is the largest standard error of a sampled value, 0 for exact
    ones.
    """

    values: Floats
    base: Floats
    unit: str = ""
    error: float = 0.0

    @property
    def total(self) -> Floats:
        """The base plus all values, of shape (rows, parts)."""
        return np.asarray(self.base + self.values.sum(axis=2), dtype=np.float64)


def contributions(package: Package, runtime: Runtime, matrix: Matrix) -> Contributions:
    """The contributions of the package's columns for each row; a list counts as one column."""
    columns = inputs_of(package)
    exact = _of_trees(package, matrix)
    if exact is None:
        return _sampled(runtime, matrix, package.prepare_table(package.samples()), columns)
    each = np.stack([exact.values[:, :, places].sum(axis=2) for places in columns], axis=2)
    return Contributions(each, exact.base, exact.unit)


def library_of_trees(package: Package) -> ModuleType | None:
    """The module that reads the trees of a package with the library that made them."""
    if package.manifest.framework not in _TREES:
        return None
    return import_module(f"tondo.training.package.runtimes.{package.manifest.framework}")


def gains(package: Package, inputs: int) -> Floats | None:
    """The share of each input in what all splits have gained; None for a model without trees."""
    library = library_of_trees(package)
    if library is None:
        return None
    gained: Floats = library.gains_of(_file(package), inputs)
    return gained / (gained.sum() or 1.0)


def _file(package: Package) -> Path:
    return package.path / FILES[package.manifest.framework]


def unit_of(package: Package) -> str:
    """The unit of what trees add up, empty if it is that of the score."""
    library = library_of_trees(package)
    if library is not None:  # an imported model may have another objective than its family
        return _UNITS.get(library.transform_of(_file(package)), "")
    return _UNITS.get(TRANSFORM_OF.get(package.manifest.objective, "none"), "")


def inputs_of(package: Package) -> list[slice]:
    """The places of each column of the model in the matrix; those of a list are several."""
    places, start = [], 0
    for column in package.manifest.columns:
        end = start + (1 if column.length is None else column.length)
        places.append(slice(start, end))
        start = end
    return places


def feature_names(package: Package) -> list[str]:
    """The names of the model's columns; those that are a feature as it is have its name."""
    refs = {output.column: output.ref for output in package.plan.outputs}
    return [
        refs[name] if isinstance(expr, Col) and expr.name == name else name
        for name, expr in ((column.name, column.expr) for column in package.manifest.columns)
    ]


def _of_trees(package: Package, matrix: Matrix) -> Contributions | None:
    """The exact values of every input; None if there are none for this kind of model."""
    library = library_of_trees(package)
    sizes = category_sizes(package.manifest.columns)
    values = None if library is None else library.contributions_of(_file(package), matrix, sizes)
    if values is None:
        return None
    return Contributions(values[:, :, :-1], values[:, :, -1], unit_of(package))


def _sampled(
    runtime: Runtime, matrix: Matrix, known: Matrix, columns: Sequence[slice]
) -> Contributions:
    """Values in the score's own unit, which add up to it exactly."""
    random = np.random.default_rng(0)
    rows = [_sampled_row(runtime, row, known, columns, random) for row in matrix]
    values, base, error = zip(*rows, strict=True)
    return Contributions(np.stack(values), np.stack(base), error=max(error))


def _sampled_row(
    runtime: Runtime,
    row: Matrix,
    known: Matrix,
    columns: Sequence[slice],
    random: np.random.Generator,
) -> tuple[Floats, Floats, float]:
    orders = [random.permutation(len(columns)) for _ in range(ORDERS // 2)]
    orders = [order for each in orders for order in (each, each[::-1])]
    starts = np.repeat(known[random.integers(0, len(known), ORDERS // 2)], 2, axis=0)
    steps = np.repeat(starts[:, None], len(columns) + 1, axis=1)
    for mixed, order in zip(steps, orders, strict=True):
        for place, column in enumerate(order, 1):
            mixed[place:, columns[column]] = row[columns[column]]
    scores = runtime.predict(steps.reshape(-1, len(row))).reshape(ORDERS, len(columns) + 1, -1)
    changes = np.diff(scores, axis=1)
    values = np.stack(
        [each[np.argsort(order)] for each, order in zip(changes, orders, strict=True)]
    )
    pairs = values.reshape(ORDERS // 2, 2, *values.shape[1:]).mean(axis=1)
    error = float((pairs.std(axis=0, ddof=1) / np.sqrt(len(pairs))).max())
    return values.mean(axis=0).T, scores[:, 0].mean(axis=0), error

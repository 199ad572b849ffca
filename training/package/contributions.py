"""Computes each column's contribution to a model's scores.

Tree libraries compute exact SHAP values. For other models they are sampled: a background row's
columns are replaced with the explained row's in random order, and each column is credited with the
change that it causes. See Štrumbelj and Kononenko, Explaining prediction models and individual
predictions with feature contributions (2014).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from types import ModuleType

import numpy as np

from tondo.features.language.expressions import Col
from tondo.training.package.arrays import Floats, Ints, Matrix
from tondo.training.package.columns import category_sizes, input_names
from tondo.training.package.output_definitions import (
    gathered_output,
)
from tondo.training.package.package import Package
from tondo.training.package.partitions import PartitionFiles, rows_by_code
from tondo.training.package.runtimes import FILES, Runtime, temporary_model
from tondo.training.package.runtimes.xgboost_trees import OBJECTIVE_TRANSFORMS

PERMUTATIONS = 128
"""The number of column permutations sampled per row; half are the reverse of the others."""
_TREE_LIBRARIES = ("lightgbm", "xgboost")
_UNIT_BY_LINK = {"logistic": "log-odds", "softmax": "log-odds", "exp": "logarithm"}


@dataclass(frozen=True, slots=True, eq=False)
class Contributions:
    """Per-column contributions to each model output for a batch of rows.

    ``values`` has shape (rows, parts, columns). ``base``, the expected output, has shape (rows,
    parts). Both are in ``unit``, or in the score's unit if ``unit`` is empty. ``error`` is the
    largest standard error of a sampled value, or 0 for exact values.
    """

    values: Floats
    base: Floats
    unit: str = ""
    error: float = 0.0

    @property
    def total(self) -> Floats:
        """The sum of the base value and all contributions, with shape (rows, parts)."""
        return np.asarray(self.base + self.values.sum(axis=2), dtype=np.float64)


def compute_contributions(package: Package, runtime: Runtime, matrix: Matrix) -> Contributions:
    """Computes each row's feature contributions. A list counts as a single feature."""
    columns = column_slices(package)
    shap_values = _tree_contributions(package, matrix)
    if shap_values is None:
        return _sample_contributions(
            runtime, matrix, package.prepare_table(package.samples()), columns
        )
    values = np.stack([shap_values.values[:, :, span].sum(axis=2) for span in columns], axis=2)
    return Contributions(values, shap_values.base, shap_values.unit)


def tree_library(package: Package) -> ModuleType | None:
    """Returns the runtime module for a package's tree library, or None for other models."""
    if package.manifest.framework not in _TREE_LIBRARIES:
        return None
    return import_module(f"tondo.training.package.runtimes.{package.manifest.framework}")


def gain_fractions(package: Package, inputs: int) -> Floats | None:
    """Returns each input's fraction of the total split gain, or None for non-tree models."""
    library = tree_library(package)
    if library is None:
        return None
    split_gains: Floats = library.read_gains(_model_path(package), inputs)
    return split_gains / (split_gains.sum() or 1.0)


def _model_path(package: Package) -> Path:
    return package.path / FILES[package.manifest.framework]


def raw_output_unit(package: Package) -> str:
    """Returns the unit of the trees' raw output, or "" if it is the score's unit."""
    library = tree_library(package)
    if library is not None:  # an imported model may have another objective than its family
        return _UNIT_BY_LINK.get(library.read_transform(_model_path(package)), "")
    return _UNIT_BY_LINK.get(OBJECTIVE_TRANSFORMS.get(package.manifest.objective, "none"), "")


def column_slices(package: Package) -> list[slice]:
    """Returns each model column's slice of the matrix; a list spans several inputs."""
    slices, start = [], 0
    for column in package.manifest.columns:
        end = start + (1 if column.length is None else column.length)
        slices.append(slice(start, end))
        start = end
    return slices


def feature_names(package: Package) -> list[str]:
    """Returns the model's column names, using ``view:feature`` for unmodified features."""
    refs = {output.column: output.ref for output in package.plan.outputs}
    return [
        refs[name]
        if name == (expr.name if isinstance(expr, Col) else gathered_output(expr) or None)
        else name
        for name, expr in ((column.name, column.expr) for column in package.manifest.columns)
    ]


def _tree_contributions(package: Package, matrix: Matrix) -> Contributions | None:
    """Returns exact SHAP values per input, or None if the model does not support them."""
    if (library := tree_library(package)) is None:
        return None
    sizes, values = category_sizes(package.manifest.columns), None
    for path, rows in _models_for_rows(package, matrix):
        if (part := library.compute_contributions(path, matrix[rows], sizes)) is None:
            return None
        values = np.empty((len(matrix), *part.shape[1:])) if values is None else values
        values[rows] = part
    assert values is not None
    return Contributions(values[:, :, :-1], values[:, :, -1], raw_output_unit(package))


def _models_for_rows(package: Package, matrix: Matrix) -> Iterator[tuple[Path, Ints]]:
    """Yields each model file with the rows that it scores, the global model's last."""
    manifest, is_global = package.manifest, np.ones(len(matrix), np.bool_)
    if manifest.partition_column:
        column = input_names(manifest.columns).index(manifest.partition_column)
        with closing(PartitionFiles(package.path)) as files:
            for code, rows in rows_by_code(matrix, column).items():
                if code in files.names:
                    is_global[rows], content = False, files.read(code, _model_path(package).name)
                    with temporary_model(manifest.framework, content) as file:
                        yield file, rows
    if is_global.any() or not len(matrix):
        yield _model_path(package), np.flatnonzero(is_global)


def _sample_contributions(
    runtime: Runtime, matrix: Matrix, background: Matrix, columns: Sequence[slice]
) -> Contributions:
    """Estimates contributions by sampling. With the base, they sum exactly to the score."""
    rng = np.random.default_rng(0)
    rows = [_sample_row(runtime, row, background, columns, rng) for row in matrix]
    values, base, error = zip(*rows, strict=True)
    return Contributions(np.stack(values), np.stack(base), error=max(error))


def _sample_row(
    runtime: Runtime,
    row: Matrix,
    background: Matrix,
    columns: Sequence[slice],
    rng: np.random.Generator,
) -> tuple[Floats, Floats, float]:
    orders = [rng.permutation(len(columns)) for _ in range(PERMUTATIONS // 2)]
    orders = [order for permutation in orders for order in (permutation, permutation[::-1])]
    background_rows = np.repeat(
        background[rng.integers(0, len(background), PERMUTATIONS // 2)], 2, axis=0
    )
    steps = np.repeat(background_rows[:, None], len(columns) + 1, axis=1)
    for mixed_rows, order in zip(steps, orders, strict=True):
        for step, column in enumerate(order.tolist(), 1):
            mixed_rows[step:, columns[column]] = row[columns[column]]
    scores = runtime.predict(steps.reshape(-1, len(row))).reshape(
        PERMUTATIONS, len(columns) + 1, -1
    )
    score_deltas = np.diff(scores, axis=1)
    values = np.stack(
        [
            permutation[np.argsort(order)]
            for permutation, order in zip(score_deltas, orders, strict=True)
        ]
    )
    pair_means = values.reshape(PERMUTATIONS // 2, 2, *values.shape[1:]).mean(axis=1)
    error = float((pair_means.std(axis=0, ddof=1) / np.sqrt(len(pair_means))).max())
    return values.mean(axis=0).T, scores[:, 0].mean(axis=0), error

"""Checks that a model's serving runtime reproduces the original library's scores."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import numpy as np

from tondo.features.errors import DamagedData
from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.manifest import Parity
from tondo.training.package.runtimes import (
    FILES,
    Runtime,
    lightgbm_trees,
    open_runtime,
    xgboost_trees,
)
from tondo.training.package.runtimes.flattening import Forest, serialize_forest
from tondo.training.package.structure.forest import LEAF
from tondo.training.package.structure.ubjson import read_ubjson

TOLERANCE = 1e-6
"""The maximum difference between a runtime's scores and the original library's."""
RECORDED_TOLERANCE = 2 * TOLERANCE
"""The tolerance for recorded scores, which may themselves be off by ``TOLERANCE``."""
FLOAT32_TOLERANCE = 1e-4
"""The tolerance for ONNX models, which use float32 where the original library uses float64."""
_EDGE_CASE_ROWS = 256


def decide_parity(
    folder: Path, kind: str, samples: Matrix, categories: Sequence[int] = ()
) -> Parity:
    """Converts XGBoost or LightGBM trees to arrays, falling back to the native library.

    ``categories`` has the number of categories in each column. Arrays are used only if they
    reproduce the library's scores, also on extreme rows. Otherwise their file is removed.
    """
    sizes = categories or [0] * samples.shape[1]
    trees_path, content = folder / FILES["trees"], (folder / FILES[kind]).read_bytes()
    try:
        if kind == "lightgbm":
            forest = lightgbm_trees.parse_forest(content, sizes, samples.dtype.name)
        else:
            forest = xgboost_trees.parse_forest(read_ubjson(content), sizes)
        trees_path.write_bytes(serialize_forest(forest, samples.shape[1]))
    except DamagedData as error:
        # The message is stored in the manifest, so rewording it changes package digests.
        return Parity(kind, 0, None, error.what)
    native_runtime, array_runtime = (
        open_runtime(runtime_kind, folder) for runtime_kind in (kind, "trees")
    )

    def compare(rows: Matrix) -> Parity:
        max_difference = max_score_difference(
            native_runtime.predict(rows), array_runtime.predict(rows), forest.transform
        )
        if max_difference <= TOLERANCE:
            return Parity("trees", len(rows), max_difference)
        finite_difference = max_difference if np.isfinite(max_difference) else None
        return Parity(
            kind,
            len(rows),
            finite_difference,
            f"the arrays of its trees differ by {max_difference:.2g}",
        )

    # The result is part of a package's digest, so the stricter check is recorded only if it
    # fails. Otherwise versions of earlier releases could not be rebuilt.
    parity = compare(with_edge_cases(samples, sizes, _EDGE_CASE_ROWS))
    extra_rows = np.concatenate(
        [with_edge_cases(samples, sizes), _threshold_rows(forest, samples, sizes)]
    )
    if parity.served == "trees" and (strict_parity := compare(extra_rows)).served != "trees":
        parity = strict_parity
    if parity.served != "trees":
        trees_path.unlink()
    return parity


def check_parity(
    folder: Path,
    kind: str,
    rows: Matrix,
    expected: Floats | None,
    answer: Answer = PROBABILITY,
    runtime: Runtime | None = None,
    *,
    is_own_network: bool = False,
) -> Parity:
    """Checks that an unconverted model reproduces the scores computed in training.

    Pass ``runtime`` to reuse a loaded model. Raises DamagedData if the scores differ.
    """
    if expected is None:
        return Parity(kind, 0, None, "the trainer's scores are not known")
    scores = (runtime or open_runtime(kind, folder, answer)).predict(rows)
    compare = spread_difference if is_own_network else max_score_difference
    max_difference = compare(answer.sort_quantiles(expected), scores)
    if max_difference > (FLOAT32_TOLERANCE if kind == "onnx" or is_own_network else TOLERANCE):
        raise DamagedData(
            f"the saved {kind} model's scores differ from the trainer's by {max_difference:.2g}",
            "Check that all parts of the model are saved.",
        )
    return Parity(kind, len(rows), max_difference)


def max_score_difference(a: Floats, b: Floats, transform: str = "none") -> float:
    """Returns the largest difference between two score arrays, relative for scores above 1.

    With the ``exp`` transform, the difference is also divided by the score's logarithm if that
    exceeds 1, because float32 rounding error grows with the raw sum.
    """
    if a.shape != b.shape or not (np.isfinite(a).all() and np.isfinite(b).all()):
        return float("inf")
    size = np.maximum(1.0, np.abs(a))
    if transform == "exp":
        size *= np.maximum(1.0, np.log(size))
    return float(np.max(np.abs(a - b) / size, initial=0.0))


def spread_difference(a: Floats, b: Floats) -> float:
    """Like ``max_score_difference``, but also relative to the standard deviation of each output.

    A network adds up terms of that size, so a score near 0 has the same rounding error as any.
    """
    spread = np.maximum(1.0, a.std(axis=0)) if a.shape == b.shape and np.isfinite(a).all() else 1.0
    return max_score_difference(a / spread, b / spread)


def with_edge_cases(samples: Matrix, categories: Sequence[int] = (), count: int = 0) -> Matrix:
    """Returns the samples plus ``count`` rows with shuffled, missing and extreme values.

    Categorical columns get only valid codes or NaN. The default count covers every category.
    """
    rng = np.random.default_rng(0)
    count = count or max([_EDGE_CASE_ROWS, *(size + 1 for size in categories)])
    rows = np.resize(samples, (count, samples.shape[1])).copy()
    for column in rows.T:
        rng.shuffle(column)
    rows[rng.random(rows.shape) < 0.2] = np.nan
    extremes = np.array([np.nan, 0.0, -1.0, 1.0, 3e38, -3e38], dtype=np.float32)
    constant_rows = np.repeat(extremes[:, None], samples.shape[1], axis=1)
    for index, size in enumerate(categories):
        if size:
            rows[:, index] = np.resize(np.append(np.arange(size), np.nan), len(rows))
            constant_rows[:, index] = np.nan
    return np.concatenate([samples, rows, constant_rows])


def _threshold_rows(forest: Forest, samples: Matrix, categories: Sequence[int]) -> Matrix:
    """Builds test rows with values at and just below the split thresholds."""
    nodes = np.flatnonzero((forest.left != LEAF) & np.isfinite(forest.split))
    nodes = nodes[(np.asarray(categories)[forest.column[nodes]] == 0)]
    nodes = np.random.default_rng(0).permutation(nodes)[:_EDGE_CASE_ROWS]
    thresholds = forest.split[nodes]
    values = np.append(thresholds, np.nextafter(thresholds, np.float32(-np.inf)))
    rows = np.resize(samples, (len(values), samples.shape[1])).copy()
    rows[np.arange(len(values)), np.tile(forest.column[nodes], 2)] = values
    return rows

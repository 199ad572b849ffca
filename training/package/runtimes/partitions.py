"""Scores each row with the model of its partition, which is loaded when it is first needed."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import numpy as np

from tondo.features.errors import DamagedData
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.columns import MatrixColumn, input_names
from tondo.training.package.partitions import GLOBAL, PartitionFiles, rows_by_code
from tondo.training.package.reasons import summarize_error
from tondo.training.package.runtimes import FILES, open_tree_model
from tondo.training.package.runtimes.port import Runtime, with_sorted_quantiles


def open_partitioned(
    fallback: Runtime, package: Path, columns: Sequence[MatrixColumn], name: str, answer: Answer
) -> Runtime:
    """Returns the runtime of a package whose global model is ``fallback``."""
    return with_sorted_quantiles(PartitionedRuntime(fallback, package, columns, name), answer)


class PartitionedRuntime(Runtime):
    """Routes rows by the column ``name``. ``fallback`` scores the values without a model.

    A model that cannot be loaded fails the requests for its value. The global model does not stand
    in for it, because its answers would differ from the offline ones.
    """

    def __init__(
        self, fallback: Runtime, package: Path, columns: Sequence[MatrixColumn], name: str
    ) -> None:
        self._fallback, self._files = fallback, PartitionFiles(package)
        self._column = input_names(columns).index(name)
        self._values = next(each.categories or () for each in columns if each.name == name)
        self._loaded: dict[float, Runtime] = {}
        self._failures: dict[int, str] = {}

    def predict(self, matrix: Matrix) -> Floats:
        if len(matrix) == 1:
            code = matrix.item(self._column)
            return (self._loaded.get(code) or self._runtime(code)).predict(matrix)
        groups = rows_by_code(matrix, self._column)
        if len(groups) <= 1:
            return self._runtime(next(iter(groups), GLOBAL)).predict(matrix)
        parts = [self._runtime(code).predict(matrix[rows]) for code, rows in groups.items()]
        scores = np.empty((len(matrix), *parts[0].shape[1:]))
        scores[np.concatenate([*groups.values()])] = np.concatenate(parts)
        return scores

    def load_parts(self) -> None:
        for code in self._files:
            self._runtime(code)

    def health_warning(self) -> str:
        return next(iter(self._failures.copy().values()), "")

    def close(self) -> None:
        self._files.close()
        super().close()

    def _runtime(self, code: float) -> Runtime:
        if code not in self._files.names:
            return self._fallback
        if code not in self._loaded:  # two threads may both load it, which does no harm
            self._loaded[code] = self._load(int(code))
        return self._loaded[code]

    def _load(self, code: int) -> Runtime:
        names = self._files.names[code]
        try:
            kind = next(each for each in ("trees", "xgboost", "lightgbm") if FILES[each] in names)
            runtime = open_tree_model(kind, self._files.read(code, FILES[kind]))
        except Exception as error:
            self._failures[code] = (
                f"the model of partition {self._values[code]!r} cannot be loaded: "
                + summarize_error(error)
            )
            hint = "Restore the package from a backup, or train the model again."
            raise DamagedData(self._failures[code], hint) from error
        self._failures.pop(code, None)
        return runtime

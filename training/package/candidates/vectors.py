"""Turns the features of users or items into the vectors that are compared."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any, Literal

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import DamagedData
from tondo.features.values.distinct import sorted_distinct
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.candidates.plan import NearestPlan
from tondo.training.package.candidates.tower import NumpyTower
from tondo.training.package.columns import as_floats
from tondo.training.package.package import load_package
from tondo.training.package.runtimes import FILES
from tondo.training.package.structure.tensors import read_architecture


class Encoder:
    """Computes one side's vectors, whose inner product with the other side's is the similarity.

    ``towers`` is the folder of the two-tower version's package, if there is one. A vector that is
    missing, or has no direction for a cosine, is not finite.
    """

    def __init__(self, plan: NearestPlan, side: Literal["query", "item"], towers: Path) -> None:
        self._columns = plan.query if side == "query" else plan.items
        self._is_cosine = plan.metric == "cosine"
        self._tower = load_package(towers / side, f"{plan.digest}/{side}") if plan.digest else None
        if self._tower is None:
            return
        path = self._tower.path / FILES["torch"]
        if self._tower.manifest.framework != "torch" or read_architecture(path).module != "tower":
            raise DamagedData(f"{plan.model} is not a two-tower model", "Train the ranker again.")
        self._runtime = NumpyTower(path)

    def encode_row(self, values: Sequence[Any]) -> Matrix:
        """Returns the vector for one row's values of the side's features, in the plan's order."""
        if self._tower is None:
            vectors = np.array([values[0] or [None]], np.float64)
        else:
            vectors = self._runtime.predict(self._tower.prepare([values]))
        return self._finish(vectors).ravel()

    def encode_table(self, rows: pa.Table) -> Matrix:
        """Returns a vector for each joined row. Raises DamagedData if their lengths differ."""
        if self._tower is None:
            return self._finish(_stack(self._columns[0], rows[self._columns[0]]))
        return self._finish(self._runtime.predict(self._tower.prepare_table(rows)))

    def _finish(self, vectors: Floats) -> Matrix:
        with np.errstate(all="ignore"):
            if self._is_cosine:
                vectors = vectors / np.sqrt((vectors * vectors).sum(1, keepdims=True))
            return vectors.astype(np.float32)


def _stack(name: str, lists: pa.ChunkedArray) -> Floats:
    lengths = np.asarray(pc.list_value_length(lists).fill_null(0))
    width, *others = sorted_distinct(lengths[lengths > 0]).tolist() or [1]
    if others:
        raise DamagedData(
            f"the embeddings in {name} have different lengths: {width} and {others[-1]}",
            "Keep the embeddings of each model in a source of their own.",
        )
    vectors = np.full((len(lists), width), np.nan)
    vectors[lengths > 0] = as_floats(pc.list_flatten(lists)).reshape(-1, width)
    return vectors

"""A replica whose model answers each row with several numbers."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from types import MappingProxyType
from typing import Any

import numpy as np

from tests.unit.conftest import Bench
from tondo.serving.models.desired import DesiredModel
from tondo.serving.models.model import LoadedModel, RespondingVersion
from tondo.training.package.answer import Answer

CLASSES = Answer("classes", ("cat", "dog", "newt"))
CODES = {"distance": {"near": 0, "far": 1}}


class Several:
    """Answers each row with three numbers, made of its columns."""

    def predict(self, matrix: Any) -> Any:
        """An array of shape (rows, 3)."""
        first, last = matrix[:, 0].astype(np.float64), matrix[:, -1].astype(np.float64)
        return np.column_stack([first / 7, last, first / 3])


class SeveralBench(Bench):
    """A replica whose model has such answers; its second column is text if it has codes."""

    answer, codes = CLASSES, CODES
    texts: Mapping[str, Any] = MappingProxyType({})

    def load(self, wanted: DesiredModel) -> LoadedModel:
        """The usual model with another runtime."""
        version = RespondingVersion("flights.late", wanted.version, answers=self.answer.dtype)
        about = {
            "answer": self.answer,
            "codes": self.codes,
            "texts": self.texts,
            "runtime": Several(),
        }
        return replace(super().load(wanted), version=version, **about)


def serving(folder: Path, answer: Answer = CLASSES, codes: Any = CODES) -> SeveralBench:
    """A replica that serves version 1 of such a model."""
    bench = SeveralBench(folder)
    bench.answer, bench.codes = answer, codes
    bench.serve(1, 1)
    return bench

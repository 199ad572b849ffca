"""The naive baseline of a fold, which uses its labels but no features."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
import pyarrow as pa

from tondo.training.canvas import CanvasModel
from tondo.training.dataset import Split, label_values
from tondo.training.gates.constant import RandomBaseline, constant_scores
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Ints
from tondo.training.rows.spine import LABEL
from tondo.training.rows.training_rows import recency_weights
from tondo.training.scoring.jackknife import Predictions
from tondo.training.scoring.metrics import Outcomes
from tondo.training.scoring.popularity import item_popularity


@dataclass(frozen=True, slots=True, eq=False)
class NaiveBaseline:
    """The best constant for a model's metric, or the popularity of a ranking's ``item`` column."""

    model: CanvasModel
    item: str = ""

    @property
    def columns(self) -> list[str]:
        """The columns that ``predict`` reads from the known rows."""
        return [self.model.spine.time, LABEL, *filter(None, [self.item])]

    def describe(self) -> str:
        """Names the baseline's prediction, as a noun phrase."""
        if self.model.metric == "f1":
            return "random guessing"
        if self.model.answer_kind == "ranking":
            return f"the popularity of each {self.item}" if self.item else "a random order"
        return {
            "probability": "the rate in the known labels",
            "classes": "the frequency of each class in the known labels",
            "quantiles": "the quantiles of the known labels",
            "retrieval": "the popularity of each item",
        }.get(
            self.model.answer_kind,
            f"the {'median' if self.model.metric == 'mae' else 'mean'} of the known labels",
        )

    def predict(
        self, answer: Answer, known_rows: pa.Table, rows: pa.Table, queries: Ints | None
    ) -> Predictions:
        """Fits the baseline to ``known_rows``, and scores ``rows``."""
        known_labels, labels = (label_values(answer, each[LABEL]) for each in (known_rows, rows))
        if self.item:
            scores = item_popularity(known_rows[self.item], known_labels, rows[self.item])
        else:
            split = Split(known_rows, np.empty((0, 0), np.float32), known_labels)
            weights = recency_weights(self.model, split)
            scores = constant_scores(answer, self.model.metric, known_labels, labels, weights)
        kind = RandomBaseline if self.model.metric == "f1" else Predictions
        return kind(Outcomes(labels, scores, queries), answer)

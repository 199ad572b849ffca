"""The naive baseline of a backtest, which uses known labels but no features."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
import pyarrow as pa

from tondo.features.definitions.plan import ServicePlan
from tondo.training.backtest.folds import Fold, select_rows
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import Split, label_values, split_rows
from tondo.training.gates.constant import RandomBaseline, constant_scores, searches_constant
from tondo.training.naive.history import LabelHistory, Rule
from tondo.training.naive.knowledge import entity_keys, label_history, reads_history
from tondo.training.naive.rules import choose_rule, rule_scores
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Ints
from tondo.training.rows.spine import LABEL
from tondo.training.rows.training_rows import training_weights
from tondo.training.rows.weights import WEIGHT, row_weights
from tondo.training.scoring.jackknife import Predictions
from tondo.training.scoring.metrics import Outcomes
from tondo.training.scoring.popularity import item_columns, item_popularity


@dataclass(frozen=True, slots=True, eq=False)
class NaiveBaseline:
    """The best constant for a model's metric, or the popularity of a ranking's ``item`` column.

    With a ``rule``, the constant only stands in where its ``history`` has no known label.
    """

    model: CanvasModel
    item: str = ""
    rule: Rule | None = None
    history: LabelHistory | None = None

    @property
    def columns(self) -> list[str]:
        """The columns that ``predict`` reads from the known rows."""
        entity = self.rule.entity if self.rule else ()
        times = self.model.spine.time, self.model.spine.as_of
        names = [*times, LABEL, *_weight_columns(self.model), *entity, self.item]
        return [*dict.fromkeys(filter(None, names))]

    def describe(self) -> str:
        """Names the baseline's prediction, as a noun phrase."""
        if self.rule:
            return self.rule.describe()
        if self.model.metric == "f1":
            return "random guessing"
        if self.model.answer_kind == "ranking":
            return f"the popularity of each {self.item}" if self.item else "a random order"
        if searches_constant(self.model.answer_kind, self.model.metric):
            return f"the constant with the best {self.model.metric} on the known labels"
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
            weights = training_weights(self.model, split)
            scores = constant_scores(answer, self.model.metric, known_labels, labels, weights)
        if self.rule and self.history:
            scores = rule_scores(self.model, self.history, self.rule, known_rows, rows, scores[0])
        kind = RandomBaseline if self.model.metric == "f1" else Predictions
        return kind(Outcomes(labels, scores, queries, weight=row_weights(rows)), answer)


def _weight_columns(model: CanvasModel) -> list[str]:
    return [] if model.spine.weight is None else [WEIGHT]


def choose_baseline(
    fold: Fold, all_rows: pa.Table, known_at: Ints, plan: ServicePlan
) -> NaiveBaseline:
    """Chooses the baseline for all periods, from the rows of the first fold that can be trained."""
    model, constant = fold.model, NaiveBaseline(fold.model)
    if model.answer_kind == "ranking":
        columns = item_columns(model, plan.key_columns, select_rows(all_rows, fold.row_indexes()))
        return NaiveBaseline(model, columns[0] if len(columns) == 1 else "")
    if not reads_history(model, has_label_times=True):
        return constant
    history = label_history(model, plan, all_rows, known_at)
    columns = [*history.rows.column_names, *model.split.columns, *filter(None, [model.spine.group])]
    columns += _weight_columns(model)
    rows = select_rows(all_rows.select([*dict.fromkeys(columns)]), fold.row_indexes())
    train, *held_out = split_rows(model, rows).values()
    value = constant.predict(Answer(model.answer_kind), train, train[:1], None).outcomes.score[0]
    keys = entity_keys(model, plan)
    rule = choose_rule(model, history, keys, train, pa.concat_tables(held_out), value)
    return NaiveBaseline(model, rule=rule, history=history) if rule else constant

"""Scores a period with the retrained model, the first model and the naive baseline."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np
import pyarrow as pa

from tondo.training.backtest.baseline import NaiveBaseline
from tondo.training.backtest.fold_model import Scorer
from tondo.training.backtest.folds import Fold, select_rows
from tondo.training.dataset import label_values
from tondo.training.rows.groups import group_ids
from tondo.training.rows.spine import LABEL
from tondo.training.rows.weights import row_weights
from tondo.training.scoring.jackknife import Predictions
from tondo.training.scoring.metrics import Outcomes

RETRAINED, NEVER_RETRAINED, BASELINE = "retrained", "never_retrained", "baseline"


@dataclass(frozen=True, slots=True, eq=False)
class ScoredRows:
    """A period's rows, and the predictions of each model that exists, by name.

    ``rejected`` counts the rows that were omitted because one of the models cannot read them.
    """

    rows: pa.Table
    predictions: Mapping[str, Predictions]
    rejected: int = 0


def score_period(
    rows: pa.Table,
    scorers: Mapping[str, Scorer],
    baseline: NaiveBaseline,
    fold: Fold,
    all_rows: pa.Table,
) -> ScoredRows:
    """Scores the same rows with every model. ``fold`` is the latest one that could be trained."""
    if not scorers or not rows.num_rows:
        return ScoredRows(rows, {})
    is_accepted = np.logical_and.reduce([scorer.accepts(rows) for scorer in scorers.values()])
    if rejected := int((~is_accepted).sum()):
        rows = rows.filter(is_accepted)
        if not rows.num_rows:
            return ScoredRows(rows, {}, rejected)
    indexes, queries, items = fold.row_indexes(), None, None
    if columns := fold.model.group_columns:
        queries = group_ids(rows, columns)
    if fold.model.answer_kind == "retrieval":
        items = _candidate_items(select_rows(all_rows, indexes), rows)
        for scorer in scorers.values():
            items = items.filter(scorer.accepts(items))
    scores = {scorer: scorer.predict(rows, items) for scorer in {*scorers.values()}}
    predictions = {}
    for name, scorer in scorers.items():
        answer = scorer.model.answer
        labels = label_values(answer, rows[LABEL])
        outcomes = Outcomes(labels, scores[scorer], queries, weight=row_weights(rows))
        predictions[name] = Predictions(outcomes, answer)
    known_rows = select_rows(all_rows.select(baseline.columns), indexes)
    answer = predictions.get(RETRAINED, predictions[NEVER_RETRAINED]).answer
    predictions[BASELINE] = baseline.predict(answer, known_rows, rows, queries)
    return ScoredRows(rows, predictions, rejected)


def _candidate_items(known_rows: pa.Table, rows: pa.Table) -> pa.Table:
    """Returns each item's last known row, or its first row in the period if it is new."""
    both = pa.concat_tables([known_rows, rows])
    order = np.concatenate(
        [np.arange(len(known_rows))[::-1], np.arange(len(known_rows), len(both))]
    )
    items = np.asarray(both[LABEL].combine_chunks().dictionary_encode().indices)
    return both.take(order[np.unique(items[order], return_index=True)[1]])

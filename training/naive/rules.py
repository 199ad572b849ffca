"""Predicts with naive rules, and chooses the best one without looking at the test rows."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np
import pyarrow as pa

from tondo.training.canvas import CanvasModel
from tondo.training.naive.history import LabelHistory, Rule
from tondo.training.naive.seasons import find_seasons
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Ints
from tondo.training.rows.labeled_spine import read_times
from tondo.training.rows.spine import LABEL
from tondo.training.rows.weights import row_weights
from tondo.training.scoring.jackknife import Predictions
from tondo.training.scoring.metrics import Outcomes
from tondo.training.scoring.paired import compute_lead, is_significant, jackknife_groups

_SAMPLE_ROWS = 100_000
"""Enough rows to fit two numbers, or to choose among a dozen rules."""
_SIGNIFICANCE_LEVEL = 0.05


def choose_rule(
    model: CanvasModel,
    history: LabelHistory,
    keys: Sequence[tuple[str, ...]],
    train: pa.Table,
    validate: pa.Table,
    constant: float,
) -> Rule | None:
    """Returns the best rule for the validation rows, or None if none clearly beats the constant.

    A rule that leads by chance would be a weaker opponent on other rows than the constant is.
    """
    validate = _sample(validate)
    labels, answer = validate[LABEL].to_numpy(), Answer(model.answer_kind)
    rows = Outcomes(labels, np.full(len(labels), constant), weight=row_weights(validate))
    reference = Predictions(rows, answer)
    best_rule, best = None, reference
    for rule in _candidates(history, keys, train):
        scores = rule_scores(model, history, rule, train, validate, constant)
        predictions = Predictions(rows.with_scores(scores), answer)
        if compute_lead(model.metric, predictions, best) > 0:
            best_rule, best = rule, predictions
    if best_rule is None:
        return None
    groups = jackknife_groups(model, validate)
    is_better = is_significant(model.metric, best, reference, groups, _SIGNIFICANCE_LEVEL)
    return best_rule if is_better else None


def rule_scores(
    model: CanvasModel,
    history: LabelHistory,
    rule: Rule,
    train: pa.Table,
    rows: pa.Table,
    constant: float,
) -> Floats:
    """Predicts ``rows``, with the ``constant`` where no label is known.

    Probabilities are fitted to the ``train`` rows, since a bare 0 or 1 has an infinite log loss.
    """
    train = _sample(train) if model.answer_kind == "probability" else train[:0]
    columns = [*dict.fromkeys(filter(None, [history.time, history.as_of, *rule.entity, LABEL]))]
    known = history.look_up(rule, pa.concat_tables([train.select(columns), rows.select(columns)]))
    size, labels = len(train), train[LABEL].to_numpy()
    values, is_known = known.totals / np.maximum(known.counts, 1), known.counts > 0
    if size and rule.is_mean:
        weight = _prior_weight(labels, known.entities[:size])
        values = (known.totals + weight * constant) / (known.counts + weight)
    elif size:
        after_0, after_1 = (
            (labels @ weights + constant) / (weights.sum() + 1)
            for weights in (((1 - values) * is_known)[:size], values[:size])
        )
        values = after_0 + values * (after_1 - after_0)
    return np.where(is_known, values, constant)[size:]


def _candidates(
    history: LabelHistory, keys: Sequence[tuple[str, ...]], train: pa.Table
) -> Iterator[Rule]:
    seasons = [None, *find_seasons(read_times(train, history.time))] if history.time else []
    for key in keys:
        yield from (Rule(key, season=season) for season in seasons)
        yield Rule(key, is_mean=True)


def _prior_weight(labels: Floats, entities: Ints) -> float:
    """Returns how many labels the overall rate is worth: a beta-binomial's moment estimate."""
    labels, entities = labels[entities >= 0], entities[entities >= 0]
    counts, totals = np.bincount(entities), np.bincount(entities, labels)
    counts, totals = counts[counts > 0], totals[counts > 0]
    if len(counts) == len(labels) or not (variance := labels.var()):
        return 1.0
    spread = ((totals - counts * labels.mean()) ** 2 / counts).sum() / variance
    correlation = (spread - len(counts)) / (len(labels) - len(counts))
    return float(1 / np.clip(correlation, 0.001, 0.9) - 1)


def _sample(rows: pa.Table) -> pa.Table:
    if len(rows) <= _SAMPLE_ROWS:
        return rows
    # Every nth row could be the same few entities at each time.
    return rows.filter(np.random.default_rng(0).random(len(rows)) < _SAMPLE_ROWS / len(rows))

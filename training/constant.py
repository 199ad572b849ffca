"""Compares a model with a constant prediction, which any useful model must beat."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

import numpy as np

from tondo.training.canvas import CanvasModel, Gates
from tondo.training.dataset import Dataset, Split
from tondo.training.metrics import Outcomes, levels
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Ints
from tondo.training.paired import Predictions, advantage, chance_margin, groups_of

_LEVEL = 0.05
"""How often a useless model may appear to be better than a constant beyond doubt."""
_ROUNDING = 1e-6


@dataclass(frozen=True, slots=True)
class ConstantCheck:
    """Why a model is no better than a constant (``problem``), or may not be (``doubt``)."""

    problem: str = ""
    doubt: str = ""

    def why_held(self, gates: Gates) -> str:
        """Why these gates hold the model; "" if they do not."""
        return self.problem or (self.doubt if gates.significance else "")


def check_against_constant(
    model: CanvasModel, dataset: Dataset, test: Floats, validation: Callable[[], Floats | None]
) -> ConstantCheck:
    """Compares a model's primary metric on the test rows with that of the best known constant.

    The constant is fitted to the training rows, or to the validation rows if that is better.
    ``test`` has the model's scores. Those of the ``validation`` rows are only computed if the test
    rows alone do not rule out chance. They are None if the model has learned those rows.
    """
    metric, answer = model.metric, dataset.answer
    ours = _predictions(answer, [dataset.test], test)
    value = ours.metric(metric)
    if value is None or not np.isfinite(test).any() or not np.isfinite(value):
        return ConstantCheck()  # the gates give the reason

    def constant(fitted: Split, splits: Sequence[Split]) -> Predictions:
        scores = [constant_scores(answer, metric, fitted.label, each.label) for each in splits]
        return _predictions(answer, splits, np.concatenate(scores))

    def lead(predictions: Predictions, other: Predictions) -> float:
        return advantage(metric, predictions.metric(metric) or 0.0, other.metric(metric) or 0.0)

    def is_beyond_chance(predictions: Predictions, other: Predictions, groups: Ints) -> bool:
        return lead(predictions, other) > chance_margin(metric, predictions, other, groups, _LEVEL)

    constants = [constant(fitted, [dataset.test]) for fitted in (dataset.train, dataset.validate)]
    theirs = min(constants, key=lambda each: lead(ours, each))
    bound = theirs.metric(metric) or 0.0
    if lead(ours, theirs) <= _ROUNDING * abs(bound):
        return ConstantCheck(
            f"{metric} {value:.4f} is no better than the {bound:.4f} of a constant prediction"
        )
    if len(test) > 1 and answer.kind != "retrieval" and (test == test[0]).all():
        return ConstantCheck("it makes the same constant prediction for every test row")
    groups = groups_of(model, dataset.test.table)
    if is_beyond_chance(ours, theirs, groups):
        return ConstantCheck()
    splits = [dataset.validate, dataset.test]
    earlier = groups_of(model, dataset.validate.table)
    if (unseen := validation()) is not None and is_beyond_chance(
        _predictions(answer, splits, np.concatenate([unseen, test])),
        constant(dataset.train, splits),
        np.concatenate([earlier + groups.max() + 1, groups]),
    ):
        return ConstantCheck()
    return ConstantCheck(
        doubt=f"{metric} {value:.4f} is so close to the {bound:.4f} of a constant prediction that "
        "the difference may be chance"
    )


def constant_scores(answer: Answer, metric: str, fitted: Floats, labels: Floats) -> Floats:
    """The scores for rows with ``labels`` of the constant that is best for the ``fitted`` labels.

    For retrieval, that is one list for all queries, with the most popular items first.
    """
    if answer.kind == "retrieval":
        return _popularity_ranks(fitted, labels)
    if answer.kind == "classes":
        counts = np.bincount(fitted[fitted >= 0].astype(np.int64), minlength=len(answer.names))
        value = (counts + 0.5) / (counts + 0.5).sum()  # so that no class is impossible
    elif answer.kind == "quantiles":
        value = np.quantile(fitted, levels(answer))
    else:
        value = np.median(fitted, axis=0) if metric == "mae" else fitted.mean(axis=0)
    return np.full(answer.shape(len(labels)), value, np.float64)


def _popularity_ranks(fitted: Floats, labels: Floats) -> Floats:
    items, indexes = np.unique(np.concatenate([fitted, labels]), return_inverse=True)
    counts = np.bincount(indexes[: len(fitted)], minlength=len(items))
    ranks = np.argsort(np.argsort(-counts, kind="stable"))
    return ranks[indexes[len(fitted) :]].astype(np.float64)


def _predictions(answer: Answer, splits: Sequence[Split], scores: Floats) -> Predictions:
    """The rows of several splits as one, in which the queries of each split stay separate."""
    queries = [
        split.group * len(splits) + number
        for number, split in enumerate(splits)
        if split.group is not None
    ]
    labels = np.concatenate([split.label for split in splits])
    return Predictions(
        Outcomes(labels, scores, np.concatenate(queries) if queries else None), answer
    )

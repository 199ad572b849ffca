"""Metrics of predictions, computed from labels and scores."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from tondo.training.package.arrays import Floats, Ints

BINS = 10
_TINY = 1e-15
_CALIBRATED = 0.1
_TIE = 1e-9
_ROWS_AT_ONCE = 1_000


@dataclass(frozen=True, slots=True)
class CalibrationBin:
    """One tenth of the rows, by score: the mean prediction and the mean outcome."""

    promised: float
    observed: float
    rows: int


def auc(label: Floats, score: Floats) -> float | None:
    """The area under the ROC curve, or None if there is only one class.

    Computed as the Mann–Whitney U statistic with mid-ranks for ties.
    """
    positive = int((label == 1).sum())
    negative = len(label) - positive
    if not positive or not negative:
        return None
    if np.isnan(score).any():  # which would otherwise rank above every number
        return float("nan")
    _, place, count = np.unique(score, return_inverse=True, return_counts=True)
    rank = (np.cumsum(count) - (count - 1) / 2)[place]
    rank_sum = float(rank[label == 1].sum())
    return (rank_sum - positive * (positive + 1) / 2) / (positive * negative)


def log_loss(label: Floats, score: Floats) -> float:
    """The mean negative logarithm of the probability of the actual outcome."""
    p = np.clip(score, _TINY, 1 - _TINY)
    return float(-np.mean(np.where(label == 1, np.log(p), np.log1p(-p))))


def brier(label: Floats, score: Floats) -> float:
    """The mean squared difference between probability and outcome."""
    return float(np.mean((score - label) ** 2))


def calibration(label: Floats, score: Floats) -> tuple[CalibrationBin, ...]:
    """Ten bins with equal numbers of rows, by score."""
    order = np.argsort(score, kind="stable")
    parts = [part for part in np.array_split(order, BINS) if part.size]
    return tuple(
        CalibrationBin(float(score[p].mean()), float(label[p].mean()), len(p)) for p in parts
    )


def calibration_error(bins: tuple[CalibrationBin, ...]) -> float:
    """The expected calibration error (ECE) over bins of equal mass."""
    rows = sum(b.rows for b in bins)
    return sum(abs(b.promised - b.observed) * b.rows for b in bins) / rows


def roc(label: Floats, score: Floats) -> tuple[Floats, Floats]:
    """False and true positive rates at every threshold, from (0, 0) to (1, 1)."""
    order = np.argsort(-score, kind="stable")
    ranked, hits = score[order], label[order] == 1
    last = np.append(np.flatnonzero(np.diff(ranked)), len(ranked) - 1)
    true, false = np.cumsum(hits)[last], np.cumsum(~hits)[last]
    return np.append(0.0, false / max(1, false[-1])), np.append(0.0, true / max(1, true[-1]))


def root_mean_square(label: Floats, score: Floats) -> float:
    """The root mean squared error."""
    return float(np.sqrt(np.mean((score - label) ** 2)))


def mean_absolute(label: Floats, score: Floats) -> float:
    """The mean absolute error."""
    return float(np.mean(np.abs(score - label)))


def log_loss_of_classes(label: Floats, score: Floats) -> float:
    """The mean negative logarithm of the probability of the actual class; 0 for an unknown one."""
    place = label.astype(np.int64)
    actual = np.take_along_axis(score, np.maximum(place, 0)[:, None], axis=1)[:, 0]
    actual = actual / np.maximum(score.sum(axis=1), 1)  # rounding up must not lower the loss
    return float(-np.mean(np.log(np.clip(np.where(place < 0, 0.0, actual), _TINY, 1))))


def accuracy(label: Floats, score: Floats) -> float:
    """The share of rows whose most probable class is the actual one."""
    return float(np.mean(score.argmax(axis=1) == label))


def precision_and_recall(
    label: Floats, score: Floats, place: int
) -> tuple[float | None, float | None]:
    """How many predictions of a class are right, and how many of its rows are found.

    None if the class is never predicted, or never occurs.
    """
    said, actual = score.argmax(axis=1) == place, label == place
    right = float((said & actual).sum())
    precision = right / int(said.sum()) if said.any() else None
    return precision, right / int(actual.sum()) if actual.any() else None


def macro_f1(label: Floats, score: Floats) -> float | None:
    """The mean F1 score of the classes that occur or are predicted."""
    said = score.argmax(axis=1)
    scores = []
    for place in range(score.shape[1]):
        both = (said == place).sum() + (label == place).sum()
        if both:
            scores.append(2 * ((said == place) & (label == place)).sum() / both)
    return float(np.mean(scores)) if scores else None


def macro_auc(label: Floats, score: Floats) -> float | None:
    """The mean area under the ROC curve of each class against all others.

    None if no class both occurs and is absent.
    """
    each = (auc((label == k).astype(np.float64), score[:, k]) for k in range(score.shape[1]))
    known = [value for value in each if value is not None]
    return float(np.mean(known)) if known else None


def pinball(label: Floats, score: Floats, levels: Floats) -> float:
    """The mean pinball loss over the quantiles with these levels."""
    missed = label[:, None] - score
    return float(np.mean(np.maximum(levels * missed, (levels - 1) * missed)))


def ndcg(label: Floats, score: Floats, group: Ints | None) -> float | None:
    """The mean normalized discounted cumulative gain, with gains of 2^label - 1.

    Groups without a relevant row are left out, because every order of them is equally good. None if
    no group remains. Rows with the same score share their gains, so their order does not matter.
    """
    groups = np.zeros(len(label), dtype=np.int64) if group is None else group
    gain = 2.0**label - 1
    ideal = _discounted(groups, -label, gain)
    actual = _discounted(groups, -score, gain)
    relevant = ideal > 0
    return float(np.mean(actual[relevant] / ideal[relevant])) if relevant.any() else None


def places(query: Floats, item: Floats, items: Floats) -> Floats:
    """How many of all ``items`` fit each query better than its own ``item``; all are vectors.

    Other items that fit equally well count half, so that a model gains nothing from ties. If the
    fit is not a number, the item is last.
    """
    query, items = query.astype(np.float64), items.astype(np.float64)
    fit = (query * item).sum(axis=1)
    counts = np.empty(len(query))
    for start in range(0, len(query), _ROWS_AT_ONCE):
        some = slice(start, start + _ROWS_AT_ONCE)
        fits = query[some] @ items.T
        better = (fits > fit[some, None] + _TIE).sum(axis=1)
        tied = (fits >= fit[some, None] - _TIE).sum(axis=1) - better
        counts[some] = better + np.maximum(tied - 1, 0) / 2
    return np.where(np.isfinite(fit), counts, len(items))


def places_among(query: Floats, item: Floats, name: Floats) -> Floats:
    """The ``places`` of the rows' items, with a number for a name, among the items of all rows."""
    _, first = np.unique(name, return_index=True)
    return places(query, item, item[first])


def recall(place: Floats, most: int) -> float | None:
    """The share of rows whose item is among the first ``most``, of those that were measured."""
    known = place[~np.isnan(place)]
    return float(np.mean(known < most)) if len(known) else None


def reciprocal_rank(place: Floats) -> float | None:
    """The mean of one divided by the item's rank, of the rows that were measured."""
    known = place[~np.isnan(place)]
    return float(np.mean(1 / (known + 1))) if len(known) else None


def is_calibrated(error: float, score: Floats) -> bool:
    """Whether a calibration error is small beside the share of the rarer outcome."""
    share = float(score.mean())
    return error <= _CALIBRATED * min(share, 1 - share)


def expected_metrics(score: Floats) -> dict[str, float | None]:
    """The metrics that calibrated probabilities are expected to reach, before outcomes are known.

    If 30% of the rows with a score of 0.3 come true, then the scores alone say how often the model
    will be right. This is the idea of confidence-based performance estimation. It does not notice
    that the relation between features and outcomes has changed.
    """
    p = np.clip(score, _TINY, 1 - _TINY)
    return {
        "auc": expected_auc(score),
        "logloss": float(-np.mean(p * np.log(p) + (1 - p) * np.log1p(-p))),
        "brier": float(np.mean(score * (1 - score))),
    }


def expected_auc(score: Floats) -> float | None:
    """The expected number of rightly ordered pairs, divided by that of all pairs of two classes.

    None if there is no such pair.
    """
    value, count = np.unique(score, return_counts=True)
    positive, negative = value * count, (1 - value) * count
    # No row forms a pair with itself.
    tied = value * (1 - value) * count * (count - 1)
    pairs = positive.sum() * negative.sum() - (value * (1 - value) * count).sum()
    if pairs <= 0:
        return None
    below = np.cumsum(negative) - negative
    return float(((positive * below).sum() + tied.sum() / 2) / pairs)


def _discounted(group: Ints, key: Floats, gain: Floats) -> Floats:
    """The discounted gains of each group, with its rows in the order of ``key``."""
    order = np.lexsort((key, group))
    _, first, place = np.unique(group[order], return_index=True, return_inverse=True)
    rank = np.arange(len(order)) - first[place]
    is_new = (rank == 0) | (key[order] != np.roll(key[order], 1))
    tie = np.cumsum(is_new) - 1
    shared = (np.bincount(tie, gain[order]) / np.bincount(tie))[tie]
    return np.asarray(np.bincount(place, shared / np.log2(rank + 2.0)), dtype=np.float64)

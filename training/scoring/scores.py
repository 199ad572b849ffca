"""Evaluation metric implementations, computed from labels and predicted scores.

A ``weight`` has a positive number for each row.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import pairwise
from typing import Any

import numpy as np

from tondo.features.values.distinct import sorted_distinct
from tondo.training.package.arrays import Floats, Ints

BIN_COUNT = 10
_EPSILON = 1e-15
_CALIBRATION_TOLERANCE = 0.1
_TIE_TOLERANCE = 1e-9
_BATCH_SIZE = 1_000


@dataclass(frozen=True, slots=True)
class CalibrationBin:
    """The mean prediction, observed rate and row count for one score decile."""

    promised: float
    observed: float
    rows: int


def auc(label: Floats, score: Floats, weight: Floats | None = None) -> float | None:
    """Returns the area under the ROC curve, or None if only one class is present.

    Computed as the Mann–Whitney U statistic with mid-ranks for ties.
    """
    positives = int((label == 1).sum())
    negatives = len(label) - positives
    if not positives or not negatives:
        return None
    if np.isnan(score).any():  # which would otherwise rank above every number
        return float("nan")
    if weight is not None:
        hits, misses = _cumulative_weights(label, score, weight)
        return float(np.diff(misses) @ (hits[1:] + hits[:-1]) / 2 / (hits[-1] * misses[-1]))
    others, scores = np.sort(score.compress(label != 1)), np.sort(score.compress(label == 1))
    twice_wins = int(others.searchsorted(scores).sum() + others.searchsorted(scores, "right").sum())
    return twice_wins / 2 / (positives * negatives)


def average_precision(label: Floats, score: Floats, weight: Floats | None = None) -> float | None:
    """Returns the mean precision at the positive rows, or None if only one class is present.

    Rows with the same score form one threshold, and precision is not interpolated.
    """
    if (label == 1).all() or not (label == 1).any():
        return None
    if np.isnan(score).any():
        return float("nan")
    hits, misses = _cumulative_weights(label, score, weight)
    return float(np.diff(hits) @ (hits[1:] / (hits[1:] + misses[1:])) / hits[-1])


def _cumulative_weights(
    label: Floats, score: Floats, weight: Floats | None
) -> tuple[Floats, Floats]:
    """Returns the true and the false positives at each threshold, from 0 to all of them."""
    order = np.argsort(-score)
    sorted_scores, is_positive = score[order], label[order] == 1
    tie_ends = np.append(np.flatnonzero(np.diff(sorted_scores)), len(score) - 1)
    weights = 1.0 if weight is None else weight[order]
    hits, misses = (np.cumsum(mask * weights)[tie_ends] for mask in (is_positive, ~is_positive))
    return np.append(0.0, hits), np.append(0.0, misses)


def _mean(values: Any, weight: Floats | None) -> float:
    """Averages over the rows, and over any outputs."""
    if weight is None:
        return float(np.mean(values))
    return float(np.average(values, axis=0, weights=weight).mean())


def _total(mask: Any, weight: Floats | None) -> float:
    """Returns the number or the weight of the marked rows."""
    return float(mask.sum() if weight is None else weight @ mask)


def log_loss(label: Floats, score: Floats, weight: Floats | None = None) -> float:
    """Returns the binary log loss (cross-entropy)."""
    p = np.clip(score, _EPSILON, 1 - _EPSILON)
    return -_mean(np.where(label == 1, np.log(p), np.log1p(-p)), weight)


def brier(label: Floats, score: Floats, weight: Floats | None = None) -> float:
    """Returns the Brier score, the mean squared error of the predicted probabilities."""
    return _mean((score - label) ** 2, weight)


def calibration(label: Floats, score: Floats) -> tuple[CalibrationBin, ...]:
    """Groups predictions into deciles and returns a calibration bin for each."""
    order = _stable_order(score)
    score, label = score[order], label[order]
    return tuple(
        CalibrationBin(float(score[a:b].sum() / (b - a)), float(label[a:b].sum() / (b - a)), b - a)
        for a, b in _decile_bounds(len(score))
    )


def _decile_bounds(count: int) -> list[tuple[int, int]]:
    size, extra = divmod(count, BIN_COUNT)
    bounds = pairwise(index * size + min(index, extra) for index in range(BIN_COUNT + 1))
    return [(start, end) for start, end in bounds if start < end]


def _stable_order(score: Floats) -> Ints:
    """A stable argsort. Most scores are float32, and sort much faster packed with their index."""
    if len(score) and score.min() >= 0 and score.max() <= 1:
        narrow = np.abs(score.astype(np.float32))
        if (narrow == score).all():
            keys = narrow.view(np.int32).astype(np.int64) << 32 | np.arange(len(score))
            return np.sort(keys) & 0xFFFF_FFFF
    return np.argsort(score, kind="stable")


def calibration_error(label: Floats, score: Floats, weight: Floats | None = None) -> float:
    """Returns the expected calibration error (ECE) over bins with the same number of rows."""
    gaps = ((score - label) * (1.0 if weight is None else weight))[_stable_order(score)]
    total = sum(abs(gaps[start:end].sum()) for start, end in _decile_bounds(len(gaps)))
    return float(total / (len(gaps) if weight is None else weight.sum()))


def roc(label: Floats, score: Floats) -> tuple[Floats, Floats]:
    """Returns the false and true positive rates at every threshold, from (0, 0) to (1, 1)."""
    hits, misses = _cumulative_weights(label, score, None)
    return misses / max(1, misses[-1]), hits / max(1, hits[-1])


def root_mean_squared_error(label: Floats, score: Floats, weight: Floats | None = None) -> float:
    """Returns the root mean squared error (RMSE)."""
    return float(np.sqrt(_mean((score - label) ** 2, weight)))


def mean_absolute_error(label: Floats, score: Floats, weight: Floats | None = None) -> float:
    """Returns the mean absolute error (MAE)."""
    return _mean(np.abs(score - label), weight)


def mean_absolute_percentage_error(
    label: Floats, score: Floats, weight: Floats | None = None
) -> float | None:
    """Returns the MAPE as a fraction. Labels of 0 are left out; None if there are no others."""
    if not (is_used := label != 0).any():
        return None
    errors = np.abs(score - label) / np.where(is_used, np.abs(label), 1)
    return _mean(np.where(is_used, errors, 0), weight) / _mean(is_used, weight)


def multiclass_log_loss(label: Floats, score: Floats, weight: Floats | None = None) -> float:
    """Returns the multiclass log loss. An unseen class is given a probability of 0."""
    index = label.astype(np.int64)
    label_scores = np.take_along_axis(score, np.maximum(index, 0)[:, None], axis=1)[:, 0]
    # Rounding up must not lower the loss.
    label_scores = label_scores / np.maximum(score.sum(axis=1), 1)
    return -_mean(np.log(np.clip(np.where(index < 0, 0.0, label_scores), _EPSILON, 1)), weight)


def accuracy(label: Floats, score: Floats, weight: Floats | None = None) -> float:
    """Returns the fraction of rows whose most probable class is correct."""
    return _mean(score.argmax(axis=1) == label, weight)


def precision_and_recall(
    label: Floats, score: Floats, index: int, weight: Floats | None = None
) -> tuple[float | None, float | None]:
    """Returns the precision and recall of one class.

    Precision is None if the class is never predicted, and recall is None if it never occurs.
    """
    is_predicted, is_actual = score.argmax(axis=1) == index, label == index
    true_positives = _total(is_predicted & is_actual, weight)
    precision = true_positives / _total(is_predicted, weight) if is_predicted.any() else None
    return precision, true_positives / _total(is_actual, weight) if is_actual.any() else None


def macro_f1(label: Floats, score: Floats, weight: Floats | None = None) -> float | None:
    """Returns the macro-averaged F1 score over classes present in the labels or predictions."""
    predictions = score.argmax(axis=1)
    scores = []
    for index in range(score.shape[1]):
        is_predicted, is_actual = predictions == index, label == index
        if denominator := _total(is_predicted, weight) + _total(is_actual, weight):
            scores.append(2 * _total(is_predicted & is_actual, weight) / denominator)
    scores += [0.0] * _count_unseen_classes(label)
    return float(np.mean(scores)) if scores else None


def macro_auc(label: Floats, score: Floats, weight: Floats | None = None) -> float | None:
    """Returns the macro-averaged one-vs-rest AUC, or None if it is undefined for every class."""
    class_aucs = (
        auc((label == k).astype(np.float64), score[:, k], weight) for k in range(score.shape[1])
    )
    values = [value for value in class_aucs if value is not None]
    if (label != label[:1]).any():  # an unseen class has the probability 0 in every row
        values += [0.5] * _count_unseen_classes(label)
    return float(np.mean(values)) if values else None


def _count_unseen_classes(label: Floats) -> int:
    return len(sorted_distinct(label[label < 0]))


def pinball(label: Floats, score: Floats, levels: Floats, weight: Floats | None = None) -> float:
    """Returns the pinball loss, averaged over rows and quantile levels."""
    error = label[:, None] - score
    return _mean(np.maximum(levels * error, (levels - 1) * error), weight)


def ndcg(label: Floats, score: Floats, group: Ints | None) -> float | None:
    """Returns the mean normalized discounted cumulative gain, with gains of 2^label - 1.

    Groups without a relevant row are skipped, and the result is None if no group remains. Gains are
    averaged across tied scores.
    """
    groups = np.zeros(len(label), dtype=np.int64) if group is None else group
    gain = 2.0**label - 1
    ideal_dcg = _discounted_gains(groups, -label, gain)
    actual_dcg = _discounted_gains(groups, -score, gain)
    has_gain = ideal_dcg > 0
    return float(np.mean(actual_dcg[has_gain] / ideal_dcg[has_gain])) if has_gain.any() else None


def precision_and_recall_at(
    label: Floats, score: Floats, group: Ints | None, k: int
) -> tuple[float, float] | tuple[None, None]:
    """Returns the mean precision and recall of each group's top ``k`` rows.

    A row is relevant if its label is above 0, and groups without one are skipped. Precision divides
    by the size of a group that is shorter than ``k``. Ties get the mean over all their orders.
    """
    groups = np.zeros(len(label), dtype=np.int64) if group is None else group
    index, rank, relevance = rank_in_groups(groups, -score, (label > 0).astype(np.float64))
    hits, relevant = np.bincount(index, relevance * (rank < k)), np.bincount(index, relevance)
    if not (is_used := relevant > 0).any():
        return None, None
    if np.isnan(score).any():
        return float("nan"), float("nan")
    precision = hits / np.minimum(np.bincount(index), k)
    return float(precision[is_used].mean()), float(np.mean(hits[is_used] / relevant[is_used]))


def item_ranks(query: Floats, item: Floats, items: Floats) -> Floats:
    """Returns the zero-based rank of each query's ``item`` among all ``items``, by dot product.

    Ties receive their average rank. An item with a non-finite score is ranked last.
    """
    return np.asarray(item_rank_ranges(query, item, items).mean(axis=1))


def item_rank_ranges(query: Floats, item: Floats, items: Floats) -> Floats:
    """Returns the best and worst rank of each query's item among its ties, with shape (rows, 2)."""
    query, items = query.astype(np.float64), items.astype(np.float64)
    target_scores = (query * item).sum(axis=1)
    ranks = np.empty((len(query), 2))
    for start in range(0, len(query), _BATCH_SIZE):
        batch = slice(start, start + _BATCH_SIZE)
        item_scores = query[batch] @ items.T
        higher_count = (item_scores > target_scores[batch, None] + _TIE_TOLERANCE).sum(axis=1)
        tie_count = (item_scores >= target_scores[batch, None] - _TIE_TOLERANCE).sum(
            axis=1
        ) - higher_count
        ranks[batch, 0] = higher_count
        ranks[batch, 1] = higher_count + np.maximum(tie_count - 1, 0)
    return np.where(np.isfinite(target_scores)[:, None], ranks, len(items))


def popularity_ranks(
    train_items: Floats,
    items: Floats,
    weights: Floats | None = None,
    other_items: Floats | None = None,
) -> Floats:
    """Returns the best and worst rank of each of ``items`` by its count in ``train_items``.

    ``other_items`` are ranked too, but not counted.
    """
    parts = [train_items, items, *([] if other_items is None else [other_items])]
    catalog = sorted_distinct(np.concatenate(parts))
    keys = -np.bincount(np.searchsorted(catalog, train_items), weights, len(catalog))
    order, item_keys = np.sort(keys), keys[np.searchsorted(catalog, items)]
    bounds = np.searchsorted(order, item_keys), np.searchsorted(order, item_keys, "right") - 1
    return np.column_stack(bounds).astype(np.float64)


def in_batch_item_ranks(query: Floats, item: Floats, item_ids: Floats) -> Floats:
    """Ranks each row's item among the distinct items of all rows, identified by ``item_ids``."""
    _, first_indexes = np.unique(item_ids, return_index=True)
    return item_ranks(query, item, item[first_indexes])


def recall(ranks: Floats, k: int) -> float | None:
    """Returns the fraction of measured rows whose item is ranked in the top ``k``.

    An item with a range of ranks counts with the part of the range that is in the top ``k``.
    """
    if ranks.ndim == 1:
        hits = np.where(np.isnan(ranks), np.nan, ranks < k)
    else:
        hits = np.clip((k - ranks[:, 0]) / (ranks[:, 1] - ranks[:, 0] + 1), 0, 1)
    return None if np.isnan(hits).all() else float(np.nanmean(hits))


def reciprocal_rank(ranks: Floats) -> float | None:
    """Returns the mean reciprocal rank (MRR) of the measured rows; ties get their average rank."""
    ranks = ranks if ranks.ndim == 1 else ranks.mean(axis=1)
    valid_ranks = ranks[~np.isnan(ranks)]
    return float(np.mean(1 / (valid_ranks + 1))) if len(valid_ranks) else None


def is_calibrated(error: float, score: Floats) -> bool:
    """Returns whether a calibration error is small relative to the minority class rate."""
    rate = float(score.mean())
    return error <= _CALIBRATION_TOLERANCE * min(rate, 1 - rate)


def expected_metrics(score: Floats) -> dict[str, float | None]:
    """Estimates metrics from calibrated probabilities, before labels are available.

    This is confidence-based performance estimation (CBPE). It cannot detect concept drift.
    """
    p = np.clip(score, _EPSILON, 1 - _EPSILON)
    return {
        "auc": expected_auc(score),
        "logloss": float(-np.mean(p * np.log(p) + (1 - p) * np.log1p(-p))),
        "brier": float(np.mean(score * (1 - score))),
    }


def expected_auc(score: Floats) -> float | None:
    """Returns the expected AUC of calibrated probabilities, or None if it is undefined.

    Divides the expected count of concordant pairs by the expected count of positive-negative pairs.
    """
    value, count = np.unique(score, return_counts=True)
    positives, negatives = value * count, (1 - value) * count
    # No row forms a pair with itself.
    tied_pairs = value * (1 - value) * count * (count - 1)
    pairs = positives.sum() * negatives.sum() - (value * (1 - value) * count).sum()
    if pairs <= 0:
        return None
    negatives_below = np.cumsum(negatives) - negatives
    return float(((positives * negatives_below).sum() + tied_pairs.sum() / 2) / pairs)


def _discounted_gains(group: Ints, key: Floats, gain: Floats) -> Floats:
    """Returns each group's discounted cumulative gain, with rows sorted by ``key``."""
    index, rank, mean_gain = rank_in_groups(group, key, gain)
    return np.asarray(np.bincount(index, mean_gain / np.log2(rank + 2.0)), dtype=np.float64)


def rank_in_groups(group: Ints, key: Floats, gain: Floats) -> tuple[Ints, Ints, Floats]:
    """Sorts rows by ``key``, and returns their group index, rank, and gain averaged over ties."""
    order = np.lexsort((key, group))
    _, group_starts, index = np.unique(group[order], return_index=True, return_inverse=True)
    rank = np.arange(len(order)) - group_starts[index]
    starts_tie = (rank == 0) | (key[order] != np.roll(key[order], 1))
    tie_ids = np.cumsum(starts_tie) - 1
    mean_gain = (np.bincount(tie_ids, gain[order]) / np.bincount(tie_ids))[tie_ids]
    return index, rank, mean_gain

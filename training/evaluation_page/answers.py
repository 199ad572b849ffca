"""Computes the evaluation page sections that depend on the model's output type."""

from __future__ import annotations

from collections.abc import Callable, Mapping

import numpy as np

from tondo.training.evaluation_page.results import AnswerSections, TargetErrors
from tondo.training.evaluation_page.thresholds import threshold_points
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Ints
from tondo.training.scoring.metrics import Outcomes, quantile_levels, single_output
from tondo.training.scoring.scores import BIN_COUNT, calibration

OTHER_CLASSES_LABEL = "all others"
_MAX_CLASSES = 12
_HISTOGRAM_BINS = 31
_TOP_RANKS = 10


def output_sections(rows: Outcomes, answer: Answer) -> AnswerSections:
    """Returns the section data for an output type, ignoring rows without a prediction."""
    build_sections = _SECTION_BUILDERS.get(answer.kind)
    if build_sections is None or not len(rows.label):
        return {}
    valid_rows = np.flatnonzero(np.isfinite(rows.parts).all(axis=1))
    return build_sections(rows.take(valid_rows), answer) if valid_rows.size else {}


def _probability_sections(rows: Outcomes, answer: Answer) -> AnswerSections:
    bins = calibration(rows.label, rows.score)
    data: AnswerSections = {"calibration": [[b.promised, b.observed, b.rows] for b in bins]}
    if 0 < rows.label.sum() < len(rows.label):
        data["points"] = threshold_points(rows.label, rows.score)
    return data


def _multiclass_sections(rows: Outcomes, answer: Answer) -> AnswerSections:
    """Builds the confusion matrix, merging the rarest classes if there are too many."""
    actual, predicted = rows.label.astype(int), rows.parts.argmax(axis=1)
    count = np.bincount(actual[actual >= 0], minlength=len(answer.names))
    top_classes = np.sort(np.argsort(-count, kind="stable")[:_MAX_CLASSES])
    index = np.full(len(answer.names) + 1, len(top_classes))  # last entry: unseen classes
    index[top_classes] = np.arange(len(top_classes))
    matrix = np.zeros((len(top_classes) + 1, len(top_classes) + 1), dtype=int)
    np.add.at(matrix, (index[actual], index[predicted]), 1)
    names = [*(answer.names[k] for k in top_classes), OTHER_CLASSES_LABEL]
    if not matrix[-1].any() and not matrix[:, -1].any():
        names, matrix = names[:-1], matrix[:-1, :-1]
    return {"confusion": {"names": names, "rows": matrix.tolist()}}


def _regression_sections(rows: Outcomes, answer: Answer) -> AnswerSections:
    return {"errors": [_summarize_errors("", rows.label, rows.score)]}


def _target_sections(rows: Outcomes, answer: Answer) -> AnswerSections:
    data: AnswerSections = {"errors": []}
    for index, name in enumerate(answer.names):
        target_rows, target = single_output(rows, answer, index)
        if target.kind == "value":
            data["errors"].append(_summarize_errors(name, target_rows.label, target_rows.score))
            continue
        sections = _probability_sections(target_rows, target)
        bins, points = sections["calibration"], sections.get("points", [])
        data.setdefault("probabilities", []).append(
            {"name": name, "calibration": bins, "points": points}
        )
    return data


def _summarize_errors(name: str, label: Floats, score: Floats) -> TargetErrors:
    """Returns the means by prediction decile, and an error histogram without outliers."""
    groups = [g for g in np.array_split(np.argsort(score, kind="stable"), BIN_COUNT) if g.size]
    error = score - label
    low, high = np.quantile(error, [0.01, 0.99])
    counts, edges = np.histogram(error, _HISTOGRAM_BINS, (low, high) if high > low else None)
    return {
        "name": name,
        "groups": [[float(score[g].mean()), float(label[g].mean()), len(g)] for g in groups],
        "histogram": {"edges": edges.tolist(), "counts": counts.tolist()},
        "mean": float(error.mean()),
        "quantiles": np.quantile(error, [0.05, 0.5, 0.95]).tolist(),
    }


def _quantile_sections(rows: Outcomes, answer: Answer) -> AnswerSections:
    """Returns the fraction of labels below each quantile, and between the outermost two."""
    quantiles, order = quantile_levels(answer), np.argsort(quantile_levels(answer))
    coverage = (rows.label[:, None] <= rows.parts).mean(axis=0)
    data: AnswerSections = {"coverage": np.stack([quantiles, coverage], axis=1)[order].tolist()}
    if len(order) > 1:
        low, high = rows.parts[:, order[0]], rows.parts[:, order[-1]]
        data["between"] = {
            "names": [answer.names[order[0]], answer.names[order[-1]]],
            "share": float(((rows.label > low) & (rows.label <= high)).mean()),
            "width": float((high - low).mean()),
            "crossed": float((np.diff(rows.parts[:, order], axis=1) < 0).any(axis=1).mean()),
        }
    return data


def _ranking_sections(rows: Outcomes, answer: Answer) -> AnswerSections:
    """Returns the mean label at each top rank, for the model's order and the ideal order."""
    group = rows.group if rows.group is not None else np.zeros(len(rows.label), dtype=np.int64)
    score, label = rows.score, rows.label
    if rows.rank is not None:  # a missed item leaves its place empty
        score, label = -rows.rank, label * np.isfinite(rows.rank)
    return {
        "places": [
            [rank + 1, model_mean, ideal_mean]
            for rank, (model_mean, ideal_mean) in enumerate(
                zip(
                    _mean_by_rank(group, score, label),
                    _mean_by_rank(group, rows.label, rows.label),
                    strict=True,
                )
            )
        ]
    }


def _mean_by_rank(group: Ints, key: Floats, label: Floats) -> list[float]:
    order = np.lexsort((-key, group))
    _, starts, group_index = np.unique(group[order], return_index=True, return_inverse=True)
    rank = np.arange(len(order)) - starts[group_index]
    is_top = rank < _TOP_RANKS
    sums = np.bincount(rank[is_top], label[order][is_top])
    return [float(value) for value in sums / np.bincount(rank[is_top])]


_SECTION_BUILDERS: Mapping[str, Callable[[Outcomes, Answer], AnswerSections]] = {
    "probability": _probability_sections,
    "classes": _multiclass_sections,
    "value": _regression_sections,
    "values": _target_sections,
    "quantiles": _quantile_sections,
    "ranking": _ranking_sections,
}

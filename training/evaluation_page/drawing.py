"""Builds the evaluation page's charts, and describes its metrics."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from dataclasses import replace

from tondo.training.definition.metric_names import parse_top_k
from tondo.training.evaluation_page.charts import Axis, Chart, Series, VerticalMarker, fit_axis
from tondo.training.evaluation_page.results import PageNumbers, TargetErrors

_MAX_CURVES = 2
_METRIC_DESCRIPTIONS = {
    "auc": ("AUC", "how often a positive row gets a higher score than a negative row: "
            "0.5 is chance, 1 is perfect"),
    "logloss": ("Log loss", "the mean negative log-likelihood of the outcomes; 0 is perfect"),
    "brier": ("Brier score", "the mean squared error of the probabilities; 0 is perfect"),
    "calibration_error": ("Calibration error", "the average gap between predicted probabilities "
                          "and observed rates; 0 is perfect"),
    "rmse": ("RMSE", "the typical error, in the unit of the prediction; large errors count more"),
    "mae": ("Mean absolute error", "the average error, in the unit of the prediction"),
    "mape": ("MAPE", "the average error as a fraction of the label, for labels other than 0"),
    "average_precision": ("Average precision", "the precision at each positive row's score, "
                          "averaged: the positive rate is chance, 1 is perfect"),
    "accuracy": ("Accuracy", "the fraction of rows whose predicted class is correct"),
    "f1": ("F1", "precision and recall combined, averaged over the classes; 1 is perfect"),
    "pinball": ("Pinball loss", "how far the actual values are from the quantiles; lower is "
                "better"),
    "mrr": ("Mean reciprocal rank", "the average of 1 / rank of the chosen item; 1 is perfect"),
    "ndcg": ("NDCG", "how close the ranking is to the best order; 1 is perfect"),
}  # fmt: skip


def output_charts(page_data: PageNumbers) -> Iterator[Chart]:
    """Yields the charts for the model's output type."""
    if "points" in page_data:
        yield from _roc_and_pr_charts(page_data["points"])
    if "calibration" in page_data:
        yield _calibration_chart(page_data["calibration"])
    for errors in page_data.get("errors", ()):
        yield from _error_charts(errors)
    for target in page_data.get("probabilities", ()):
        curves = _roc_and_pr_charts(target["points"]) if target["points"] else ()
        for chart in (*curves, _calibration_chart(target["calibration"])):
            yield replace(chart, title=f"{chart.title} of {target['name']}")
    if "coverage" in page_data:
        yield _coverage_chart(page_data["coverage"])
    if "places" in page_data:
        yield _rank_chart(page_data["places"])


def learning_charts(page_data: PageNumbers) -> Iterator[Chart]:
    """Yields learning curves for the validation metrics."""
    names = sorted(page_data["curve"], key=lambda name: name != page_data["metric"])
    for name in names[:_MAX_CURVES]:
        values = enumerate(page_data["curve"][name], 1)
        points = [(float(k), value) for k, value in values if value is not None]
        title, _ = describe_metric(name)
        if len(points) > 1:
            yield Chart(
                f"{title} by round",
                Axis("round", 0.0, points[-1][0]),
                fit_axis(title, [y for _, y in points]),
                [Series("validation rows", points)],
                "The vertical line marks the best round. Later rounds were discarded.",
                [VerticalMarker(page_data["best_round"] + 1.0)],
            )


def _roc_and_pr_charts(points: list[list[float]]) -> Iterator[Chart]:
    _, positives, negatives = points[-1]
    roc = [
        (false_positives / negatives, true_positives / positives)
        for _, true_positives, false_positives in points
    ]
    yield Chart(
        "ROC curve",
        Axis("false positive rate", is_share=True),
        Axis("true positive rate", is_share=True),
        [Series("chance", [(0, 0), (1, 1)], "reference"), Series("this model", roc)],
        "The closer the curve is to the upper left corner, the better the model separates "
        "positive from negative rows.",
    )
    pr_curve = [
        (true_positives / positives, true_positives / (true_positives + false_positives))
        for _, true_positives, false_positives in points[1:]
    ]
    rate = positives / (positives + negatives)
    yield Chart(
        "Precision and recall",
        Axis("recall", is_share=True),
        Axis("precision", is_share=True),
        [Series("chance", [(0, rate), (1, rate)], "reference"), Series("this model", pr_curve)],
        "Higher recall comes at the cost of more false positives.",
    )


def _calibration_chart(bins: list[list[float]]) -> Chart:
    points = [(predicted, observed) for predicted, observed, _ in bins]
    axis = fit_axis("", [0.0, *(value for point in points for value in point)], is_share=True)
    return Chart(
        "Calibration",
        Axis("predicted probability", 0.0, axis.high, is_share=True),
        Axis("observed rate", 0.0, axis.high, is_share=True),
        [
            Series("perfect calibration", [(0, 0), (axis.high, axis.high)], "reference"),
            Series("deciles", points, dots=True),
        ],
        "The model underestimates the rate above the dashed line and overestimates it below.",
    )


def _error_charts(errors: TargetErrors) -> Iterator[Chart]:
    suffix = f" of {errors['name']}" if errors["name"] else ""
    points = [(predicted, actual) for predicted, actual, _ in errors["groups"]]
    axis = fit_axis("", [value for point in points for value in point])
    diagonal = [(axis.low, axis.low), (axis.high, axis.high)]
    yield Chart(
        f"Predicted and actual values{suffix}",
        Axis("predicted", axis.low, axis.high),
        Axis("actual", axis.low, axis.high),
        [
            Series("perfect prediction", diagonal, "reference"),
            Series("decile means", points, dots=True),
        ],
        "Predictions are too low above the dashed line and too high below it.",
    )
    edges, counts = errors["histogram"]["edges"], errors["histogram"]["counts"]
    bin_centers = [(a + b) / 2 for a, b in itertools.pairwise(edges)]
    bars = list(zip(bin_centers, map(float, counts), strict=True))
    yield Chart(
        f"Errors{suffix}",
        Axis("predicted minus actual", edges[0], edges[-1]),
        Axis("rows", 0.0, max(counts) * 1.05),
        [Series("test rows, excluding the most extreme 2%", bars, bars=True)],
        "Bars right of zero are predictions that were too high.",
        [VerticalMarker(0.0)],
    )


def _coverage_chart(levels: list[list[float]]) -> Chart:
    return Chart(
        "Coverage",
        Axis("expected fraction below the quantile", is_share=True),
        Axis("actual fraction", is_share=True),
        [
            Series("perfect coverage", [(0, 0), (1, 1)], "reference"),
            Series("quantiles", [(level, coverage) for level, coverage in levels], dots=True),
        ],
        "The 90% quantile is accurate if 90% of the actual values are below it.",
    )


def _rank_chart(ranks: list[list[float]]) -> Chart:
    model_points, ideal_points = ([(row[0], row[k]) for row in ranks] for k in (1, 2))
    return Chart(
        "Relevance by rank",
        Axis("rank", 1.0, max(2.0, float(len(ranks)))),
        fit_axis("mean label", [0.0, *(y for _, y in ideal_points)]),
        [
            Series("best order", ideal_points, "reference"),
            Series("this model", model_points, dots=True),
        ],
        "The most relevant rows should be at the top.",
    )


def describe_metric(metric: str) -> tuple[str, str]:
    """Returns a metric's title and description. Custom metrics have no description."""
    match parse_top_k(metric):
        case "precision", k:
            return f"Precision at {k}", f"the fraction of the top {k} items that are relevant"
        case "recall", k:
            return f"Recall at {k}", f"the fraction of the relevant items that are in the top {k}"
    return _METRIC_DESCRIPTIONS.get(metric, (metric, ""))

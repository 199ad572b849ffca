"""Metrics stay honest for classes that a model does not know, and for parts of a ranking."""

import numpy as np
import pyarrow as pa
import pytest
from sklearn.metrics import f1_score, roc_auc_score

from tondo.training.dataset import label_values
from tondo.training.package.answer import Answer
from tondo.training.scoring.evaluation import segment_metrics
from tondo.training.scoring.metrics import Outcomes, compute_metrics


@pytest.mark.parametrize("classes", ["abc", "abcx", "abcxyz", "axy"])
def test_macro_averages_equal_those_of_sklearn(classes):
    rng, known = np.random.default_rng(0), ("a", "b", "c")
    labels, answer = rng.choice([*classes], 300), Answer("classes", known)
    score = rng.dirichlet([1, 1, 1], 300) + 0.3 * (labels[:, None] == known)
    outcomes = Outcomes(label_values(answer, pa.chunked_array([labels[:9], labels[9:]])), score)
    metrics, columns = compute_metrics(outcomes, answer), dict(zip(known, score.T, strict=True))
    predictions = np.array(known)[score.argmax(axis=1)]
    assert metrics["f1"] == pytest.approx(f1_score(labels, predictions, average="macro"))
    aucs = [roc_auc_score(labels == name, columns.get(name, np.zeros(300))) for name in classes]
    assert metrics["auc"] == pytest.approx(np.mean(aucs))


def test_a_segment_of_items_keeps_its_ranks_in_the_whole_group():
    """Every group has five items. The two with the lowest scores are new, and one is relevant."""
    score, label = np.tile([5.0, 4, 3, 2, 1], 20), np.tile([1.0, 0, 0, 1, 0], 20)
    rows = Outcomes(label, score, np.repeat(np.arange(20), 5))
    segments = {"new": np.flatnonzero(score < 3), "old": np.flatnonzero(score >= 3)}
    segments["whole groups"] = np.arange(50)
    metrics = segment_metrics(rows, Answer("ranking"), segments, ["recall_3"])
    recalls = {each.segment: each.value for each in metrics if each.name == "recall_3"}
    assert recalls == {"new": 0, "old": 1, "whole groups": 0.5}

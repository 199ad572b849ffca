"""The intervals of a backtest, checked by brute force and by simulation."""

from __future__ import annotations

import numpy as np
import pyarrow as pa
import pytest

from tondo.training.backtest.intervals import assign_groups, to_estimate, weighted_mean
from tondo.training.package.answer import PROBABILITY
from tondo.training.scoring.jackknife import GROUPS, Predictions, jackknife
from tondo.training.scoring.metrics import Outcomes


def test_auc_replicates_equal_a_count_of_pairs() -> None:
    rng = np.random.default_rng(0)
    labels, groups = rng.integers(0, 2, 200) * 1.0, rng.integers(3, GROUPS, 200)
    scores = rng.integers(0, 9, 200) + labels  # with many ties
    result = jackknife(Predictions(Outcomes(labels, scores), PROBABILITY), "auc", groups)
    assert result is not None
    for group in range(GROUPS):
        negatives, positives = (scores[(groups != group) & (labels == k)] for k in (0, 1))
        expected = (np.sign(positives[:, None] - negatives).mean() + 1) / 2
        assert result.replicates[group] == pytest.approx(expected)


def test_intervals_cover_the_truth_when_entities_recur_within_and_across_periods() -> None:
    rng, hits = np.random.default_rng(0), 0
    for _ in range(200):
        labels, scores, periods = rng.integers(0, 2, 150) * 1.0, rng.random(150), []
        for entities in rng.integers(0, 150, (3, 600)):
            predictions = Predictions(Outcomes(labels[entities], scores[entities]), PROBABILITY)
            groups = assign_groups(pa.table({"id": entities}), ["id"])
            periods.append(jackknife(predictions, "auc", groups))
        estimate = to_estimate(weighted_mean([*filter(None, periods)], [1, 1, 1]))
        hits += (estimate["low"] or 1) < 0.5 < (estimate["high"] or 0)
    assert 182 <= hits <= 197

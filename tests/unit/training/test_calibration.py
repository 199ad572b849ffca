"""Training warns about probabilities and labels that a good primary metric would hide."""

from __future__ import annotations

import numpy as np
import pytest
from scipy.special import expit, softmax
from sklearn.metrics import log_loss

from tondo.training.checks.calibration import calibration_remarks
from tondo.training.checks.precision import label_precision_warning
from tondo.training.checks.target_remarks import weak_target_remarks
from tondo.training.package.answer import Answer
from tondo.training.scoring.metrics import Outcomes


@pytest.mark.parametrize("offset", [-3, 0, 2])
def test_only_distorted_probabilities_get_a_remark(offset):
    """Class weights shift the log-odds, and overfitting stretches them; neither changes the AUC."""
    for seed in range(30):
        random = np.random.default_rng(seed)
        logits = random.normal(offset, 1, 3_000)
        labels = (random.random(3_000) < expit(logits)).astype(float)
        assert not list(calibration_remarks(labels, expit(logits)))
        for distorted in (logits + np.log(20), logits * 8):
            assert len(list(calibration_remarks(labels, expit(distorted)))) == 1


def test_the_log_loss_of_classes_is_that_of_scikit_learn():
    """The remark has the number."""
    random = np.random.default_rng(0)
    labels, scores = random.integers(0, 4, 2_000), softmax(random.normal(0, 1, (2_000, 4)), axis=1)
    [remark] = calibration_remarks(labels.astype(float), scores)
    assert f"{log_loss(labels, scores):.4f}" in str(remark)


def test_a_label_that_float32_flattens_gets_a_remark():
    """Seconds since 1970 are 128 apart in float32."""
    spread = np.random.default_rng(0).normal(0, 20, 500)
    assert "float32" in str(label_precision_warning(1.7e9 + spread))
    assert not any(map(label_precision_warning, (spread, 1.7e9 + spread * 1e6, np.full(9, 1.7e9))))


def test_a_small_target_that_is_worse_than_a_constant_is_named():
    """The large one is predicted well, so the pooled error looks good."""
    labels = np.random.default_rng(0).normal(0, (1, 1_000), (500, 2))
    scores, means = labels * (-1, 0.9), labels.mean(axis=0)
    answer = Answer("values", ("small", "large"))
    [remark] = weak_target_remarks(Outcomes(labels, scores), answer, "a constant", means)
    assert "target small" in str(remark)
    assert f"versus {labels[:, 0].std():.4g} for a constant" in str(remark)

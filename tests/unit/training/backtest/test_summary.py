"""The closing sentences of a backtest."""

import pytest

from tondo.features import days
from tondo.training.backtest.summary import conclude


@pytest.mark.parametrize(("high", "is_named"), [(-0.02, True), (0.01, False), (None, False)])
def test_a_baseline_that_clearly_wins_is_named(high, is_named):
    summary = {
        "periods": 4,
        "retraining_gain": {"value": 0.05, "low": 0.03, "high": 0.07},
        "baseline_gain": {"value": -0.06, "low": -0.1, "high": high},
    }
    text = conclude("auc", days(7), summary)
    assert text.startswith("Retraining every 7d improves auc by 0.05")
    assert ("The baseline beats the retrained model by 0.06" in text) == is_named

"""A network with a value and a probability is tuned and backtested by its first one."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from sklearn.metrics import roc_auc_score

from tests.support.app.backtest_shop import FAMILY, BacktestShop

pytestmark = pytest.mark.thorough
NETWORK = """
import torch

class Net(torch.nn.Module):
    def __init__(self, inputs, width=4):
        super().__init__()
        layers = torch.nn.Linear(inputs.numbers, width), torch.nn.Tanh(), torch.nn.Linear(width, 2)
        self.layers = torch.nn.Sequential(*layers)

    def forward(self, inputs):
        return self.layers(inputs.numbers)
"""


def test_the_first_output_stands_for_the_model(tmp_path: Path) -> None:
    shop = BacktestShop.create(tmp_path)
    shop.define(
        'label={"back": "returned", "size": "amount"}, label_delay=0',
        'module=Net, answer={"back": "probability", "size": "value"}, '
        'parameters={"learning_rate": 0.05}',
        code=NETWORK,
    )
    run = shop.client.tune(FAMILY, trials=2, method="random", width="2,8", rounds=3)
    assert run["search"]["metric"] == run["metric"] == "auc"
    assert [trial["state"] for trial in run["search"]["trials"]] == ["done", "done"]
    assert "ROC curve of back" in (shop.home / "runs" / run["run"] / "evaluation.html").read_text()

    segments = shop.client.segments(run)
    assert segments.loc["target=back", "auc"] == segments.loc["all", "auc"] == run["value"]
    assert segments.loc["target=size", "rmse"] > 0

    result = shop.backtest(45, 52, predictions=tmp_path / "p.parquet", out=tmp_path / "p.html")
    rows = pd.read_parquet(tmp_path / "p.parquet")
    scores = [dict(each)["back"] for each in rows["retrained"]]
    expected = roc_auc_score(np.stack(rows["label"])[:, 0], scores)
    assert result["summary"]["retrained"]["value"] == pytest.approx(expected)
    assert result["summary"]["baseline"]["value"] == 0.5

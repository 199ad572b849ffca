"""What each feature contributed to a served prediction adds up to it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

from tests.support.app.explaining import FAMILY, ROWS, TABLE, served
from tests.support.logged import logged
from tests.support.training.learnable_flights import START, flights_frame
from tests.support.training.learnt import learnt
from tondo.app.errors import NotFound
from tondo.app.serving.deployments.service.explaining import explain
from tondo.features.online.blocks import ServedBlock
from tondo.features.online.served import Served
from tondo.serving.inputs.degradation import compute_degradation
from tondo.serving.inputs.plan import request_shape
from tondo.serving.models.model import RespondingVersion, ScoreResult
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.serving.prediction_logs.records import PredictionEntry
from tondo.training.rows.spine import LABEL
from tondo.training.trainers.lightgbm import LightGBMTrainer
from tondo.training.trainers.torch import TorchTrainer
from tondo.training.trainers.xgboost import LocalTrainer


def requests() -> list[str]:
    """The rows of the log."""
    return [f"r{k // 2}/1" if k % 2 else f"r{k // 2}" for k in range(ROWS)]


def added(found: dict[str, Any]) -> float:
    """The base and all contributions."""
    total: float = found["base"] + sum(row["contribution"] for row in found["contributions"])
    return total


@pytest.mark.sampled
@pytest.mark.parametrize("framework", ["xgboost", "lightgbm"])
def test_contributions_add_up_for_every_request(tmp_path: Path, tondo: Any, framework: str) -> None:
    """They are in log-odds, whose probability is what was served; the log's values are shown."""
    trainer = {"xgboost": LocalTrainer, "lightgbm": LightGBMTrainer}[framework]()
    package = learnt(tmp_path, flights_frame(1_000), trainer, framework=framework).package
    platform = served(package)
    log = platform.lake().scan(TABLE).to_pylist()
    for request, row in zip(requests(), log, strict=True):
        found = explain(platform, request)
        assert found["unit"] == "log-odds"
        assert added(found) == pytest.approx(found["total"], abs=1e-9)
        assert 1 / (1 + np.exp(-added(found))) == pytest.approx(row["prediction"], abs=1e-5)
        values = {one["feature"]: one["value"] for one in found["contributions"]}
        assert values["leg:distance"] == row["leg__distance"]
    said = tondo("explain", "r0")
    assert "carrier_delay:mean_3h" in said.out
    unknown = tondo("explain", "r99")
    assert (unknown.code, "request 'r99' not found" in unknown.err) == (1, True)


def test_the_likeliest_class_is_explained_unless_another_is_named(
    tmp_path: Path, tondo: Any
) -> None:
    """Each class has contributions of its own."""
    frame = flights_frame(1_000)
    near = frame["leg__distance"].to_numpy() < 1_000
    label = pa.array(np.where(near, "near", np.where(frame["leg__evening"], "far", "further")))
    frame = frame.set_column(frame.column_names.index(LABEL), LABEL, label)
    platform = served(learnt(tmp_path, frame, answer="classes").package)
    found = explain(platform, "r0")
    each = [explain(platform, "r0", name) for name in ("far", "further", "near")]
    assert found == max(each, key=lambda one: float(one["score"]))
    odds = np.exp([added(one) for one in each])
    assert odds / odds.sum() == pytest.approx([one["score"] for one in each], abs=1e-5)
    assert "Did you mean" in tondo("explain", "r0", "--of", "nearr").err


@pytest.mark.thorough
def test_a_network_is_explained_by_samples(tmp_path: Path) -> None:
    """They add up to the probability itself, and say how far each may be off."""
    settings = {"framework": "torch", "parameters": {"hidden": [8]}, "metric": "auc"}
    package = learnt(tmp_path, flights_frame(1_000), TorchTrainer(), **settings).package
    found = explain(served(package), "r3")
    assert (found["unit"], added(found)) == ("", pytest.approx(found["score"]))
    assert 0 < found["error"] < 0.1


def test_an_answer_that_does_not_fit_the_log_is_not_explained(tmp_path: Path, tondo: Any) -> None:
    """A wrong explanation would be worse than none."""
    served(learnt(tmp_path, flights_frame(1_000)).package, changed=0.01)
    said = tondo("explain", "r0")
    assert said.code == 1
    assert "cannot reproduce prediction" in said.err


def test_a_shadow_is_no_answer(tmp_path: Path) -> None:
    """What a new version only scored was told to nobody, so there is nothing to explain."""
    package = learnt(tmp_path, flights_frame(1_000), LocalTrainer()).package
    platform, shape = served(package), request_shape(package.plan)
    count = len(package.plan.outputs)
    row = Served([None] * count, ["value"] * count, ["none"] * count, {}, START)
    block = ServedBlock.from_rows([row])
    scored = ScoreResult([0.5], block, compute_degradation(shape.outputs, block))
    asked = [dict.fromkeys((*package.plan.key_columns, *package.plan.request_columns))]
    shadow = PredictionEntry(
        "s0", RespondingVersion(FAMILY, 1, "shadow"), shape, asked, START, scored, 1
    )
    LakePredictions(platform.lake()).append(TABLE, logged(shadow), "shadow")
    with pytest.raises(NotFound, match="request 's0' not found"):
        explain(platform, "s0")

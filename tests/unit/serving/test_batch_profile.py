"""Batching never lets one row change the score of another."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
import torch
from onnx.helper import make_node
from onnx.numpy_helper import from_array
from safetensors.torch import save_file

from tests.support.training.networks import onnx_package, torch_package
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.installation.compose import open_platform
from tondo.serving.models.batch_profile import are_rows_independent, with_batching
from tondo.serving.models.batching import BatchingScorer
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.monitoring.metrics import NullExporter
from tondo.training.package.runtimes import FILES, open_runtime
from tondo.training.package.runtimes.transformer import TextNetwork
from tondo.training.package.structure.tensors import Architecture


def slow_identity() -> list[Any]:
    """Returns nodes that copy ``x`` to ``z`` through a large matrix."""
    weights = {"a": np.eye(1, 2_048), "b": np.eye(2_048), "c": np.eye(2_048, 1)}
    return [
        *(
            make_node("Constant", [], [n], value=from_array(w.astype("f")))
            for n, w in weights.items()
        ),
        *(make_node("MatMul", [left, right], [out]) for left, right, out in ("xap", "pbq", "qcz")),
    ]


def test_an_onnx_graph_that_keeps_rows_apart_is_batched(tmp_path: Path) -> None:
    mean, add = make_node("ReduceMean", ["z"], ["m"], axes=[1]), make_node("Add", ["z", "m"], ["y"])
    package = onnx_package(tmp_path, *slow_identity(), mean, add)
    runtime = package.open_runtime()
    scorer = with_batching(package, runtime, package.warm(runtime), 50)
    assert isinstance(scorer, BatchingScorer)
    assert scorer.profile.can_merge


def test_a_graph_that_mixes_rows_only_for_a_rare_value_scores_each_alone(tmp_path: Path) -> None:
    nodes = [
        make_node("Constant", [], ["sentinel"], value_float=-999.0),
        make_node("Equal", ["z", "sentinel"], ["found"]),
        make_node("Cast", ["found"], ["flags"], to=1),
        make_node("ReduceMax", ["flags"], ["any"]),
        make_node("Add", ["z", "any"], ["y"]),
    ]
    package = onnx_package(tmp_path, *slow_identity(), *nodes)
    runtime = package.open_runtime()
    scorer = with_batching(package, runtime, package.warm(runtime), 50)
    assert scorer.predict(np.array([[1], [-999], [2]], np.float32)).tolist() == [1, -998, 2]


@pytest.mark.parametrize(
    "predict",
    [lambda rows: rows.reshape(1), lambda rows: rows[:, 0] + 0 * rows.sum(), lambda rows: rows[0]],
    ids=["fixed batch size", "NaN spreads", "one score"],
)
def test_other_dependencies_between_rows_are_found(predict: Any) -> None:
    rows = np.arange(4, dtype=np.float32)[:, None]
    assert not are_rows_independent(SimpleNamespace(predict=predict), rows, 1e-6)


def test_a_text_scores_the_same_in_any_batch(tmp_path: Path) -> None:
    torch.manual_seed(0)
    arguments: dict[str, Any] = {"columns": 12, "words": 50, "width": 16, "heads": 2, "inner": 32}
    arguments |= {"layers": 3, "tuned": 1}
    metadata = Architecture("text", arguments).metadata()
    save_file(TextNetwork(**arguments).state_dict(), tmp_path / FILES["torch"], metadata)
    runtime, rng = open_runtime("torch", tmp_path), np.random.default_rng(0)
    texts = rng.integers(0, 50, (40, 12)).astype(np.float32)
    texts[np.arange(12) % 6 >= rng.integers(0, 7, (40, 1))] = np.nan  # two padded text columns
    alone = [runtime.predict(text[None])[0] for text in texts]
    assert len(set(alone)) > 20
    assert runtime.predict(texts).tolist() == alone


@pytest.mark.parametrize("batch_ms", [0, 20])
def test_the_setting_turns_batching_off(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, batch_ms: int
) -> None:
    monkeypatch.setenv("TONDO_SERVING_BATCH_MS", str(batch_ms))
    package = torch_package(tmp_path)
    with closing(create_replica(open_platform(home=tmp_path / "home"), NullExporter())) as replica:
        replica.set_models(DesiredState((DesiredModel("m", 1, str(package.path), package.digest),)))
        assert isinstance(replica.predictor.model("m").runtime, BatchingScorer) == bool(batch_ms)

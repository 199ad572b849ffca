"""Weights of 8 bits make a large network smaller, and change its scores little."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from safetensors.torch import save

from tondo.features.errors import BadInput
from tondo.training.package.runtimes import FILES, open_runtime
from tondo.training.package.runtimes.modules import module_class
from tondo.training.package.structure import check_structure
from tondo.training.package.structure.tensors import Architecture
from tondo.training.trainers.networks import quantize_network
from tondo.training.trainers.port import FittedModel

TEXT = {"columns": 8, "words": 5_000, "width": 320, "heads": 4, "inner": 1_280, "layers": 1}


def made(module: str, arguments: dict[str, Any]) -> FittedModel:
    """A random network, as a training returns it."""
    torch.manual_seed(0)
    tensors = module_class(module)(**arguments).state_dict()
    content = save(tensors, Architecture(module, arguments).metadata())
    return FittedModel(content, 0, {}, 0.0, "torch", "")


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("module", "arguments"),
    [("mlp", {"columns": 8, "hidden": [1_024, 1_030]}), ("text", {**TEXT, "tuned": 1})],
)
def test_a_large_network_keeps_its_scores(
    tmp_path: Path, module: str, arguments: dict[str, Any]
) -> None:
    """A row has the same score alone and among others, close to that of the original."""
    random, scores = np.random.default_rng(0), []
    rows = random.integers(0, 5_000, (70, 8)).astype(np.float32)
    rows[random.random(rows.shape) < 0.3] = np.nan
    large = made(module, arguments)
    small = quantize_network(large)
    assert len(small.model) < len(large.model) / 3.5
    for name, fitted in (("small", small), ("large", large)):
        path = tmp_path / name / FILES["torch"]
        path.parent.mkdir()
        path.write_bytes(fitted.model)
        check_structure("torch", path, 8)
        runtime = open_runtime("torch", path.parent)
        scores.append(runtime.predict(rows))
        alone = [runtime.predict(rows[place : place + 1]) for place in range(len(rows))]
        np.testing.assert_array_equal(np.concatenate(alone), scores[-1])
        assert runtime.predict(rows[:0]).shape == (0,)
    np.testing.assert_allclose(*scores, atol=0.01)
    assert np.ptp(scores[1]) > 0.01


def test_a_small_network_stays_as_it_is() -> None:
    """It would only become slower."""
    with pytest.raises(BadInput, match="requires a layer with at least 1,048,576 weights"):
        quantize_network(made("mlp", {"columns": 8, "hidden": [64, 32]}))

"""A tower gives the same vectors in NumPy as in PyTorch."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest

from tondo.training.package.candidates.tower import NumpyTower
from tondo.training.package.structure.tensors import Architecture


@pytest.mark.thorough
@pytest.mark.parametrize("depth", [0, 1, 6])
def test_vectors_equal_those_of_pytorch(tmp_path: Path, depth: int) -> None:
    """The inputs have missing values, outliers and unknown categories."""
    import torch
    from safetensors.torch import save_file

    from tondo.training.package.runtimes.mlp import Tower
    from tondo.training.package.runtimes.torch import TorchRuntime

    torch.manual_seed(depth)
    rng, path = np.random.default_rng(depth), tmp_path / "tower"
    embeddings = [(3, 4, 2), (1, 6, 3)][:depth]
    arguments = {"columns": 5, "outputs": 8, "hidden": [7] * depth, "embeddings": embeddings}
    module = Tower(**arguments)
    module.scale(torch.randn(5), torch.rand(5) + 0.1)
    save_file(module.state_dict(), path, Architecture("tower", arguments).metadata())
    matrix = rng.standard_cauchy((5_000, 5)).astype(np.float32)
    matrix[:, [1, 3]] = rng.integers(-1, 8, (5_000, 2))
    matrix[rng.random(matrix.shape) < 0.1] = np.nan
    tower, expected = NumpyTower(path), TorchRuntime(path).predict(matrix)
    np.testing.assert_array_equal(tower.predict(matrix), expected)
    np.testing.assert_array_equal(tower.predict(matrix[:1]), expected[:1])

"""The PyTorch runtime, which loads safetensors weights into a registered module class."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import torch
from safetensors.torch import load_file

from tondo.features.errors import DamagedData
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.devices import CPU, serving_refusal
from tondo.training.package.file_columns import join_names
from tondo.training.package.runtimes.modules import is_built_in, module_class
from tondo.training.package.runtimes.port import Runtime
from tondo.training.package.runtimes.transformer import TextNetwork
from tondo.training.package.structure.tensors import read_architecture

BATCH_ROWS = 16_384
"""The number of rows to score at a time, since activations are many times larger than inputs."""


class TorchRuntime(Runtime):
    """Runs a PyTorch model. Raises GpuRefused if ``device`` is a GPU that PyTorch cannot find.

    On the CPU, it computes in float64 and rounds the scores to float32. Otherwise their last bits
    would depend on the number of rows. On a GPU it uses float32, since most are slow in float64.
    """

    def __init__(self, path: Path, device: str = CPU) -> None:
        if device != CPU and not torch.cuda.is_available():
            raise serving_refusal(
                "PyTorch cannot find one", "Check the driver, and that PyTorch is a CUDA build."
            )
        torch.set_num_threads(1)
        self._device = device
        self._dtype = torch.float64 if device == CPU else torch.float32
        self._module = load_module(path).to(device, self._dtype)
        self.has_independent_rows = is_built_in(self._module)
        if type(self._module) is TextNetwork:
            self._module.skips_padding = device == CPU

    def predict(self, matrix: Matrix) -> Floats:
        if len(matrix) > BATCH_ROWS:
            starts = range(0, len(matrix), BATCH_ROWS)
            return np.concatenate([self.predict(matrix[i : i + BATCH_ROWS]) for i in starts])
        with torch.inference_mode():
            rows = self._to_tensor(matrix)
            scores = self._module(rows).to("cpu", torch.float32)
        return np.asarray(scores.numpy(), dtype=np.float64)

    def vectors(self, matrix: Matrix) -> tuple[Floats, Floats]:
        """Returns each row's query and item vectors. Only two-tower models support this."""
        with torch.inference_mode():
            rows = self._to_tensor(matrix)
            query, item = self._module.vectors(rows)
        return query.cpu().numpy(), item.cpu().numpy()

    def _to_tensor(self, matrix: Matrix) -> torch.Tensor:
        return torch.from_numpy(matrix.copy()).to(self._device, self._dtype)


def load_module(path: Path) -> torch.nn.Module:
    """Loads a module and its weights from a safetensors file.

    The module is created on the meta device, so untrusted arguments cannot cause large allocations.
    Raises DamagedData if the weights do not match the module.
    """
    architecture = read_architecture(path)
    module_type = module_class(architecture.module)
    try:
        with torch.device("meta"):
            module = module_type(**architecture.arguments)
        tensors = load_file(path)
        _check_tensor_names(set(tensors), set(module.state_dict()), architecture.module)
        module.load_state_dict(tensors, assign=True)
    except (TypeError, ValueError, RuntimeError) as error:
        reason = " ".join(str(error).split())
        raise DamagedData(f"the saved tensors do not match the module: {reason}") from error
    return module.eval().requires_grad_(False)


def _check_tensor_names(tensor_names: set[str], expected_names: set[str], module: str) -> None:
    if tensor_names != expected_names:
        raise DamagedData(
            f"the saved tensors do not match the module: found {join_names(sorted(tensor_names))}, "
            f"but class {module} expects {join_names(sorted(expected_names))}"
        )

"""The runtime interface and its implementation for each model format."""

from __future__ import annotations

import gc
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory

from tondo.features.errors import DamagedData, Unfinished, is_transient
from tondo.features.system.extras import install_hint
from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.package.child import BUSY_HINT
from tondo.training.package.devices import CPU, GpuRefused, serving_refusal
from tondo.training.package.operating_system import preload_library
from tondo.training.package.reasons import summarize_error
from tondo.training.package.runtimes.port import Runtime, with_sorted_quantiles

FILES = {
    "lightgbm": "model.txt",
    "onnx": "model.onnx",
    "python": "model.zip",
    "torch": "model.safetensors",
    "trees": "trees.safetensors",
    "xgboost": "model.ubj",
}
"""The file that each runtime reads."""
_TORCH_SHARED_LIBRARIES = (
    ("libtorch_global_deps.so", os.RTLD_GLOBAL),
    ("libtorch.so", os.RTLD_LOCAL),
)
"""PyTorch's native libraries, in its load order and modes. They do not call Python."""
_ESTIMATOR_CLASSES = ("estimator:Estimator", "tondo_estimator:Estimator")
_SWITCH_INTERVAL_S = 0.0005


def open_runtime(
    kind: str, folder: Path, answer: Answer = PROBABILITY, device: str = CPU
) -> Runtime:
    """Loads the model of a verified package with the given runtime, importing only its library.

    ``answer`` selects the outputs of an ONNX model and determines whether quantiles are sorted.
    Raises DamagedData if the runtime is unknown or rejects the file, Unfinished if loading times
    out, and GpuRefused if the model would not run on ``device``.
    """
    try:
        runtime = _create_runtime(kind, folder / FILES[kind], answer, device)
    except GpuRefused:
        raise
    except Exception as error:
        message = f"{kind} could not load the model: {summarize_error(error)}"
        if is_transient(error):
            raise Unfinished(message, BUSY_HINT) from error
        raise DamagedData(
            message, install_hint(error) or "Retrain or reimport the model."
        ) from error
    return with_sorted_quantiles(runtime, answer)


def open_tree_model(kind: str, content: bytes) -> Runtime:
    """Loads flattened trees, or a tree library's model, from trusted bytes."""
    if kind == "lightgbm":
        from tondo.training.package.runtimes.lightgbm import LightGBMRuntime

        return LightGBMRuntime(content)
    if kind == "trees":
        from tondo.training.package.runtimes.trees import open_trees

        return open_trees(content)
    from tondo.training.package.runtimes.xgboost import XGBoostRuntime

    return XGBoostRuntime(content)


@contextmanager
def temporary_model(kind: str, content: bytes, parent: Path | None = None) -> Iterator[Path]:
    """Yields a model's file, in a temporary folder that ``open_runtime`` can load."""
    with TemporaryDirectory(dir=parent) as folder:
        file = Path(folder, FILES[kind])
        file.write_bytes(content)
        yield file


def check_gpu_support(kind: str, folder: Path) -> None:
    """Raises GpuRefused if a package cannot use a GPU on any machine. Runs none of its code."""
    if kind in ("lightgbm", "trees", "xgboost"):
        raise serving_refusal("tree models are served only on the CPU")
    if kind == "onnx":
        from tondo.training.package.runtimes.onnx import check_gpu_operators

        check_gpu_operators(folder / FILES[kind])
    if kind == "python":
        from tondo.training.package.own_code.archive import read_metadata

        if read_metadata(folder / FILES[kind])["class"] in _ESTIMATOR_CLASSES:
            raise serving_refusal("scikit-learn estimators are served only on the CPU")


def preload_runtime(folder: Path) -> None:
    """Preloads PyTorch, which takes seconds to import, if the package needs it."""
    if (folder / FILES["torch"]).exists():
        _load_torch()


def _create_runtime(kind: str, path: Path, answer: Answer, device: str) -> Runtime:
    if device != CPU:
        check_gpu_support(kind, path.parent)
    if kind == "onnx":
        return _open_onnx(path, answer, device)
    if kind == "python":
        from tondo.training.package.own_code.runtime import OwnCodeRuntime

        return OwnCodeRuntime(path, answer)
    if kind == "torch":
        _load_torch()
        from tondo.training.package.runtimes.torch import TorchRuntime

        return TorchRuntime(path, device)
    return open_tree_model(kind, path.read_bytes())


def _open_onnx(path: Path, answer: Answer, device: str) -> Runtime:
    """Loads a model so that no row can exhaust this process, or change another row's score."""
    from tondo.training.package.runtimes.onnx import OnnxSession, plan_calls

    if (rows_per_call := plan_calls(path.read_bytes())) is not None:
        return OnnxSession(path, answer.is_single, device, rows_per_call)
    from tondo.training.package.runtimes.onnx_process import OnnxProcessRuntime

    return OnnxProcessRuntime(path, answer, device)


def _load_torch() -> None:
    """Imports PyTorch while minimizing pauses in other threads.

    A plain import stalls other threads for up to two seconds at a time: it links about 500 MB of
    code while holding the GIL, and triggers repeated garbage collection of a million new objects.
    This function reduces the pauses to about 250 ms.
    """
    if "torch" in sys.modules:
        return
    _load_shared_libraries()
    interval, gc_enabled = sys.getswitchinterval(), gc.isenabled()
    sys.setswitchinterval(_SWITCH_INTERVAL_S)
    gc.disable()
    try:
        import torch  # noqa: F401

        gc.freeze()  # PyTorch stays loaded, so the collector can ignore its objects
    finally:
        sys.setswitchinterval(interval)
        if gc_enabled:
            gc.enable()


def _load_shared_libraries() -> None:
    """Loads PyTorch's shared libraries through ctypes, which releases the GIL."""
    package = find_spec("torch")
    if package is None or package.origin is None:
        return
    for name, mode in _TORCH_SHARED_LIBRARIES:
        preload_library(Path(package.origin).parent / "lib" / name, mode)


__all__ = [
    "FILES",
    "Runtime",
    "check_gpu_support",
    "open_runtime",
    "open_tree_model",
    "preload_runtime",
    "temporary_model",
]

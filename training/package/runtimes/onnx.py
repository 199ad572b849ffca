"""Scores rows with ONNX Runtime."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import onnxruntime

from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.devices import CPU, serving_refusal
from tondo.training.package.reasons import summarize_error
from tondo.training.package.runtimes.port import Runtime

_LOG_LEVEL_FATAL = 4
_CUDA_PROVIDER = "CUDAExecutionProvider"
_CPU_ONLY_MODELS = ("TreeEnsemble", "LinearClassifier", "LinearRegressor", "SVM")
"""Prefixes of the operators that are whole models, and have no CUDA implementation."""


class OnnxRuntime(Runtime):
    """Runs an ONNX model on a single thread, or on a GPU."""

    def __init__(self, path: Path, answer: Answer = PROBABILITY, device: str = CPU) -> None:
        options = onnxruntime.SessionOptions()
        options.intra_op_num_threads = 1
        options.inter_op_num_threads = 1
        options.execution_mode = onnxruntime.ExecutionMode.ORT_SEQUENTIAL
        options.log_severity_level = _LOG_LEVEL_FATAL
        if device == CPU:
            self._session = load_session(path, options)
        else:
            self._session = _open_gpu_session(path.read_bytes(), options)
        self._input_name = self._session.get_inputs()[0].name
        is_float64 = self._session.get_inputs()[0].type == "tensor(double)"
        self._dtype = "float64" if is_float64 else "float32"
        # A classifier returns labels and probabilities, a regressor only values.
        self._outputs = [self._session.get_outputs()[-1].name]
        self._is_single = answer.is_single

    def predict(self, matrix: Matrix) -> Floats:
        inputs = {self._input_name: np.asarray(matrix, self._dtype)}
        scores = self._session.run(self._outputs, inputs)[0]
        if self._is_single and scores.ndim > 1:
            scores = scores[:, -1]  # the second of two classes is the positive class
        return np.asarray(scores, dtype=np.float64)


def load_session(
    path: Path, options: onnxruntime.SessionOptions | None = None
) -> onnxruntime.InferenceSession:
    """Loads a model for the CPU."""
    return onnxruntime.InferenceSession(
        path.read_bytes(), options, providers=["CPUExecutionProvider"]
    )


def check_gpu_operators(path: Path) -> None:
    """Raises GpuRefused if an ONNX file holds a kind of model that runs only on the CPU."""
    import onnx

    for node in onnx.load_model_from_string(path.read_bytes()).graph.node:
        if node.op_type.startswith(_CPU_ONLY_MODELS):
            raise serving_refusal(f"ONNX Runtime runs {node.op_type} only on the CPU")


def _open_gpu_session(
    model: bytes, options: onnxruntime.SessionOptions
) -> onnxruntime.InferenceSession:
    """Opens a CUDA session. Raises GpuRefused where ONNX Runtime would fall back to the CPU."""
    if _CUDA_PROVIDER not in onnxruntime.get_available_providers():
        raise serving_refusal(
            "this build of ONNX Runtime has no CUDA support",
            "Replace the package onnxruntime with onnxruntime-gpu on the GPU nodes.",
        )
    problem, remedy = "ONNX Runtime could not start CUDA", "Check the driver, CUDA and cuDNN."
    providers = [(_CUDA_PROVIDER, {"use_tf32": "0"})]  # TF32 has only three significant digits
    try:
        session = onnxruntime.InferenceSession(model, options, providers, enable_fallback=False)
    except Exception as error:  # the library's errors have no common base class
        raise serving_refusal(f"{problem}: {summarize_error(error)}", remedy) from None
    if _CUDA_PROVIDER not in session.get_providers():  # a missing library is only logged
        raise serving_refusal(problem, remedy)
    session.disable_fallback()
    return session

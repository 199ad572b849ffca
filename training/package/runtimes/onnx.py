"""Scores rows with ONNX Runtime."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import onnxruntime

from tondo.features.system.deadline import current_deadline
from tondo.features.system.extras import is_module_missing
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.devices import CPU, serving_refusal
from tondo.training.package.reasons import summarize_error
from tondo.training.package.runtimes.port import Runtime
from tondo.training.package.structure.onnx_sizing import may_grow

_VALUES_PER_CALL = 16 << 20
"""The size of the tensors that one call holds at a time: 64 MiB of float32."""
_LOG_LEVEL_FATAL = 4
_CUDA_PROVIDER = "CUDAExecutionProvider"
_CPU_ONLY_MODELS = ("TreeEnsemble", "LinearClassifier", "LinearRegressor", "SVM")
"""Prefixes of the operators that are whole models, and have no CUDA implementation."""


def plan_calls(content: bytes) -> int | None:
    """Returns how many rows one call may score, or None if their cost can depend on values."""
    if is_module_missing("onnx"):
        return None if may_grow(content) else 1
    from tondo.training.package.structure.onnx_costs import has_fixed_cost
    from tondo.training.package.structure.onnx_graphs import load_for_analysis
    from tondo.training.package.structure.onnx_rows import MAX_PROVEN_ROWS, prove_rows_apart

    if not has_fixed_cost(model := load_for_analysis(content)):
        return None
    if (row_values := prove_rows_apart(model)) is None:
        return 1
    return min(max(_VALUES_PER_CALL // max(row_values, 1), 1), MAX_PROVEN_ROWS)


class OnnxSession(Runtime):
    """Runs an ONNX model in this process, on a single thread or on a GPU.

    A larger matrix is scored in calls of ``rows_per_call`` rows. Without ``keeps_memory``, the
    memory of a call is released instead of being kept for the next.
    """

    has_independent_rows = True

    def __init__(
        self,
        path: Path,
        is_single: bool,
        device: str = CPU,
        rows_per_call: int = 1,
        *,
        keeps_memory: bool = True,
    ) -> None:
        options = onnxruntime.SessionOptions()
        options.intra_op_num_threads = 1
        options.inter_op_num_threads = 1
        options.execution_mode = onnxruntime.ExecutionMode.ORT_SEQUENTIAL
        options.log_severity_level = _LOG_LEVEL_FATAL
        options.enable_cpu_mem_arena = keeps_memory
        if device == CPU:
            self._session = load_session(path, options)
        else:
            self._session = _open_gpu_session(path.read_bytes(), options)
        self._input_name = self._session.get_inputs()[0].name
        is_float64 = self._session.get_inputs()[0].type == "tensor(double)"
        self._dtype = "float64" if is_float64 else "float32"
        # A classifier returns labels and probabilities, a regressor only values.
        self._outputs = [self._session.get_outputs()[-1].name]
        self._is_single = is_single
        self.rows_per_call = rows_per_call

    def predict(self, matrix: Matrix) -> Floats:
        if len(matrix) > self.rows_per_call:
            return self._predict_in_parts(matrix)
        inputs = {self._input_name: np.asarray(matrix, self._dtype)}
        scores = self._session.run(self._outputs, inputs)[0]
        if self._is_single and scores.ndim > 1:
            scores = scores[:, -1]  # the second of two classes is the positive class
        return np.asarray(scores, dtype=np.float64)

    def _predict_in_parts(self, matrix: Matrix) -> Floats:
        parts, deadline = [], current_deadline()
        for start in range(0, len(matrix), self.rows_per_call):
            deadline.check()
            parts.append(np.atleast_1d(self.predict(matrix[start : start + self.rows_per_call])))
        return np.concatenate(parts)


def load_session(
    path: Path, options: onnxruntime.SessionOptions | None = None
) -> onnxruntime.InferenceSession:
    """Loads a model for the CPU."""
    return onnxruntime.InferenceSession(
        path.read_bytes(), options, providers=["CPUExecutionProvider"]
    )


def check_gpu_operators(path: Path) -> None:
    """Raises GpuRefused if an ONNX file holds a kind of model that runs only on the CPU."""
    from tondo.training.package.structure.onnx_graphs import all_nodes, load_for_analysis

    for node in all_nodes(load_for_analysis(path.read_bytes())):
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

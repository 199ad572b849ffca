"""Scores rows with ONNX Runtime."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import onnxruntime

from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.runtimes.port import Runtime

_LOG_LEVEL_FATAL = 4


class OnnxRuntime(Runtime):
    """Runs an ONNX model on a single thread."""

    def __init__(self, path: Path, answer: Answer = PROBABILITY) -> None:
        options = onnxruntime.SessionOptions()
        options.intra_op_num_threads = 1
        options.inter_op_num_threads = 1
        options.execution_mode = onnxruntime.ExecutionMode.ORT_SEQUENTIAL
        options.log_severity_level = _LOG_LEVEL_FATAL
        self._session = onnxruntime.InferenceSession(
            path.read_bytes(), options, providers=["CPUExecutionProvider"]
        )
        self._input_name = self._session.get_inputs()[0].name
        # A classifier returns labels and probabilities, a regressor only values.
        self._outputs = [self._session.get_outputs()[-1].name]
        self._is_single = answer.is_single

    def predict(self, matrix: Matrix) -> Floats:
        scores = self._session.run(self._outputs, {self._input_name: matrix})[0]
        if self._is_single and scores.ndim > 1:
            scores = scores[:, -1]  # the second of two classes is the positive class
        return np.asarray(scores, dtype=np.float64)

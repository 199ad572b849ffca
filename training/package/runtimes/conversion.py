"""Converts XGBoost models to ONNX for benchmarks against other model servers."""

from __future__ import annotations

from pathlib import Path

import onnxmltools
from onnxmltools.convert.common.data_types import FloatTensorType

from tondo.training.package.runtimes.xgboost import open_booster

_TARGET_OPSET = 15


def convert_to_onnx(native_path: Path, onnx_path: Path, columns: int) -> None:
    """Converts an XGBoost model file to ONNX. Converter errors propagate.

    The model must be truncated at its best round and have no feature names.
    """
    booster = open_booster(native_path)
    input_types = [("features", FloatTensorType([None, columns]))]
    onnx_model = onnxmltools.convert_xgboost(
        booster, name="model", initial_types=input_types, target_opset=_TARGET_OPSET
    )
    onnx_path.write_bytes(onnx_model.SerializeToString())

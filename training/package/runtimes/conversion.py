"""Converts XGBoost models to ONNX for benchmarks against other model servers."""

from __future__ import annotations

from pathlib import Path

import onnxmltools
import xgboost
from onnxmltools.convert.common.data_types import FloatTensorType

_TARGET_OPSET = 15


def convert_to_onnx(native: Path, onnx: Path, columns: int) -> None:
    """Converts an XGBoost model file to ONNX. Converter errors propagate.

    The model must be truncated at its best round and have no feature names.
    """
    booster = xgboost.Booster(model_file=native)
    shape = [("features", FloatTensorType([None, columns]))]
    converted = onnxmltools.convert_xgboost(
        booster, name="model", initial_types=shape, target_opset=_TARGET_OPSET
    )
    onnx.write_bytes(converted.SerializeToString())

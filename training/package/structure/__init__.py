"""Validates the structure of model files before a native library loads them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import orjson

from tondo.features.errors import DamagedData
from tondo.training.package.reasons import summarize_error
from tondo.training.package.structure.booster import check_booster
from tondo.training.package.structure.ubjson import read_ubjson


def check_structure(kind: str, path: Path, column_count: int) -> None:
    """Validates a runtime's model file for a matrix with ``column_count`` inputs.

    Raises DamagedData if the file has a cycle, an out-of-range index, or a declared size larger
    than the file. The library may still reject a file that passes.
    """
    try:
        if kind == "onnx":
            from tondo.training.package.structure.onnx import check_onnx

            check_onnx(path.read_bytes(), column_count)
        elif kind == "lightgbm":
            from tondo.training.package.runtimes.lightgbm_trees import check_lightgbm

            check_lightgbm(path.read_bytes(), column_count)
        elif kind == "python":
            from tondo.training.package.own_code.archive import read_metadata

            read_metadata(path)
        elif kind == "torch":
            from tondo.training.package.structure.tensors import check_tensors

            check_tensors(path, column_count)
        elif kind == "trees":
            from tondo.training.package.structure.trees import check_trees

            check_trees(path, column_count)
        else:
            check_booster(read_booster(path), column_count)
    except (KeyError, TypeError, ValueError, IndexError, OverflowError) as error:
        problem = f"{error} is missing" if isinstance(error, KeyError) else summarize_error(error)
        raise DamagedData(f"{path.name} is not a complete {kind} model: {problem}") from error


def read_booster(path: Path) -> Any:
    """Parses an XGBoost model file without validating its structure."""
    content = path.read_bytes()
    return orjson.loads(content) if path.suffix.lower() == ".json" else read_ubjson(content)


__all__ = ["check_structure", "read_booster"]

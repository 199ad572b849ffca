"""Imports a complete MLflow model folder."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any
from zipfile import ZipFile

from tondo.features.durations import SECOND
from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.values.yaml_text import read_foreign_yaml, yaml_source
from tondo.training.package.columns import MatrixColumn
from tondo.training.package.file_columns import tensor_columns
from tondo.training.package.fitted_types import FamilyRows, as_strings, as_type
from tondo.training.package.input_remarks import position_warning
from tondo.training.package.own_code import saved as served
from tondo.training.package.own_code.rounding import lossy_sample_columns, rounding_warning
from tondo.training.package.own_code.values import column_kinds
from tondo.training.trainers.native_import import family_rows
from tondo.training.trainers.own_code import pack_code
from tondo.training.trainers.packed_files import files_by_name
from tondo.training.trainers.port import FittedModel

if TYPE_CHECKING:
    from tondo.training.dataset import Dataset

_TRANSFORMERS_FLAVOR = "transformers"
_MEMORY_LIMIT_BYTES, _TIME_LIMIT = 8_000_000_000, 30 * SECOND
_DTYPES = {
    "boolean": "bool",
    "integer": "int32",
    "long": "int64",
    "float": "float32",
    "double": "float64",
}
InputSelector = Callable[["Dataset", Sequence[str], int | None], "Dataset"]
"""Selects a model's inputs, by column names or by column count."""


def import_mlflow_archive(archive: Path, dataset: Dataset, select: InputSelector) -> FittedModel:
    """Imports an archived MLflow folder. MLflow loads the model in a separate process."""
    with TemporaryDirectory() as temp_dir:
        folder = Path(temp_dir)
        with ZipFile(archive) as zip_file:
            zip_file.extractall(folder)
        mlmodel = read_foreign_yaml(yaml_source(folder / "MLmodel"))
        if _TRANSFORMERS_FLAVOR in mlmodel["flavors"]:
            class_name, model_dataset, remarks = (
                "Labels",
                _select_text_column(dataset),
                list[Finding | None](),
            )
        else:
            class_name = "Saved"
            model_dataset, remarks = _apply_signature(mlmodel, dataset, select)
        requirements = (folder / "requirements.txt").read_text().splitlines()
        spec = {
            "class": f"saved:{class_name}",
            "memory": _MEMORY_LIMIT_BYTES,
            "paths": ["."],
            "requirements": [line for line in requirements if line and line[0] not in "#-"],
            "time_limit": _TIME_LIMIT,
            "why": f"only MLflow can load {' and '.join(mlmodel['flavors'])}",
        }
        code_files = {"saved.py": Path(served.__file__)}
        return pack_code(spec, model_dataset, code_files, files_by_name(folder)).with_remarks(
            *remarks
        )


def lacks_signature(archive: Path) -> bool:
    """Whether an archived MLflow model has no signature, so its inputs must be guessed."""
    with ZipFile(archive) as zip_file:
        mlmodel = read_foreign_yaml(zip_file.read("MLmodel"))
    return _TRANSFORMERS_FLAVOR not in mlmodel["flavors"] and not _input_specs(mlmodel)


def _input_specs(mlmodel: Mapping[str, Any]) -> list[Any]:
    return list(json.loads((mlmodel.get("signature") or {}).get("inputs") or "[]"))


def _select_text_column(dataset: Dataset) -> Dataset:
    """Selects the dataset's only text column, for a text classification pipeline."""
    kinds = column_kinds(dataset.plan, dataset.inputs)
    text_columns = tuple(column for column in dataset.inputs if kinds[column.name] == "text")
    if len(text_columns) != 1:
        names = ", ".join(column.name for column in text_columns) or "none"
        message = f"the model expects exactly one text column, but the family has {names}"
        raise BadInput(message, "Declare the model's text column with columns= in model.py.")
    return replace(dataset, inputs=text_columns)


def _apply_signature(
    mlmodel: Mapping[str, Any], dataset: Dataset, select: InputSelector
) -> tuple[Dataset, list[Finding | None]]:
    """Selects and casts inputs to match the MLflow signature. Returns the dataset and a warning."""
    specs = _input_specs(mlmodel)
    names, count = [str(spec["name"]) for spec in specs if "name" in spec], len(specs) or None
    is_one_tensor = len(specs) == 1 and specs[0]["type"] == "tensor"
    tensor_name = "".join(names) if is_one_tensor else ""
    if is_one_tensor:
        shape = specs[0]["tensor-spec"]["shape"]
        width = max(shape[-1], 0) if len(shape) > 1 else 1
        names, count = tensor_columns(tensor_name, width, dataset.inputs), width or None
    dataset, rows = select(dataset, names, count), family_rows(dataset)
    remark = None if names else position_warning(dataset.plan, dataset.inputs, tensor_name)
    if not specs:
        rounding_remark = rounding_warning(lossy_sample_columns(dataset.inputs, rows))
        return dataset, [remark, rounding_remark]
    pairs = zip(
        dataset.inputs, specs * len(dataset.inputs) if is_one_tensor else specs, strict=True
    )
    inputs = tuple(_convert_column(column, spec, rows) for column, spec in pairs)
    return replace(dataset, inputs=inputs), [remark]


def _convert_column(
    column: MatrixColumn, spec: Mapping[str, Any], rows: FamilyRows
) -> MatrixColumn:
    """Casts a column to its MLflow signature type. Raises BadInput if that is not possible."""
    kind = spec["type"]
    if kind == "string":
        return as_strings(column, rows)
    item_type = spec["items"]["type"] if kind == "array" else kind
    dtype = spec["tensor-spec"]["dtype"] if kind == "tensor" else _DTYPES.get(item_type, "")
    if not re.fullmatch(r"bool|(u?int|float)\d+", dtype):
        return column
    allows_missing = dtype.startswith("float") or kind in ("array", "boolean")
    return as_type(column, dtype, rows, allows_missing=allows_missing)

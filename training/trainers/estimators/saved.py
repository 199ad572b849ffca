"""Makes a model of a whole folder that MLflow saved."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any
from zipfile import ZipFile

import yaml

from tondo.features.durations import SECOND
from tondo.features.errors import BadInput
from tondo.training.package.columns import MatrixColumn
from tondo.training.package.file_columns import tensor_columns
from tondo.training.package.fitted_types import FamilyRows, as_texts, as_type
from tondo.training.package.input_remarks import position_remark
from tondo.training.package.own_code import saved as served
from tondo.training.package.own_code.rounding import rounded_in_rows, rounding_remark
from tondo.training.package.own_code.values import kinds_of
from tondo.training.packed_files import files_in
from tondo.training.trainers.given import family_rows
from tondo.training.trainers.own_code import packed_code
from tondo.training.trainers.port import FittedModel

if TYPE_CHECKING:
    from tondo.training.dataset import Dataset

_TEXTS = "transformers"
_MEMORY, _TIME_LIMIT = 8_000_000_000, 30 * SECOND
_DTYPES = {
    "boolean": "bool",
    "integer": "int32",
    "long": "int64",
    "float": "float32",
    "double": "float64",
}
Reading = Callable[["Dataset", Sequence[str], int | None], "Dataset"]
"""Chooses what a model reads, by the names of its columns or by their number."""


def saved_model(archive: Path, dataset: Dataset, reading: Reading) -> FittedModel:
    """The model of a folder in an archive, which MLflow's client loads in a process of its own."""
    with TemporaryDirectory() as place:
        folder = Path(place)
        with ZipFile(archive) as whole:
            whole.extractall(folder)
        about = yaml.safe_load((folder / "MLmodel").read_text())
        if _TEXTS in about["flavors"]:
            kind, read, remark = "Labels", _text_in(dataset), ""
        else:
            kind = "Saved"
            read, remark = _with_signature(about, dataset, reading)
        listed = (folder / "requirements.txt").read_text().splitlines()
        limits = {
            "class": f"saved:{kind}",
            "memory": _MEMORY,
            "paths": ["."],
            "requirements": [line for line in listed if line and line[0] not in "#-"],
            "time_limit": _TIME_LIMIT,
            "why": f"only MLflow can load {' and '.join(about['flavors'])}",
        }
        code = {"saved.py": Path(served.__file__)}
        return replace(packed_code(limits, read, code, files_in(folder)), remark=remark)


def lacks_signature(archive: Path) -> bool:
    """Whether the inputs of a model that ``saved_model`` has read had to be guessed."""
    with ZipFile(archive) as whole:
        about = yaml.safe_load(whole.read("MLmodel"))
    return _TEXTS not in about["flavors"] and not _input_specs(about)


def _input_specs(about: Mapping[str, Any]) -> list[Any]:
    return list(json.loads((about.get("signature") or {}).get("inputs") or "[]"))


def _text_in(dataset: Dataset) -> Dataset:
    """The dataset with its only text, for a pipeline that classifies texts."""
    kinds = kinds_of(dataset.plan, dataset.inputs)
    texts = tuple(column for column in dataset.inputs if kinds[column.name] == "text")
    if len(texts) != 1:
        listed = ", ".join(column.name for column in texts) or "none"
        what = f"the model reads one text, but the family has {listed}"
        raise BadInput(what, "Declare the text that it reads as columns= in model.py.")
    return replace(dataset, inputs=texts)


def _with_signature(
    about: Mapping[str, Any], dataset: Dataset, reading: Reading
) -> tuple[Dataset, str]:
    """The dataset with the inputs of a model's signature, converted to its types, and a remark."""
    specs = _input_specs(about)
    names, count = [str(spec["name"]) for spec in specs if "name" in spec], len(specs) or None
    is_one_tensor = len(specs) == 1 and specs[0]["type"] == "tensor"
    tensor = "".join(names) if is_one_tensor else ""
    if is_one_tensor:
        shape = specs[0]["tensor-spec"]["shape"]
        width = max(shape[-1], 0) if len(shape) > 1 else 1
        names, count = tensor_columns(tensor, width, dataset.inputs), width or None
    dataset, rows = reading(dataset, names, count), family_rows(dataset)
    remark = "" if names else position_remark(dataset.plan, dataset.inputs, tensor)
    if not specs:
        rounding = rounding_remark(rounded_in_rows(dataset.inputs, rows))
        return dataset, "; ".join(filter(None, (remark, rounding)))
    pairs = zip(
        dataset.inputs, specs * len(dataset.inputs) if is_one_tensor else specs, strict=True
    )
    inputs = tuple(_converted(column, spec, rows) for column, spec in pairs)
    return replace(dataset, inputs=inputs), remark


def _converted(column: MatrixColumn, spec: Mapping[str, Any], rows: FamilyRows) -> MatrixColumn:
    """The column for one input of a signature. Raises BadInput if its values do not fit."""
    kind = spec["type"]
    if kind == "string":
        return as_texts(column, rows)
    item = spec["items"]["type"] if kind == "array" else kind
    dtype = spec["tensor-spec"]["dtype"] if kind == "tensor" else _DTYPES.get(item, "")
    if not re.fullmatch(r"bool|(u?int|float)\d+", dtype):
        return column
    allows_missing = dtype.startswith("float") or kind in ("array", "boolean")
    return as_type(column, dtype, rows, allows_missing=allows_missing)

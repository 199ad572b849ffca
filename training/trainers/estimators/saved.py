"""Makes a model of a whole folder that MLflow saved."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any
from zipfile import ZipFile

import yaml

from tondo.features.durations import SECOND
from tondo.features.errors import BadInput
from tondo.training.package.own_code import saved as served
from tondo.training.package.own_code.values import kinds_of
from tondo.training.packed_files import files_in
from tondo.training.trainers.own_code import packed_code
from tondo.training.trainers.port import FittedModel

if TYPE_CHECKING:
    from tondo.training.dataset import Dataset

_TEXTS = "transformers"
_MEMORY, _TIME_LIMIT = 8_000_000_000, 30 * SECOND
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
            kind, read = "Labels", _text_in(dataset)
        else:
            kind, read = "Saved", reading(dataset, *_inputs(about))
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
        return packed_code(limits, read, code, files_in(folder))


def _text_in(dataset: Dataset) -> Dataset:
    """The dataset with its only text, for a pipeline that classifies texts."""
    kinds = kinds_of(dataset.plan, dataset.inputs)
    texts = tuple(column for column in dataset.inputs if kinds[column.name] == "text")
    if len(texts) != 1:
        listed = ", ".join(column.name for column in texts) or "none"
        what = f"the model reads one text, but the family has {listed}"
        raise BadInput(what, "Declare the text that it reads as columns= in model.py.")
    return replace(dataset, inputs=texts)


def _inputs(about: Mapping[str, Any]) -> tuple[list[str], int | None]:
    """The names of the columns that a model reads, and how many a tensor has, if it says that."""
    signature = about.get("signature") or {}
    inputs = json.loads(signature.get("inputs") or "[]")
    if len(inputs) == 1 and inputs[0]["type"] == "tensor":
        return [], inputs[0]["tensor-spec"]["shape"][-1]
    return [str(each["name"]) for each in inputs if "name" in each], None

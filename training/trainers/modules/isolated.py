"""Serves a module that has no ONNX form, as a class in a process of its own.

Stored packages name ``IsolatedNetwork`` by its path, so moving it changes their format.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import orjson
import torch
from safetensors.torch import load_file

from tondo.features.errors import BadInput
from tondo.training.dataset import Dataset
from tondo.training.package.answer import parse_answer
from tondo.training.package.columns import compile_encoder
from tondo.training.package.manifest import parse_column, serialize_column
from tondo.training.package.own_code.values import unexpanded_columns
from tondo.training.package.package import NETWORK_FILE, WEIGHTS_FILE
from tondo.training.trainers.modules.network import OwnNetwork
from tondo.training.trainers.modules.spec import Input
from tondo.training.trainers.networks import predict_scores
from tondo.training.trainers.own_code import DEFAULT_LIMITS, locate_code, pack_code
from tondo.training.trainers.port import FittedModel, TrainingJob
from tondo.training.trainers.settings import resolve_module_settings

_BATCH_ROWS = 256


def pack_network(
    job: TrainingJob, weights: bytes, dataset: Dataset, requirements: Sequence[str], reason: str
) -> FittedModel:
    """Archives a module's code, arguments, columns and weights. ``reason`` says why."""
    assert job.network is not None
    module = job.network.module
    function = module.__init__ if isinstance(module, type) else module  # type: ignore[misc]
    source = Path(getattr(getattr(function, "__code__", None), "co_filename", ""))
    if not source.is_file() or not getattr(module, "__qualname__", "<").isidentifier():
        raise BadInput(
            f"the module cannot be exported to ONNX ({reason}), and has no name to be loaded by",
            "Define its class or function at the top level of a file in the project.",
        )
    code_files, paths = locate_code(source)
    description = {
        "module": [source.stem, module.__qualname__],
        "arguments": resolve_module_settings(job.name, module, job.parameters)[1],
        "columns": [serialize_column(column) for column in dataset.columns],
        "answer": {
            "output": dataset.answer.kind,
            "names": dataset.answer.names,
            "kinds": dataset.answer.kinds,
        },
    }
    spec = DEFAULT_LIMITS | {
        "class": f"{__name__}:{IsolatedNetwork.__name__}",
        "memory": DEFAULT_LIMITS["memory"] + 3 * len(weights),
        "paths": paths,
        "requirements": list(requirements),
        "shares_installed": True,
        "why": reason,
    }
    inputs = unexpanded_columns(dataset.plan, dataset.columns, is_declared=True)
    with TemporaryDirectory() as folder:
        files = {name: Path(folder, name) for name in (NETWORK_FILE, WEIGHTS_FILE)}
        files[NETWORK_FILE].write_bytes(orjson.dumps(description))
        files[WEIGHTS_FILE].write_bytes(weights)
        return pack_code(spec, replace(dataset, inputs=inputs), code_files, files)


class IsolatedNetwork:
    """Encodes rows as in training, and calls the user's module."""

    def load(self, folder: Path) -> None:
        """Builds the module, and loads its weights."""
        description = orjson.loads((folder / NETWORK_FILE).read_bytes())
        columns = [parse_column(*each) for each in description["columns"]]
        file, name = description["module"]
        self._network = OwnNetwork(
            partial(getattr(import_module(file), name), **description["arguments"]),
            {column.name: Input.of(column) for column in columns},
            parse_answer(description["answer"]),
        ).eval()
        self._network.load_state_dict(load_file(folder / WEIGHTS_FILE))
        self._encode = compile_encoder(columns, [BadInput] * len(columns))
        torch.set_num_threads(1)

    def predict(self, rows: Any) -> Any:
        """Scores a data frame, in which a missing value is NaN."""
        values = [
            [None if isinstance(value, float) and math.isnan(value) else value for value in row]
            for row in rows.to_numpy(object).tolist()
        ]
        scores = predict_scores(self._network, self._encode(values), _BATCH_ROWS)
        names = self._network.answer.names
        return dict(zip(names, scores.T, strict=True)) if scores.ndim > 1 else scores

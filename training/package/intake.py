"""Imports model files that were trained elsewhere, after testing them in a child process."""

from __future__ import annotations

import re
import tempfile
from dataclasses import asdict, dataclass
from pathlib import Path

import numpy as np
import orjson

from tondo.features.errors import BadInput, DamagedData, NotFound, Unfinished
from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.package.child import ask_child, with_retries
from tondo.training.package.parity import hardened
from tondo.training.package.runtimes import FILES, Runtime, open_runtime
from tondo.training.package.structure import check_structure, read_booster

KINDS = {
    ".ubj": "xgboost",
    ".json": "xgboost",
    ".onnx": "onnx",
    ".safetensors": "torch",
    ".txt": "lightgbm",
    ".xgb": "xgboost",
    ".lgb": "lightgbm",
}
"""The framework for each file extension."""


@dataclass(frozen=True, slots=True)
class GivenModel:
    """An imported model that can be packaged: the file that its runtime reads, as bytes."""

    framework: str
    content: bytes


@dataclass(frozen=True, slots=True)
class Expected:
    """What a model must fit: the number of columns, and its answer.

    ``fill`` has a value for each column that takes the place of missing ones, for models that
    cannot read those.
    """

    columns: int
    answer: Answer = PROBABILITY
    fill: tuple[float, ...] | None = None


def take_in(path: Path, expected: Expected) -> GivenModel:
    """Checks a model file in a child process, and scores some rows with it.

    Raises NotFound, BadInput if no runtime reads this type of file, and DamagedData with the reason
    if the file is damaged, malicious or made for other columns.
    """
    content = _ask(path, orjson.dumps(asdict(expected)).decode())
    return GivenModel(KINDS[path.suffix.lower()], content)


def column_names(path: Path) -> list[str]:
    """The names that a model file has for its columns; empty without names. Raises as take_in."""
    names: list[str] = orjson.loads(_ask(path))
    return names


def _ask(path: Path, *arguments: str) -> bytes:
    if path.suffix.lower() not in KINDS:
        raise BadInput(
            f"{path.name} is not a supported type of model file",
            f"Save it as one of {', '.join(KINDS)}. Pickles are not supported.",
        )
    if not path.is_file():
        raise NotFound(f"there is no file {path}")
    try:
        return with_retries(
            lambda: ask_child(f"{__name__}:_in_child", str(path.absolute()), *arguments)
        )
    except Unfinished as error:
        raise Unfinished(f"{path.name} could not be checked: {error.what}", error.hint) from None
    except DamagedData as error:
        raise DamagedData(
            f"{path.name} was rejected: {error.what.replace(path.name, 'it', 1)}",
            error.hint or "Save it again with the library that made it. Nothing was registered.",
        ) from None


def named(path: Path) -> list[str]:
    """Reads the names in a model file. Call it only in a child process."""
    kind = KINDS[path.suffix.lower()]
    if kind == "onnx":
        from tondo.training.package.onnx_models import named_inputs

        return named_inputs(path.read_bytes())
    if kind == "lightgbm":
        line = re.search(rb"^feature_names=(.*)$", path.read_bytes(), re.MULTILINE)
        return line[1].decode(errors="replace").split() if line else []
    if kind != "xgboost":
        return []
    try:
        return list(read_booster(path)["learner"].get("feature_names", ()))
    except (LookupError, TypeError, ValueError, AttributeError, DamagedData):
        return []  # take_in says what is wrong with the file


def tried(path: Path, expected: Expected) -> bytes:
    """Tests a model and returns the file for its runtime. Call it only in a child process."""
    kind, columns = KINDS[path.suffix.lower()], expected.columns
    if expected.fill is not None and kind != "onnx":
        raise DamagedData(f"{kind} models read missing values themselves", "Leave out --fill.")
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder) / FILES[kind]
        if kind == "onnx":
            from tondo.training.package.onnx_models import adapted, with_one_input

            joined = Path(folder) / path.name  # errors name the file
            joined.write_bytes(with_one_input(path.read_bytes()))
            check_structure(kind, joined, columns)
            file.write_bytes(adapted(joined.read_bytes(), expected.answer, expected.fill))
        else:
            _refuse_unsupported(kind, path)
            check_structure(kind, path, columns)
            _refuse_categories(kind, path)
            if kind == "xgboost":
                from tondo.training.package.runtimes.xgboost import rewrite

                rewrite(path, file)
            else:
                file.write_bytes(path.read_bytes())
        _try(open_runtime(kind, file.parent, expected.answer), expected)
        return file.read_bytes()


def _refuse_unsupported(kind: str, path: Path) -> None:
    """Raises DamagedData for models that their library can save, but nobody can read alone."""
    content = path.read_bytes()
    if kind == "lightgbm" and b"\nfeature_names=" in content and b"\nobjective=" not in content:
        what = "it has an objective of its own, so its file does not say what its scores mean"
    elif kind == "xgboost" and b"gblinear" in content:
        what = "linear boosters (gblinear) have no runtime here"
    else:
        return
    raise DamagedData(
        what, "Save the model as ONNX, or train it with a built-in objective and trees."
    )


def _refuse_categories(kind: str, path: Path) -> None:
    """Raises DamagedData if trees split by codes whose meaning only their maker knows."""
    splits = kind == "lightgbm" and b"\ncat_boundaries=" in path.read_bytes()
    if kind == "xgboost":
        booster = read_booster(path)["learner"]["gradient_booster"]
        trees = booster.get("gbtree", booster)["model"].get("trees", ())
        splits = any(len(tree["categories_nodes"]) for tree in trees)
    if splits:
        raise DamagedData(
            "it splits by category, and does not say what its codes mean",
            "Turn each category into a column: ref('leg:carrier') == 'UA'.",
        )


def _try(runtime: Runtime, expected: Expected) -> None:
    matrix, answer = hardened(np.zeros((1, expected.columns), dtype=np.float32)), expected.answer
    scores = runtime.predict(matrix)
    if scores.shape != answer.shape(len(matrix)):
        width = scores.size // len(matrix)
        raise DamagedData(
            f"it returns {width} numbers for a row, but an answer of {answer.kind} has "
            f"{len(answer.names) or 1}",
            "Set answer= of the family's model.py to what the model returns.",
        )
    if not np.isfinite(scores[np.isnan(matrix).any(axis=1)]).all():
        raise DamagedData(
            "its score for a row with missing values is not a number",
            "Put the medians of the training rows in their place: --fill median",
        )


def _in_child(path: str, expected: str = "") -> bytes:
    """What the child process does."""
    if not expected:
        return orjson.dumps(named(Path(path)))
    data = orjson.loads(expected)
    return tried(Path(path), Expected(**{**data, "answer": Answer(**data["answer"])}))

"""Packages a custom Python class as a model, for models that cannot be converted."""

from __future__ import annotations

import platform
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tondo.features.durations import MILLISECOND, MINUTE, SECOND
from tondo.features.errors import BadInput
from tondo.features.language.types import infer_dtype
from tondo.features.system.project_folders import find_import_roots
from tondo.features.values.checks import validate_duration
from tondo.training.definition.argument_types import check_argument
from tondo.training.package.columns import output_types
from tondo.training.package.own_code.archive import write_archive
from tondo.training.package.own_code.main import CODE, FILES
from tondo.training.package.own_code.values import column_kinds
from tondo.training.trainers.packed_files import pack_files
from tondo.training.trainers.port import FittedModel

if TYPE_CHECKING:
    from tondo.training.dataset import Dataset

DEFAULT_LIMITS: dict[str, Any] = {
    "batch_time": 50 * MILLISECOND,
    "memory": 2_000_000_000,
    "time_limit": 10 * SECOND,
}
_MAX_CODE_BYTES = 20_000_000
_CLASS_HINT = """Define predict(self, rows) on the class, and load(self, folder) to read files."""


def custom_model(
    kind: type[Any],
    dataset: Dataset,
    files: Path | str | None = None,
    *,
    requirements: Sequence[str] = (),
    memory: int = DEFAULT_LIMITS["memory"],
    time_limit: int = DEFAULT_LIMITS["time_limit"],
    batch_time: int = DEFAULT_LIMITS["batch_time"],
    declared_types: bool = False,
) -> FittedModel:
    """Packages a project's Python class as a model. Return the result from a ``train`` step.

    The class's ``predict(rows)`` takes a data frame of the model's columns and returns one number
    per row and output. A result's index and column names identify the row and output. A prediction
    must not depend on other rows. The class runs in a separate process, which is restarted if it
    exceeds a limit.

    Args:
        kind: The model class.
        dataset: The dataset passed to the ``train`` step.
        files: The path of the model's files, absolute or relative to the project.
            ``load(folder)`` receives them before the first prediction.
        requirements: Package versions that differ from the platform's, such as
            ``scikit-learn==1.5.2``.
        memory: The memory limit, in bytes.
        time_limit: The prediction timeout, in microseconds.
        batch_time: The time budget for one batch of queued requests, in microseconds.
        declared_types: Pass integers as ``Int64`` and booleans as ``boolean``, not as floats.
            Columns with integers beyond 2**53 in the dataset are always ``Int64``.
    """
    from tondo.training.dataset import Dataset

    for name, value, annotation in (
        ("kind", kind, type),
        ("dataset", dataset, Dataset),
        ("files", files, str | PathLike | None),
        ("requirements", requirements, tuple[str, ...]),
        ("memory", memory, float),
    ):
        check_argument("custom_model", name, value, annotation)
    predict = getattr(kind, "predict", None)
    source = getattr(getattr(predict, "__code__", None), "co_filename", "")
    if not Path(source).is_file():
        raise BadInput(f"{kind.__name__} is not a class with a predict method", _CLASS_HINT)
    (code_files, paths), project = locate_code(Path(source)), find_import_roots(Path(source))[1]
    model_files, packed_files = ({}, None) if files is None else pack_files(Path(files), project)
    spec = {
        "batch_time": validate_duration("custom_model", "batch_time", batch_time, least=0),
        "class": f"{Path(source).stem}:{kind.__qualname__}",
        "memory": memory,
        "paths": paths,
        "refuses_rounding": True,
        "requirements": list(requirements),
        "time_limit": validate_duration("custom_model", "time_limit", time_limit),
    }
    exact_columns = dataset.exact_columns()
    if declared_types:
        schema, types = output_types(dataset.plan), {"bool": "boolean", "int": "Int64"}
        dtypes = {column.name: infer_dtype(column.expr, schema) for column in dataset.inputs}
        spec["frame_types"] = {name: types[each] for name, each in dtypes.items() if each in types}
        exact_columns = [name for name, dtype in dtypes.items() if dtype == "int"]
    model = pack_code(spec, dataset, code_files, model_files, exact_columns)
    return replace(model, files=packed_files)


def locate_code(source: Path) -> tuple[dict[str, Path], list[str]]:
    """Returns the files that a project's file may import by archive name, and the import paths."""
    class_dir, project = find_import_roots(source)
    files = _collect_code_files(class_dir, project)
    paths = dict.fromkeys(path.relative_to(project).as_posix() for path in (class_dir, project))
    return {file.relative_to(project).as_posix(): file for file in files}, [*paths]


def pack_code(
    spec: Mapping[str, Any],
    dataset: Dataset,
    code_files: Mapping[str, Path],
    files: Mapping[str, Path],
    exact_columns: Collection[str] = (),
) -> FittedModel:
    """Archives a class spec, its code and its files (keyed by archive name) as a model."""
    kinds = column_kinds(dataset.plan, dataset.inputs, exact_columns)
    spec = {**spec, "columns": kinds, "load_limit": 2 * MINUTE}
    archive_entries = {f"{CODE}/{name}": file for name, file in code_files.items()}
    archive_entries |= {f"{FILES}/{name}": file for name, file in files.items()}
    return FittedModel(
        model=write_archive(spec, archive_entries),
        best_round=0,
        curve={},
        seconds=0.0,
        framework="python",
        framework_version=f"Python {platform.python_version()}",
        columns=dataset.inputs,
    )


def _collect_code_files(class_dir: Path, project: Path) -> list[Path]:
    """Returns the Python files in the class's folder and the project's shared modules."""
    paths = [
        class_dir,
        *(p for p in project.iterdir() if p.name != "models" and p.name[0] not in "._"),
    ]
    files = {file for path in paths for file in _python_files(path)}
    size = sum(file.stat().st_size for file in files)
    if size > _MAX_CODE_BYTES:
        raise BadInput(
            f"{project} has {size / 1e6:,.0f} MB of Python files, but the limit per model is "
            f"{_MAX_CODE_BYTES / 1e6:g} MB",
            "Move files that the model does not need to a folder whose name starts with a dot.",
        )
    return sorted(files)


def _python_files(path: Path) -> list[Path]:
    if path.is_file():
        return [path] if path.suffix == ".py" else []
    return [file for file in path.rglob("*.py") if "__pycache__" not in file.parts]

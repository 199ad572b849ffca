"""Makes a model of a project's own class, for everything that cannot be converted to data."""

from __future__ import annotations

import platform
from collections.abc import Mapping, Sequence
from dataclasses import replace
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tondo.features.durations import MILLISECOND, MINUTE, SECOND
from tondo.features.errors import BadInput
from tondo.features.system.project_folders import import_folders
from tondo.features.values.checks import checked_duration
from tondo.training.argument_types import check_argument
from tondo.training.package.own_code.archive import write_archive
from tondo.training.package.own_code.main import CODE, FILES
from tondo.training.package.own_code.rounding import rounded_in_rows, rounding_remark
from tondo.training.package.own_code.values import kinds_of
from tondo.training.packed_files import pack
from tondo.training.trainers.port import FittedModel

if TYPE_CHECKING:
    from tondo.training.dataset import Dataset

_MOST_CODE = 20_000_000
_CLASS = """Write a class with predict(self, rows), and load(self, folder) if it has files."""


def custom_model(
    kind: type[Any],
    dataset: Dataset,
    files: Path | str | None = None,
    *,
    requirements: Sequence[str] = (),
    memory: int = 2_000_000_000,
    time_limit: int = 10 * SECOND,
    batch_time: int = 50 * MILLISECOND,
) -> FittedModel:
    """A model that answers with a class of the project, as the result of a ``train`` step.

    ``predict(rows)`` gets a data frame with the columns of the model, and returns a number for
    each row, or one for each part of the answer. The index and the column names of a result say
    which row and part a number is for. No answer may depend on the other rows.

    Before, ``load(folder)`` gets a folder with the ``files``, whose path is absolute or relative to
    the project. The class runs in a process of its own, which is replaced if it has more ``memory``
    (bytes) or takes longer for an answer than ``time_limit`` (µs). Requests that wait are answered
    together, as many as it can answer within ``batch_time`` (µs). ``requirements`` are packages
    that it needs in other versions than the platform has, such as ``scikit-learn==1.5.2``.
    """
    from tondo.training.dataset import Dataset
    from tondo.training.trainers.given import family_rows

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
        raise BadInput(f"{kind.__name__} is not a class with a predict method", _CLASS)
    own, project = import_folders(Path(source))
    code = {file.relative_to(project).as_posix(): file for file in _code_in(own, project)}
    loaded, packed = ({}, None) if files is None else pack(Path(files), project)
    about = {
        "batch_time": checked_duration("custom_model", "batch_time", batch_time, least=0),
        "class": f"{Path(source).stem}:{kind.__qualname__}",
        "memory": memory,
        "paths": list(dict.fromkeys(p.relative_to(project).as_posix() for p in (own, project))),
        "requirements": list(requirements),
        "time_limit": checked_duration("custom_model", "time_limit", time_limit),
    }
    remark = rounding_remark(rounded_in_rows(dataset.inputs, family_rows(dataset)))
    return replace(packed_code(about, dataset, code, loaded), files=packed, remark=remark)


def packed_code(
    about: Mapping[str, Any],
    dataset: Dataset,
    code: Mapping[str, Path],
    files: Mapping[str, Path],
) -> FittedModel:
    """A model of a class; ``about`` names it and its limits. Its files are given by their names."""
    about = {**about, "columns": kinds_of(dataset.plan, dataset.inputs), "load_limit": 2 * MINUTE}
    content = {f"{CODE}/{name}": file for name, file in code.items()}
    content |= {f"{FILES}/{name}": file for name, file in files.items()}
    return FittedModel(
        model=write_archive(about, content),
        best_round=0,
        curve={},
        seconds=0.0,
        framework="python",
        framework_version=f"Python {platform.python_version()}",
        columns=dataset.inputs,
    )


def _code_in(own: Path, project: Path) -> list[Path]:
    """The Python files next to the class, and those of its project that belong to no model."""
    places = [own, *(p for p in project.iterdir() if p.name != "models" and p.name[0] not in "._")]
    files = {file for place in places for file in _python_files(place)}
    size = sum(file.stat().st_size for file in files)
    if size > _MOST_CODE:
        raise BadInput(
            f"{project} has {size / 1e6:,.0f} MB of Python files, but a model may have "
            f"{_MOST_CODE / 1e6:g}",
            "Move what it does not need into a folder whose name begins with a dot.",
        )
    return sorted(files)


def _python_files(place: Path) -> list[Path]:
    if place.is_file():
        return [place] if place.suffix == ".py" else []
    return [file for file in place.rglob("*.py") if "__pycache__" not in file.parts]

"""Finds the model in a folder that MLflow saved."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from zipfile import ZIP_STORED, BadZipFile, ZipFile, is_zipfile

import yaml

from tondo.features.errors import BadInput, DamagedData

ARCHIVE = ".mlflow"
"""The suffix of an archive with such a folder."""
_DATA_ARCHIVE = ".mlflow-data"
"""The suffix of an archive with a model that is only data, which needs no permission for code."""
_DATA = (".json", ".lgb", ".onnx", ".txt", ".ubj", ".xgb")
_SIGNATURE, _MODEL = "tondo-signature.json", "model"
_FILES = {"xgboost": "data", "lightgbm": "data", "onnx": "data", "sklearn": "pickled_model"}
"""For each flavour whose model is a single file, what names it."""


def file_in(folder: Path, scratch: Path) -> Path:
    """The model file in a folder of MLflow, or else an archive of the whole, made in ``scratch``.

    If its signature names the columns, the file is packed with these for ``unpacked``.
    Raises BadInput for another folder, and for a model that cannot predict.
    """
    try:
        about = yaml.safe_load((folder / "MLmodel").read_text())
        flavours, names = about["flavors"], _column_names(about)
        flavour = next((name for name in _FILES if name in flavours), None)
        file = None if flavour is None else folder / str(flavours[flavour][_FILES[flavour]])
    except FileNotFoundError:
        raise BadInput(
            f"{folder} is a folder, but not one of MLflow",
            "Give the model file itself, or a folder with an MLmodel file.",
        ) from None
    except (yaml.YAMLError, AttributeError, KeyError, TypeError, ValueError) as error:
        raise DamagedData(f"{folder / 'MLmodel'} cannot be read: {error}") from error
    if file is None:
        if "python_function" not in flavours:
            raise BadInput(f"{folder} has a model that MLflow cannot call: {', '.join(flavours)}")
        whole = shutil.make_archive(str(scratch / "model"), "zip", folder)
        return Path(whole).rename(scratch / f"model{ARCHIVE}")
    if folder.resolve() not in file.resolve().parents:
        raise DamagedData(f"{folder / 'MLmodel'} names a file outside of its folder")
    if not names or not file.is_file():
        return file
    packed = scratch / f"{file.stem}{_DATA_ARCHIVE if file.suffix in _DATA else ARCHIVE}"
    with ZipFile(packed, "w", strict_timestamps=False) as archive:
        archive.writestr(_SIGNATURE, json.dumps({"file": file.name, "columns": names}))
        archive.write(file, _MODEL)
    return packed


def _column_names(about: Mapping[str, Any]) -> list[str]:
    inputs = json.loads((about.get("signature") or {}).get("inputs") or "[]")
    return [str(each["name"]) for each in inputs if "name" in each and each["type"] != "tensor"]


@contextmanager
def unpacked(file: Path) -> Iterator[tuple[Path, list[str]]]:
    """The model file that ``file_in`` has packed, with the names of its columns.

    Any other file is returned as it is, without names. Raises DamagedData.
    """
    with TemporaryDirectory(prefix="tondo-mlflow-") as place:
        is_archive = file.suffix in (ARCHIVE, _DATA_ARCHIVE) and is_zipfile(file)
        yield _extracted(file, Path(place)) if is_archive else (file, [])


def _extracted(file: Path, folder: Path) -> tuple[Path, list[str]]:
    try:
        with ZipFile(file) as archive:
            if _SIGNATURE not in archive.namelist():
                return file, []
            if any(member.compress_type != ZIP_STORED for member in archive.infolist()):
                raise ValueError("it is compressed")
            about = json.loads(archive.read(_SIGNATURE))
            model = folder / Path(about["file"]).name
            if file.suffix == _DATA_ARCHIVE and model.suffix not in _DATA:
                raise ValueError(f"{model.name} is not only data")
            with archive.open(_MODEL) as source, model.open("wb") as target:
                shutil.copyfileobj(source, target)
            return model, [str(name) for name in about["columns"]]
    except (BadZipFile, IsADirectoryError, KeyError, TypeError, ValueError) as error:
        hint = "Import the folder that MLflow saved."
        raise DamagedData(f"{file.name} cannot be read: {error}", hint) from error

"""Finds the model in a folder that MLflow saved."""

from __future__ import annotations

import shutil
from pathlib import Path

import yaml

from tondo.features.errors import BadInput, DamagedData

ARCHIVE = ".mlflow"
"""The suffix of an archive with such a folder."""
_FILES = {"xgboost": "data", "lightgbm": "data", "onnx": "data", "sklearn": "pickled_model"}
"""For each flavour whose model is a single file, what names it."""


def file_in(folder: Path, scratch: Path) -> Path:
    """The model file in a folder of MLflow, or else an archive of the whole, made in ``scratch``.

    Raises BadInput for another folder, and for a model that cannot predict.
    """
    try:
        flavours = yaml.safe_load((folder / "MLmodel").read_text())["flavors"]
        flavour = next((name for name in _FILES if name in flavours), None)
        file = None if flavour is None else folder / str(flavours[flavour][_FILES[flavour]])
    except FileNotFoundError:
        raise BadInput(
            f"{folder} is a folder, but not one of MLflow",
            "Give the model file itself, or a folder with an MLmodel file.",
        ) from None
    except (yaml.YAMLError, KeyError, TypeError) as error:
        raise DamagedData(f"{folder / 'MLmodel'} cannot be read: {error}") from error
    if file is None:
        if "python_function" not in flavours:
            raise BadInput(f"{folder} has a model that MLflow cannot call: {', '.join(flavours)}")
        whole = shutil.make_archive(str(scratch / "model"), "zip", folder)
        return Path(whole).rename(scratch / f"model{ARCHIVE}")
    if folder.resolve() not in file.resolve().parents:
        raise DamagedData(f"{folder / 'MLmodel'} names a file outside of its folder")
    return file

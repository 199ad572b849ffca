"""Reads, packs and unpacks MLflow model folders."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from zipfile import ZIP_STORED, BadZipFile, ZipFile, is_zipfile

import yaml

from tondo.features.errors import BadInput, DamagedData
from tondo.features.values.yaml_text import read_foreign_yaml, yaml_source

ARCHIVE_SUFFIX = ".mlflow"
"""The suffix of an archived MLflow model folder."""
_DATA_ARCHIVE_SUFFIX = ".mlflow-data"
"""The suffix of a data-only model archive, which needs no permission to run code."""
_DATA_SUFFIXES = (".json", ".lgb", ".onnx", ".txt", ".ubj", ".xgb")
_SIGNATURE_FILE, _MODEL_FILE = "tondo-signature.json", "model"
MLFLOW_CODE_FOLDER = "mlflow-code"
"""The folder for the modules that were logged with ``code_paths``, which a pickle may need."""
_SAVE_AGAIN_HINT = "Save the model again with MLflow, or import the model file itself."
_FILE_KEY_BY_FLAVOR = {
    "xgboost": "data",
    "lightgbm": "data",
    "onnx": "data",
    "sklearn": "pickled_model",
}
"""The MLmodel key that holds the filename, for each single-file flavor."""
_XGBOOST_OPTIONS = (
    "approx_contribs", "base_margin", "iteration_range", "ntree_limit", "output_margin",
    "pred_contribs", "pred_interactions", "pred_leaf", "training",
)  # fmt: skip
"""XGBoost ``predict`` arguments that change the predictions unless false or zero.

XGBoost is the only single-file flavor that forwards a signature's parameters.
"""


@dataclass(frozen=True, slots=True)
class MlflowSettings:
    """The settings with which MLflow calls a model file.

    ``columns`` and ``types`` come from the input signature, and ``outputs`` from the output
    signature. ``method`` is the scikit-learn method to call. ``rounds`` is the number of XGBoost
    rounds to use: 0 for all, None for the best iteration. With ``has_code``, the
    ``MLFLOW_CODE_FOLDER`` folder is next to the file.
    """

    columns: tuple[str, ...] = ()
    types: Mapping[str, str] = field(default_factory=dict)
    method: str = "predict"
    rounds: int | None = None
    outputs: tuple[str, ...] = ()
    has_code: bool = False


def pack_mlflow_model(folder: Path, scratch: Path) -> Path:
    """Returns the model file in an MLflow folder, or an archive created in ``scratch``.

    The archive holds the file and its MLflow settings, for ``unpack_model``. If ``MlflowSettings``
    cannot express the settings, the whole folder is archived and served by MLflow. Raises BadInput
    if the folder is not an MLflow model or the model cannot predict.
    """
    try:
        metadata = read_foreign_yaml(yaml_source(folder / "MLmodel"))
        _check_layout(metadata)
        flavors = metadata["flavors"]
        flavor = next((name for name in _FILE_KEY_BY_FLAVOR if name in flavors), None)
        file = (
            None if flavor is None else folder / str(flavors[flavor][_FILE_KEY_BY_FLAVOR[flavor]])
        )
        settings = None if flavor is None else _parse_settings(metadata, flavor)
        code_folder = None if flavor is None else flavors[flavor].get("code")
    except FileNotFoundError:
        raise BadInput(
            f"{folder} is not an MLflow model folder",
            "Pass the model file itself, or a folder with an MLmodel file.",
        ) from None
    except (yaml.YAMLError, AttributeError, KeyError, OSError, TypeError, ValueError) as error:
        cause = f"missing key {error}" if isinstance(error, KeyError) else error
        raise DamagedData(
            f"{folder / 'MLmodel'} cannot be read: {cause}", _SAVE_AGAIN_HINT
        ) from error
    if file is None or settings is None:
        if "python_function" not in flavors:
            raise BadInput(
                f"MLflow model {folder} has no supported flavor; found: {', '.join(flavors)}",
                "Log the model as an mlflow.pyfunc.PythonModel, or import the model file itself.",
            )
        zip_path = shutil.make_archive(str(scratch / "model"), "zip", folder)
        return Path(zip_path).rename(scratch / f"model{ARCHIVE_SUFFIX}")
    if folder.resolve() not in file.resolve().parents:
        raise DamagedData(f"{folder / 'MLmodel'} references a file outside of its folder")
    modules = (
        _code_files(folder, str(code_folder))
        if code_folder and file.suffix not in _DATA_SUFFIXES
        else {}
    )
    settings = replace(settings, has_code=bool(modules))
    if settings == MlflowSettings() or not file.is_file():
        return file
    archive_path = (
        scratch
        / f"{file.stem}{_DATA_ARCHIVE_SUFFIX if file.suffix in _DATA_SUFFIXES else ARCHIVE_SUFFIX}"
    )
    with ZipFile(archive_path, "w", strict_timestamps=False) as archive:
        archive.writestr(_SIGNATURE_FILE, json.dumps({"file": file.name, **asdict(settings)}))
        archive.write(file, _MODEL_FILE)
        for name, module in modules.items():
            archive.write(module, f"{MLFLOW_CODE_FOLDER}/{name}")
    return archive_path


def _check_layout(metadata: Any) -> None:
    """Raises ValueError unless the flavors and the signature follow the MLmodel format."""
    flavors = metadata.get("flavors") if isinstance(metadata, dict) else None
    if not (flavors and isinstance(flavors, dict)) or not all(
        isinstance(name, str) and isinstance(settings, dict | None)
        for name, settings in flavors.items()
    ):
        raise ValueError("flavors must be a mapping from flavor name to settings")
    try:
        for side in ("inputs", "outputs"):
            specs = json.loads((metadata.get("signature") or {}).get(side) or "[]")
            _column_names(specs, has_tensors=True)
    except AttributeError, KeyError, TypeError, ValueError:
        raise ValueError("the signature must contain JSON lists of columns or tensors") from None


def _code_files(folder: Path, code_folder: str) -> dict[str, Path]:
    """Returns the files in a model's code folder, keyed by relative path."""
    root = folder / code_folder
    if folder.resolve() not in root.resolve().parents:
        raise DamagedData(f"{folder / 'MLmodel'} references code outside of its folder")
    return {
        file.relative_to(root).as_posix(): file
        for file in sorted(root.rglob("*"))
        if file.is_file() and not file.is_symlink() and "__pycache__" not in file.parts
    }


def _parse_settings(metadata: Mapping[str, Any], flavor: str) -> MlflowSettings | None:
    """Parses a flavor's call settings, or returns None if only MLflow can serve the model."""
    pyfunc, signature = (
        metadata["flavors"].get("python_function") or {},
        metadata.get("signature") or {},
    )
    loader, method = f"mlflow.{flavor}", pyfunc.get("predict_fn", "predict")
    if pyfunc.get("loader_module", loader) != loader or pyfunc.get("config"):
        return None
    inputs = json.loads(signature.get("inputs") or "[]")
    types = {
        str(c["name"]): str(c["type"]) for c in inputs if "name" in c and c["type"] != "tensor"
    }
    # ONNX names its tensors itself.
    columns = _column_names(inputs, has_tensors=flavor != "onnx")
    outputs = _column_names(
        json.loads(signature.get("outputs") or "[]"), has_tensors=flavor != "onnx"
    )
    if flavor != "xgboost":
        return MlflowSettings(columns, types, method, outputs=outputs)
    model_class = metadata["flavors"][flavor].get("model_class", "xgboost.core.Booster")
    defaults = {
        param["name"]: param["default"] for param in json.loads(signature.get("params") or "[]")
    }
    start, end = defaults.pop("iteration_range", None) or (0, 0)
    if start or any(map(defaults.get, _XGBOOST_OPTIONS)) or not model_class.startswith("xgboost."):
        return None
    # Unlike the estimators, a Booster does not stop at its best round.
    rounds = int(end) if end or model_class.endswith(".Booster") else None
    return MlflowSettings(columns, types, method, rounds, outputs)


def _column_names(specs: Sequence[Mapping[str, Any]], *, has_tensors: bool) -> tuple[str, ...]:
    """Returns a signature's input or output names. Multiple scalar tensors count as columns."""
    shapes = [spec["tensor-spec"]["shape"] for spec in specs if spec["type"] == "tensor"]
    are_columns = has_tensors and len(shapes) > 1 and all(s[1:] in ([], [1]) for s in shapes)
    if shapes and not are_columns:
        return ()
    return tuple(str(spec["name"]) for spec in specs if spec.get("name") is not None)


@contextmanager
def unpack_model(file: Path) -> Iterator[tuple[Path, MlflowSettings]]:
    """Extracts an archive from ``pack_mlflow_model``, and yields the model file and its settings.

    Any other file is returned as it is. Raises DamagedData.
    """
    with TemporaryDirectory(prefix="tondo-mlflow-") as directory:
        is_archive = file.suffix in (ARCHIVE_SUFFIX, _DATA_ARCHIVE_SUFFIX) and is_zipfile(file)
        yield _extract_archive(file, Path(directory)) if is_archive else (file, MlflowSettings())


def _extract_archive(file: Path, folder: Path) -> tuple[Path, MlflowSettings]:
    try:
        with ZipFile(file) as archive:
            if _SIGNATURE_FILE not in archive.namelist():
                return file, MlflowSettings()
            if any(member.compress_type != ZIP_STORED for member in archive.infolist()):
                raise ValueError("compressed archives are not supported")
            metadata = json.loads(archive.read(_SIGNATURE_FILE))
            model = folder / Path(metadata["file"]).name
            if file.suffix == _DATA_ARCHIVE_SUFFIX and model.suffix not in _DATA_SUFFIXES:
                raise ValueError(f"{model.name} is not a data-only format")
            with archive.open(_MODEL_FILE) as source, model.open("wb") as target:
                shutil.copyfileobj(source, target)
            code_files = [
                name for name in archive.namelist() if name.startswith(f"{MLFLOW_CODE_FOLDER}/")
            ]
            if code_files and file.suffix == _DATA_ARCHIVE_SUFFIX:
                raise ValueError("a data-only archive must not contain code")
            archive.extractall(folder, code_files)
            rounds = metadata.get("rounds")  # clients of earlier releases send only the columns
            return model, MlflowSettings(
                tuple(map(str, metadata["columns"])),
                dict(metadata.get("types", {})),
                str(metadata.get("method", "predict")),
                None if rounds is None else int(rounds),
                tuple(map(str, metadata.get("outputs", ()))),
                bool(code_files),
            )
    except (
        BadZipFile,
        FileExistsError,
        IsADirectoryError,
        NotADirectoryError,
        KeyError,
        TypeError,
        ValueError,
    ) as error:
        hint = "Import the folder that MLflow saved."
        raise DamagedData(f"{file.name} cannot be read: {error}", hint) from error

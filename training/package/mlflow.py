"""Finds the model in a folder that MLflow saved."""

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

ARCHIVE = ".mlflow"
"""The suffix of an archive with such a folder."""
_DATA_ARCHIVE = ".mlflow-data"
"""The suffix of an archive with a model that is only data, which needs no permission for code."""
_DATA = (".json", ".lgb", ".onnx", ".txt", ".ubj", ".xgb")
_SIGNATURE, _MODEL = "tondo-signature.json", "model"
CODE = "mlflow-code"
"""The folder for the modules that were logged with ``code_paths``, which a pickle may need."""
_SAVE_AGAIN = "Save the model again with MLflow, or import the model file itself."
_FILES = {"xgboost": "data", "lightgbm": "data", "onnx": "data", "sklearn": "pickled_model"}
"""For each flavour whose model is a single file, what names it."""
_XGBOOST_OPTIONS = (
    "approx_contribs", "base_margin", "iteration_range", "ntree_limit", "output_margin",
    "pred_contribs", "pred_interactions", "pred_leaf", "training",
)  # fmt: skip
"""The arguments of XGBoost's ``predict`` that change its answers unless they are false or zero.

XGBoost's is the only one of these flavours that passes a signature's parameters on.
"""


@dataclass(frozen=True, slots=True)
class Logged:
    """How MLflow calls a model file.

    ``columns`` are the names in its signature, and ``types`` MLflow's types for them. ``method`` is
    that of a scikit-learn estimator. XGBoost predicts with the first ``rounds``, with all if that
    is 0, and up to the best one if it is None. ``outputs`` are the names of the result's columns.
    With ``has_code``, the folder ``CODE`` is next to the file.
    """

    columns: tuple[str, ...] = ()
    types: Mapping[str, str] = field(default_factory=dict)
    method: str = "predict"
    rounds: int | None = None
    outputs: tuple[str, ...] = ()
    has_code: bool = False


def file_in(folder: Path, scratch: Path) -> Path:
    """The model file in a folder of MLflow, or else an archive of the whole, made in ``scratch``.

    The file is packed for ``unpacked`` with what MLflow adds to it. If that is more than ``Logged``
    can say, the whole folder is packed, and MLflow itself serves it.
    Raises BadInput for another folder, and for a model that cannot predict.
    """
    try:
        about = yaml.safe_load((folder / "MLmodel").read_text())
        _check_layout(about)
        flavours = about["flavors"]
        flavour = next((name for name in _FILES if name in flavours), None)
        file = None if flavour is None else folder / str(flavours[flavour][_FILES[flavour]])
        logged = None if flavour is None else _logged(about, flavour)
        code = None if flavour is None else flavours[flavour].get("code")
    except FileNotFoundError:
        raise BadInput(
            f"{folder} is a folder, but not one of MLflow",
            "Give the model file itself, or a folder with an MLmodel file.",
        ) from None
    except (yaml.YAMLError, AttributeError, KeyError, OSError, TypeError, ValueError) as error:
        why = f"it has no entry {error}" if isinstance(error, KeyError) else error
        raise DamagedData(f"{folder / 'MLmodel'} cannot be read: {why}", _SAVE_AGAIN) from error
    if file is None or logged is None:
        if "python_function" not in flavours:
            raise BadInput(
                f"{folder} has a model that MLflow cannot call: {', '.join(flavours)}",
                "Log it as an mlflow.pyfunc.PythonModel, or import the model file itself.",
            )
        whole = shutil.make_archive(str(scratch / "model"), "zip", folder)
        return Path(whole).rename(scratch / f"model{ARCHIVE}")
    if folder.resolve() not in file.resolve().parents:
        raise DamagedData(f"{folder / 'MLmodel'} names a file outside of its folder")
    modules = _code_files(folder, str(code)) if code and file.suffix not in _DATA else {}
    logged = replace(logged, has_code=bool(modules))
    if logged == Logged() or not file.is_file():
        return file
    packed = scratch / f"{file.stem}{_DATA_ARCHIVE if file.suffix in _DATA else ARCHIVE}"
    with ZipFile(packed, "w", strict_timestamps=False) as archive:
        archive.writestr(_SIGNATURE, json.dumps({"file": file.name, **asdict(logged)}))
        archive.write(file, _MODEL)
        for name, module in modules.items():
            archive.write(module, f"{CODE}/{name}")
    return packed


def _check_layout(about: Any) -> None:
    """Raises ValueError unless the flavours and the signature are laid out as MLflow's are."""
    flavours = about.get("flavors") if isinstance(about, dict) else None
    if not (flavours and isinstance(flavours, dict)) or not all(
        isinstance(name, str) and isinstance(settings, dict | None)
        for name, settings in flavours.items()
    ):
        raise ValueError("flavors must map the name of each flavor to its settings")
    try:
        for side in ("inputs", "outputs"):
            specs = json.loads((about.get("signature") or {}).get(side) or "[]")
            _column_names(specs, has_tensors=True)
    except (AttributeError, KeyError, TypeError, ValueError):
        raise ValueError("its signature must have JSON lists of columns or tensors") from None


def _code_files(folder: Path, code: str) -> dict[str, Path]:
    """The files in a model's code folder, by their paths in it."""
    root = folder / code
    if folder.resolve() not in root.resolve().parents:
        raise DamagedData(f"{folder / 'MLmodel'} names code outside of its folder")
    return {
        file.relative_to(root).as_posix(): file
        for file in sorted(root.rglob("*"))
        if file.is_file() and not file.is_symlink() and "__pycache__" not in file.parts
    }


def _logged(about: Mapping[str, Any], flavour: str) -> Logged | None:
    """How MLflow calls the file of a flavour; None if only MLflow can do that."""
    pyfunc, signature = about["flavors"].get("python_function") or {}, about.get("signature") or {}
    loader, method = f"mlflow.{flavour}", pyfunc.get("predict_fn", "predict")
    if pyfunc.get("loader_module", loader) != loader or pyfunc.get("config"):
        return None
    inputs = json.loads(signature.get("inputs") or "[]")
    types = {
        str(c["name"]): str(c["type"]) for c in inputs if "name" in c and c["type"] != "tensor"
    }
    # ONNX names its tensors itself.
    columns = _column_names(inputs, has_tensors=flavour != "onnx")
    outputs = _column_names(
        json.loads(signature.get("outputs") or "[]"), has_tensors=flavour != "onnx"
    )
    if flavour != "xgboost":
        return Logged(columns, types, method, outputs=outputs)
    model_class = about["flavors"][flavour].get("model_class", "xgboost.core.Booster")
    defaults = {
        each["name"]: each["default"] for each in json.loads(signature.get("params") or "[]")
    }
    first, last = defaults.pop("iteration_range", None) or (0, 0)
    if first or any(map(defaults.get, _XGBOOST_OPTIONS)) or not model_class.startswith("xgboost."):
        return None
    # Unlike the estimators, a Booster does not stop at its best round.
    rounds = int(last) if last or model_class.endswith(".Booster") else None
    return Logged(columns, types, method, rounds, outputs)


def _column_names(specs: Sequence[Mapping[str, Any]], *, has_tensors: bool) -> tuple[str, ...]:
    """The names in one side of a signature. Several tensors of one number count as columns."""
    shapes = [spec["tensor-spec"]["shape"] for spec in specs if spec["type"] == "tensor"]
    are_columns = has_tensors and len(shapes) > 1 and all(s[1:] in ([], [1]) for s in shapes)
    if shapes and not are_columns:
        return ()
    return tuple(str(spec["name"]) for spec in specs if spec.get("name") is not None)


@contextmanager
def unpacked(file: Path) -> Iterator[tuple[Path, Logged]]:
    """The model file that ``file_in`` has packed, and how MLflow calls it.

    Any other file is returned as it is. Raises DamagedData.
    """
    with TemporaryDirectory(prefix="tondo-mlflow-") as place:
        is_archive = file.suffix in (ARCHIVE, _DATA_ARCHIVE) and is_zipfile(file)
        yield _extracted(file, Path(place)) if is_archive else (file, Logged())


def _extracted(file: Path, folder: Path) -> tuple[Path, Logged]:
    try:
        with ZipFile(file) as archive:
            if _SIGNATURE not in archive.namelist():
                return file, Logged()
            if any(member.compress_type != ZIP_STORED for member in archive.infolist()):
                raise ValueError("it is compressed")
            about = json.loads(archive.read(_SIGNATURE))
            model = folder / Path(about["file"]).name
            if file.suffix == _DATA_ARCHIVE and model.suffix not in _DATA:
                raise ValueError(f"{model.name} is not only data")
            with archive.open(_MODEL) as source, model.open("wb") as target:
                shutil.copyfileobj(source, target)
            code = [name for name in archive.namelist() if name.startswith(f"{CODE}/")]
            if code and file.suffix == _DATA_ARCHIVE:
                raise ValueError("it is not only data")
            archive.extractall(folder, code)
            rounds = about.get("rounds")  # clients of earlier releases send only the columns
            return model, Logged(
                tuple(map(str, about["columns"])),
                dict(about.get("types", {})),
                str(about.get("method", "predict")),
                None if rounds is None else int(rounds),
                tuple(map(str, about.get("outputs", ()))),
                bool(code),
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

"""Imports externally trained model files after testing them in a child process."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path

import numpy as np
import orjson

from tondo.features.errors import BadInput, DamagedData, NotFound, Unfinished
from tondo.training.package import lightgbm_files, xgboost_files
from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.child import memory_for_model, run_in_subprocess, with_retries
from tondo.training.package.parity import with_edge_cases
from tondo.training.package.reasons import summarize_error
from tondo.training.package.row_limits import (
    LIMIT_HINT,
    MEMORY_PROBLEM,
    TIME_PROBLEM,
    count_affordable_rows,
)
from tondo.training.package.runtimes import FILES, Runtime, open_runtime
from tondo.training.package.structure import check_structure, read_booster

FRAMEWORK_BY_SUFFIX = {
    ".ubj": "xgboost",
    ".json": "xgboost",
    ".onnx": "onnx",
    ".safetensors": "torch",
    ".txt": "lightgbm",
    ".xgb": "xgboost",
    ".lgb": "lightgbm",
}
"""The framework for each file extension."""
_ALL_SCORES = Answer("embedding", width=1)
"""An output description that makes a runtime return all of a row's scores."""
_EXTREME_VALUE = 1e30
_TORCH_SUFFIXES = (".bin", ".ckpt", ".pt", ".pt2", ".pth")
_TORCH_HINT = (
    "Export the network with torch.onnx.export, save it with mlflow.pytorch, or load it in a "
    "custom_model class."
)
_ANY_WIDTH = 1 << 20
"""The column count to assume when a model does not declare its input width."""


@dataclass(frozen=True, slots=True)
class FileInputs:
    """A model file's input names (if any) and input count (0 if unknown).

    If all inputs are in one tensor, ``tensor`` is its name.
    """

    names: tuple[str, ...]
    count: int
    tensor: str = ""


@dataclass(frozen=True, slots=True)
class ExternalModel:
    """An imported model that is ready to package: its framework and its file content."""

    framework: str
    content: bytes


@dataclass(frozen=True, slots=True)
class ImportSpec:
    """The inputs and outputs that an imported model must match.

    Attributes:
        columns: The number of input columns.
        answer: The kind and shape of the output.
        fill: A replacement for missing values in each column.
        fills_as_needed: Fill only the columns that the model cannot predict without.
        categories: The number of categories in each column, 0 for numbers.
        classes: The model's class indexes, in the family's order.
        has_classes: Whether the file names its classes.
        missing_texts: The placeholder for a missing string in each ONNX input.
        rounds: The number of XGBoost rounds to retain; see ``convert_booster``.
        outputs: The ONNX outputs to serve; selected by name if empty.
    """

    columns: int
    answer: Answer = PROBABILITY
    fill: tuple[float, ...] | None = None
    fills_as_needed: bool = False
    categories: Sequence[int] = ()
    classes: Sequence[int] = ()
    has_classes: bool = False
    missing_texts: Mapping[str, str] | None = None
    rounds: int | None = None
    outputs: Sequence[str] = ()


def ingest_model_file(path: Path, spec: ImportSpec) -> ExternalModel:
    """Validates and smoke-tests a model file in a child process.

    Raises NotFound, BadInput if no runtime reads this type of file, and DamagedData with the reason
    if the file is damaged, malicious or expects different columns.
    """
    content = _check_in_child(path, orjson.dumps(asdict(spec)).decode())
    return ExternalModel(FRAMEWORK_BY_SUFFIX[path.suffix.lower()], content)


def read_file_inputs(path: Path) -> FileInputs:
    """Checks the structure of a model file in a child process, and reads its inputs.

    Raises the same errors as ``ingest_model_file``. A file that passes is safe to parse.
    """
    data = orjson.loads(_check_in_child(path))
    return FileInputs(tuple(data["names"]), data["count"], data["tensor"])


def _check_in_child(path: Path, *arguments: str) -> bytes:
    if path.suffix.lower() not in FRAMEWORK_BY_SUFFIX:
        raise BadInput(
            f"{path.name} is not a supported type of model file",
            _TORCH_HINT
            if path.suffix.lower() in _TORCH_SUFFIXES
            else f"Save the model as one of {', '.join(FRAMEWORK_BY_SUFFIX)}, or with "
            "joblib as .joblib.",
        )
    if not path.is_file():
        raise NotFound(f"file {path} not found")
    try:
        return with_retries(
            lambda: run_in_subprocess(
                f"{__name__}:_in_child",
                str(path.absolute()),
                *arguments,
                memory=memory_for_model(path),
            )
        )
    except Unfinished as error:
        raise Unfinished(f"{path.name} could not be checked: {error.what}", error.hint) from None
    except DamagedData as error:
        hint = error.hint or "Resave the model with its original library. Nothing was registered."
        if FRAMEWORK_BY_SUFFIX[path.suffix.lower()] == "torch" and "module" in error.what:
            hint = _TORCH_HINT
        raise DamagedData(
            f"{path.name} was rejected: {error.what.replace(path.name, 'it', 1)}",
            hint,
        ) from None


def read_input_names(path: Path) -> list[str]:
    """Reads a model file's input names. Call this only in a child process."""
    kind = FRAMEWORK_BY_SUFFIX[path.suffix.lower()]
    if kind == "onnx":
        from tondo.training.package.onnx_inputs import named_inputs

        return named_inputs(path.read_bytes())
    if kind == "lightgbm":
        return lightgbm_files.read_field(path.read_text("utf-8", "replace"), "feature_names")
    if kind != "xgboost":
        return []
    try:
        return list(read_booster(path)["learner"].get("feature_names", ()))
    except LookupError, TypeError, ValueError, AttributeError, DamagedData:
        return []  # the structure check reports the problem


def inspect_model_file(path: Path) -> FileInputs:
    """Validates a model file's structure and returns its inputs.

    Call this only in a child process.
    """
    kind, names = FRAMEWORK_BY_SUFFIX[path.suffix.lower()], read_input_names(path)
    count = len(names)
    _reject_unsupported(kind, path)
    if kind == "onnx":
        from tondo.training.package.onnx_inputs import input_columns, single_input_name

        count = len(input_columns(path.read_bytes()))
        with tempfile.TemporaryDirectory() as folder:
            _validate_onnx(path, Path(folder), ImportSpec(count or _ANY_WIDTH))
        return FileInputs(tuple(names), count, single_input_name(path.read_bytes()))
    if kind != "torch":
        if kind == "xgboost":
            with suppress(LookupError, TypeError, ValueError):  # the check below gives the reason
                count = int(read_booster(path)["learner"]["learner_model_param"]["num_feature"])
        check_structure(kind, path, count)
    return FileInputs(tuple(names), count)


def verify_model_file(path: Path, spec: ImportSpec) -> bytes:
    """Converts a model to its runtime's format, smoke-tests it and returns its bytes.

    Call this only in a child process.
    """
    kind = FRAMEWORK_BY_SUFFIX[path.suffix.lower()]
    if spec.fill is not None and kind != "onnx":
        raise DamagedData(f"{kind} models handle missing values natively", "Remove --fill.")
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder) / FILES[kind]
        max_rows = None
        if kind == "onnx":
            max_rows = _write_onnx(path, file, spec)
        else:
            _reject_unsupported(kind, path)
            check_structure(kind, path, spec.columns)
            _write_native(kind, path, file, spec)
        _smoke_test(open_runtime(kind, file.parent, spec.answer), spec, max_rows)
        return file.read_bytes()


def _write_native(framework: str, path: Path, file: Path, spec: ImportSpec) -> None:
    classes = spec.classes
    if framework == "xgboost":
        from tondo.training.package.runtimes.xgboost import convert_booster

        learner = read_booster(path)["learner"]
        categorical_indexes = {index for index, size in enumerate(spec.categories) if size}
        if xgboost_files.categorical_input_indexes(learner) - categorical_indexes:
            raise DamagedData(
                "it splits by category but does not store the category names",
                "Train on pandas categoricals with XGBoost 3.1 or later, which saves the names.",
            )
        class_count_matches = xgboost_files.scores_per_row(learner) == len(classes)
        convert_booster(path, file, classes if class_count_matches else (), spec.rounds)
    elif framework == "lightgbm":
        text = path.read_text("utf-8")
        class_count_matches = lightgbm_files.read_field(text, "num_tree_per_iteration") == [
            str(len(classes))
        ]
        file.write_bytes(
            lightgbm_files.rewrite_model(text, classes if class_count_matches else ()).encode()
        )
    else:
        file.write_bytes(path.read_bytes())


def _validate_onnx(path: Path, folder: Path, spec: ImportSpec) -> bytes:
    """Merges an ONNX model's inputs into one, validates it, and returns its bytes."""
    from tondo.training.package.onnx_inputs import with_single_input

    content = with_single_input(path.read_bytes(), spec.columns, spec.missing_texts)
    merged_path = folder / path.name  # errors name the file
    merged_path.write_bytes(content)
    check_structure("onnx", merged_path, spec.columns)
    return content


def _write_onnx(path: Path, file: Path, spec: ImportSpec) -> int:
    """Writes the model as the runtime reads it, and returns how many rows there is time to try."""
    from tondo.training.package.onnx_models import with_classes, with_imputer, with_scores_last

    answer = spec.answer
    content = with_scores_last(_validate_onnx(path, file.parent, spec), answer, spec.outputs)
    file.write_bytes(content)
    runtime = open_runtime("onnx", file.parent, _ALL_SCORES)
    row = np.nan_to_num(np.array([spec.fill or [0.0] * spec.columns]))
    with _prediction_errors():
        max_rows, width = count_affordable_rows(runtime, row), runtime.predict(row).size
    fill_values = (
        _required_fill_values(path, runtime, spec, max_rows) if spec.fills_as_needed else spec.fill
    )
    runtime.close()
    if fill_values is not None and not np.isnan(fill_values).all():
        content = with_imputer(content, fill_values)
        file.write_bytes(content)
    # The runtime reads the last score, which is the positive class of a binary model.
    is_binary = answer.kind == "probability" and (width == 2 or spec.has_classes)
    if width != (len(answer.names) or 1) and not is_binary:
        raise _width_error(width, answer)
    if spec.classes:
        file.write_bytes(with_classes(content, spec.classes, width))
    return max_rows


def _required_fill_values(
    path: Path, runtime: Runtime, spec: ImportSpec, max_rows: int
) -> tuple[float, ...]:
    """Returns fill values for the ONNX inputs that cannot be missing, and NaN for the rest."""
    from tondo.training.package.onnx_inputs import input_columns

    fill_values = np.array(spec.fill)
    is_required = np.array(
        [each.is_integral for each in input_columns(path.read_bytes(), len(fill_values))]
    )
    # A slow model with many inputs is tried with several of them missing at a time.
    for group in np.array_split(np.flatnonzero(~is_required), min(max_rows, len(fill_values))):
        if group.size:
            row = fill_values[None].copy()
            row[0, group] = np.nan
            try:
                is_required[group] = not np.isfinite(runtime.predict(row)).all()
            except Exception:  # for example, NaN became an index or a size
                is_required[group] = True
    return tuple(np.where(is_required, fill_values, np.nan).tolist())


def _reject_unsupported(framework: str, path: Path) -> None:
    """Raises DamagedData for custom LightGBM objectives and linear XGBoost boosters."""
    content = path.read_bytes()
    if (
        framework == "lightgbm"
        and b"\nfeature_names=" in content
        and b"\nobjective=" not in content
    ):
        message = "it uses a custom objective, so its scores cannot be interpreted"
    elif framework == "xgboost" and b"gblinear" in content:
        message = "linear boosters (gblinear) are not supported"
    else:
        return
    raise DamagedData(
        message, "Save the model as ONNX, or train it with a built-in objective and trees."
    )


def _smoke_test(runtime: Runtime, spec: ImportSpec, max_rows: int | None) -> None:
    """Tries rows with missing and extreme values. ``max_rows`` is given for ONNX models."""
    answer, sizes = spec.answer, spec.categories
    matrix = with_edge_cases(np.zeros((1, spec.columns), dtype=np.float32), sizes)
    if max_rows is not None:
        # A network may well fail for such a token or size, which then fails only that request.
        is_extreme = ((matrix < 0) | (matrix > _EXTREME_VALUE)).any(axis=1)
        if not runtime.is_apart:
            with suppress(Exception):  # it must not crash the process, though
                runtime.predict(matrix[is_extreme][:max_rows])
        matrix = matrix[~is_extreme][::-1][:max_rows]  # the last rows are those of one value
    scores = _predict(runtime, matrix)
    if scores.shape != answer.shape(len(matrix)):
        raise _width_error(scores.size // len(matrix), answer)
    # Skip extreme rows: they would corrupt every score of a model that mixes rows in a batch.
    incomplete_rows = matrix[
        np.isnan(matrix).any(axis=1) & ~(np.abs(matrix) > _EXTREME_VALUE).any(axis=1)
    ]
    if not np.isfinite(_predict(runtime, incomplete_rows)).all():
        raise DamagedData(
            "it returns NaN or infinity for rows with missing values",
            "Replace missing values with the training medians: --fill median"
            if spec.fill is None or spec.fills_as_needed
            else "Save the original model with joblib and import that file instead.",
        )


def _predict(runtime: Runtime, matrix: Matrix) -> Floats:
    with _prediction_errors():
        return runtime.predict(matrix)


@contextmanager
def _prediction_errors() -> Iterator[None]:
    try:
        yield
    except DamagedData:
        raise
    except Exception as error:  # each library raises different error types
        if str(error) in (MEMORY_PROBLEM, TIME_PROBLEM):
            raise DamagedData(str(error), LIMIT_HINT) from error
        if "unknown category" not in str(error).lower():
            raise DamagedData(f"it cannot predict: {summarize_error(error)}") from error
        raise DamagedData(
            "the model's OneHotEncoder fails on unknown or missing categories",
            "Fit the encoder with handle_unknown='ignore', or import the pipeline via joblib.",
        ) from error


def _width_error(width: int, answer: Answer) -> DamagedData:
    return DamagedData(
        f"it returns {width} numbers for a row, but a {answer.kind} output has "
        f"{len(answer.names) or 1}",
        "Set answer= in the family's model.py to match the model's output.",
    )


def _in_child(path: str, spec_json: str = "") -> bytes:
    """Runs in the child process: inspects the file, or tests it if ``spec_json`` is given."""
    if not spec_json:
        return orjson.dumps(inspect_model_file(Path(path)))
    data = orjson.loads(spec_json)
    return verify_model_file(Path(path), ImportSpec(**{**data, "answer": Answer(**data["answer"])}))

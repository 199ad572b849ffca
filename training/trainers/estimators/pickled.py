"""Imports a pickled estimator. The pickle is only loaded in a resource-limited child process."""

from __future__ import annotations

import signal
import sys
import warnings
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

import orjson

from tondo.features.errors import BadInput, DamagedData, TondoError, Unfinished
from tondo.features.findings import Finding
from tondo.features.system.child_failure import ChildFailure
from tondo.training.caching.values import ValueWriter, read_value
from tondo.training.package.child import MAX_CHILD_BYTES, StepTimedOut, run_in_subprocess
from tondo.training.package.mlflow import ARCHIVE_SUFFIX, MLFLOW_CODE_FOLDER
from tondo.training.package.own_code.archive import with_modules
from tondo.training.package.reasons import summarize_error
from tondo.training.trainers.native_import import ImportOptions
from tondo.training.trainers.packed_files import files_by_name
from tondo.training.trainers.port import FittedModel

if TYPE_CHECKING:
    from tondo.training.dataset import Dataset

_SKOPS_SUFFIX = ".skops"
PICKLE_SUFFIXES = (".joblib", ".pickle", ".pkl", _SKOPS_SUFFIX, ARCHIVE_SUFFIX)
LOAD_SECONDS, CONVERSION_TIMEOUT_S = 60, 900
"""The timeouts for loading a pickle of up to a gigabyte, and for the whole conversion."""
_MEMORY_FACTOR = 20
"""Extra memory allowed for a conversion, as a multiple of the file and dataset size."""
_ROWS_FOLDER, _MODEL_FOLDER = "rows", "model"
_DEFAULT_HINT = "Check that joblib.load returns a model that can predict. Nothing was registered."


def is_pickle(file: Path) -> bool:
    """Whether loading the file can execute arbitrary code."""
    return file.suffix.lower() in PICKLE_SUFFIXES


def import_pickle(
    file: Path, dataset: Dataset, options: ImportOptions | None = None
) -> FittedModel:
    """Imports a pickled estimator in a child process.

    Raises BadInput if the model does not match the dataset or exceeds a time or memory limit.
    """
    size = file.stat().st_size
    load_seconds = LOAD_SECONDS * (1 + size // 10**9)
    memory_limit = MAX_CHILD_BYTES + _MEMORY_FACTOR * (
        size + sum(s.table.nbytes for s in dataset.splits().values())
    )
    with TemporaryDirectory(prefix="tondo-pickle-") as work_dir:
        folder = Path(work_dir)
        _save_value(folder / _ROWS_FOLDER, (dataset, options or ImportOptions()))
        arguments = (
            str(file.absolute()),
            work_dir,
            str(load_seconds),
            f"{memory_limit / 1e9:.1f} GB",
        )
        try:
            report = run_in_subprocess(
                f"{__name__}:convert", *arguments, timeout=CONVERSION_TIMEOUT_S, memory=memory_limit
            )
        except StepTimedOut:
            message = f"{file.name} did not load within the time limit of {load_seconds} s"
            raise BadInput(message, _DEFAULT_HINT) from None
        except Unfinished as error:
            raise Unfinished(f"{file.name} could not be read: {error.what}", error.hint) from None
        except DamagedData as error:
            message = f"{file.name} could not be imported: {error.what}"
            raise BadInput(message, error.hint or _DEFAULT_HINT) from None
        if report:
            failure = ChildFailure.decode(report)
            raise BadInput(failure.what, failure.hint)
        if not (folder / _MODEL_FOLDER).exists():
            raise BadInput(f"{file.name} terminated the process that was loading it", _DEFAULT_HINT)
        fitted_model: FittedModel = _load_value(folder / _MODEL_FOLDER)
        return fitted_model


def convert(path: str, work_dir: str, load_seconds: str, memory_limit: str) -> bytes:
    """Converts a pickle in the child process and writes the model to ``work_dir``.

    Returns empty bytes on success, or an encoded ChildFailure.
    """
    del sys.modules["sklearn"]  # unblock the import, which other child processes do not need
    file, folder = Path(path), Path(work_dir)
    dataset, options = _load_value(folder / _ROWS_FOLDER)
    try:
        _save_value(
            folder / _MODEL_FOLDER,
            import_pickle_in_process(file, dataset, options, int(load_seconds)),
        )
    except TondoError as error:
        return ChildFailure(error.what, error.hint or _DEFAULT_HINT).encode()
    except MemoryError:
        message = f"{file.name} needs more memory than the limit of {memory_limit}"
        return ChildFailure(message, "Import a smaller model. Nothing was registered.").encode()
    return b""


def import_pickle_in_process(
    file: Path, dataset: Dataset, options: ImportOptions, timeout_s: int = 0
) -> FittedModel:
    """Loads and imports a pickle in the current process.

    The process is killed if loading takes longer than ``timeout_s``. Pass 0 for no timeout.
    """
    from tondo.training.trainers.estimators.imported import import_estimator, select_inputs
    from tondo.training.trainers.estimators.saved import import_mlflow_archive

    if file.suffix == ARCHIVE_SUFFIX:
        return import_mlflow_archive(file, dataset, select_inputs)
    if options.logged.has_code:
        sys.path.insert(0, str(file.with_name(MLFLOW_CODE_FOLDER)))
    with warnings.catch_warnings(record=True, action="always") as caught_warnings:
        estimator = _load_estimator(file, timeout_s)
    fitted_model = import_estimator(estimator, dataset, options)
    if options.logged.has_code and fitted_model.framework == "python":
        modules = files_by_name(file.with_name(MLFLOW_CODE_FOLDER))
        fitted_model = replace(
            fitted_model, model=with_modules(fitted_model.model, MLFLOW_CODE_FOLDER, modules)
        )
    versions = {
        getattr(warning.message, "original_sklearn_version", "") for warning in caught_warnings
    } - {""}
    remarks = [
        Finding(
            "library-version",
            f"the model was saved by scikit-learn {version} and may predict differently in this "
            "version",
            subject="scikit-learn",
        )
        for version in sorted(versions)
    ]
    return fitted_model.with_remarks(*remarks)


def _load_estimator(file: Path, timeout_s: int) -> Any:
    """Loads a fitted estimator. On timeout, SIGALRM kills the process even inside native code."""
    previous_alarm = signal.alarm(timeout_s)
    try:
        estimator = _unpickle(file)
    except MemoryError:
        raise
    except (ImportError, AttributeError) as error:
        raise BadInput(
            f"{file.name} cannot be read: {summarize_error(error)}",
            "Install its dependencies, or add its classes to the project (see custom_model).",
        ) from error
    except Exception as error:  # a pickle can raise anything
        raise BadInput(
            f"{file.name} is damaged, or is not a {file.suffix[1:]} file: {summarize_error(error)}",
            "Save the fitted model again with joblib.dump.",
        ) from error
    finally:
        signal.alarm(previous_alarm)
    if not hasattr(estimator, "predict"):
        raise BadInput(
            f"{file.name} contains a {type(estimator).__name__}, which cannot predict",
            "Save the fitted model itself, with its preprocessing in one pipeline.",
        )
    _check_fitted(file, estimator)
    return estimator


def _unpickle(file: Path) -> Any:
    if file.suffix.lower() == _SKOPS_SUFFIX:
        from skops.io import get_untrusted_types, load

        return load(file, trusted=get_untrusted_types(file=file))  # trusted like a pickle
    import joblib

    return joblib.load(file)


def _check_fitted(file: Path, estimator: Any) -> None:
    from sklearn.exceptions import NotFittedError
    from sklearn.utils.validation import check_is_fitted

    final_step = estimator.steps[-1][1] if hasattr(estimator, "steps") else estimator
    library = type(final_step).__module__.partition(".")[0]
    try:
        if library in ("lightgbm", "sklearn", "xgboost") and hasattr(final_step, "fit"):
            check_is_fitted(final_step)
    except NotFittedError:
        message = f"the {type(final_step).__name__} in {file.name} is not fitted"
        raise BadInput(message, "Call fit before saving the model.") from None


def _save_value(folder: Path, value: Any) -> None:
    folder.mkdir()
    data = ValueWriter(folder).data(value)
    (folder / "value.json").write_bytes(orjson.dumps(data))


def _load_value(folder: Path) -> Any:
    data = orjson.loads((folder / "value.json").read_bytes())
    return read_value(data, folder, folder / "packages")

"""Files through which a background process reports its progress, result or error."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import orjson

from tondo.app.errors import AppError, TondoError
from tondo.features.system.boundary import summarize_exception, wrap_error
from tondo.features.system.files import atomic_write

_RESULT_FILE, _PROGRESS_FILE, _ERROR_FILE = "result.json", "progress.json", "error.json"


def write_progress(folder: Path, step: str, completed_count: int, total: int) -> None:
    """Writes a job's current step and its completed and total counts."""
    write_json_atomically(folder / _PROGRESS_FILE, [step, completed_count, total])


def latest_progress(folder: Path) -> tuple[str, int, int] | None:
    """Returns the last reported (step, done, total), or None."""
    try:
        step, completed_count, total = orjson.loads((folder / _PROGRESS_FILE).read_bytes())
    except OSError, ValueError:
        return None
    return step, completed_count, total


def write_result(folder: Path, result: object) -> None:
    """Writes a successful job's result."""
    write_json_atomically(folder / _RESULT_FILE, result)


def read_result(folder: Path) -> Any:
    """Returns a job's result. Raises FileNotFoundError unless the job succeeded."""
    return orjson.loads((folder / _RESULT_FILE).read_bytes())


def write_error(folder: Path, error: BaseException) -> TondoError:
    """Writes a failed job's error, and returns it as a TondoError."""
    failure = (
        wrap_error(error) if isinstance(error, Exception) else AppError(summarize_exception(error))
    )
    # A wrapped error's class does not exist in other processes.
    error_type = type(failure) if failure is error else AppError
    folder.mkdir(parents=True, exist_ok=True)
    write_json_atomically(folder / _ERROR_FILE, [error_type.__name__, failure.what, failure.hint])
    return failure


def read_error(folder: Path) -> TondoError | None:
    """Returns the error that a job recorded, or None."""
    try:
        return deserialize_error(*orjson.loads((folder / _ERROR_FILE).read_bytes()))
    except OSError, ValueError:
        return None


def deserialize_error(type_name: str, message: str, hint: str) -> TondoError:
    """Reconstructs an error that was raised in another process."""
    error_types = {error_class.__name__: error_class for error_class in _subclasses(TondoError)}
    return error_types.get(type_name, AppError)(message, hint)


def write_json_atomically(path: Path, data: object) -> None:
    """Writes a JSON file atomically."""
    with atomic_write(path) as temp_path:
        temp_path.write_bytes(orjson.dumps(data, option=orjson.OPT_NON_STR_KEYS, default=str))


def _subclasses(error_type: type[TondoError]) -> Iterator[type[TondoError]]:
    for subclass in error_type.__subclasses__():
        yield subclass
        yield from _subclasses(subclass)

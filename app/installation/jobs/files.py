"""What a process writes for those who wait for it: its progress, and a result or an error."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import orjson

from tondo.app.errors import AppError, TondoError
from tondo.features.system.boundary import summary_of, wrapped
from tondo.features.system.files import atomic_write

_RESULT, _PROGRESS, _ERROR = "result.json", "progress.json", "error.json"


def write_progress(folder: Path, step: str, done: int, total: int) -> None:
    """Reports the current step, how much of it is done, and the total."""
    write_whole(folder / _PROGRESS, [step, done, total])


def latest_progress(folder: Path) -> tuple[str, int, int] | None:
    """What was last reported."""
    try:
        step, done, total = orjson.loads((folder / _PROGRESS).read_bytes())
    except (OSError, ValueError):
        return None
    return step, done, total


def write_result(folder: Path, result: object) -> None:
    """Writes the result of work that has succeeded."""
    write_whole(folder / _RESULT, result)


def read_result(folder: Path) -> Any:
    """The result of work that has succeeded. Raises FileNotFoundError for other work."""
    return orjson.loads((folder / _RESULT).read_bytes())


def write_error(folder: Path, error: BaseException) -> TondoError:
    """Writes why the work has failed. Returns it in our words."""
    told = wrapped(error) if isinstance(error, Exception) else AppError(summary_of(error))
    # A wrapped error has a class that only this process knows.
    kind = type(told) if told is error else AppError
    folder.mkdir(parents=True, exist_ok=True)
    write_whole(folder / _ERROR, [kind.__name__, told.what, told.hint])
    return told


def read_error(folder: Path) -> TondoError | None:
    """Why the work has failed, if it said so."""
    try:
        return error_of(*orjson.loads((folder / _ERROR).read_bytes()))
    except (OSError, ValueError):
        return None


def error_of(kind: str, what: str, hint: str) -> TondoError:
    """The error that another process has raised."""
    kinds = {each.__name__: each for each in _below(TondoError)}
    return kinds.get(kind, AppError)(what, hint)


def write_whole(path: Path, data: object) -> None:
    """Writes JSON that appears as a whole, or not at all."""
    with atomic_write(path) as temporary:
        temporary.write_bytes(orjson.dumps(data, option=orjson.OPT_NON_STR_KEYS, default=str))


def _below(kind: type[TondoError]) -> Iterator[type[TondoError]]:
    for each in kind.__subclasses__():
        yield each
        yield from _below(each)

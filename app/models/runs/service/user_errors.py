"""Adds the file and line in the user's project to training errors."""

from __future__ import annotations

import os
import re
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tondo.app.errors import Cancelled, TondoError
from tondo.app.models.runs.service.run_folder import is_interrupt
from tondo.features.system.extras import install_hint
from tondo.training.errors import TrainingError

_FRAME_PATTERN = re.compile(r'File "([^"\n]+)", line (\d+)')
_ANSI_COLOR_PATTERN = re.compile(r"\x1b\[[\d;]*m")
_LOCATION_PREFIX_PATTERN = re.compile(r"[^\n:]+\.py:\d+: ", re.IGNORECASE)
_PACKAGED_PATH_PATTERN = re.compile(r".*/tondo-model-[^/]+/code/(.+)")
"""Matches paths in the temporary project copy that custom model code runs from."""
_LIBRARY_DIRS = frozenset({"site-packages", "dist-packages"})
_FIX_CODE_HINT = "Fix the error in the project's code, and train again."


@contextmanager
def locate_user_errors(*projects: Path) -> Iterator[None]:
    """Re-raises errors from the block as ``models/x/model.py:12: ValueError: …``.

    Paths are relative to the project folder, which may be a temporary copy. Errors from outside the
    ``projects`` propagate unchanged, except for model process failures and ``sys.exit``, which must
    not terminate the caller.
    """
    try:
        yield
    except Cancelled:
        raise
    except (Exception, SystemExit) as error:
        if isinstance(error, SystemExit) and is_interrupt(error):
            raise
        for project in projects:
            if (located_error := _with_location(error, project.resolve())) is not None:
                raise located_error from error
        if isinstance(error, SystemExit):
            raise TrainingError(_summarize_error(error), _FIX_CODE_HINT) from error
        if failure := _model_failure(error):
            raise failure from error
        raise


def _model_failure(error: Exception) -> TondoError | None:
    """Converts a model subprocess failure to a TondoError. Returns None for other errors."""
    from tondo.training.package.failures import prediction_failure
    from tondo.training.package.own_code.process import CodeFailed, ProcessEnded

    is_model_error = isinstance(error, CodeFailed | ProcessEnded)
    return prediction_failure("the model", error) if is_model_error else None


def _with_location(error: BaseException, project: Path) -> TondoError | None:
    if not isinstance(error, TondoError):
        location = _find_error_location(error, project)
        hint = install_hint(error) or _FIX_CODE_HINT
        return TrainingError(f"{location}: {_summarize_error(error)}", hint) if location else None
    message = error.what.replace(f"{project}{os.sep}", "")
    if not _LOCATION_PREFIX_PATTERN.match(message) and (
        location := _find_error_location(error, project)
    ):
        message = f"{location}: {message}"
    return None if message == error.what else type(error)(message, error.hint)


def _summarize_error(error: BaseException) -> str:
    """Returns an error's type and message, stripping any embedded remote traceback."""
    text = _ANSI_COLOR_PATTERN.sub("", str(error)).strip()
    frames = list(_FRAME_PATTERN.finditer(text))
    if not frames:
        return f"{type(error).__name__}: {text}" if text else type(error).__name__
    trailing_lines = text[frames[-1].end() :].splitlines()[1:]
    return "\n".join(line for line in trailing_lines if line[:1].strip()) or type(error).__name__


def _find_error_location(error: BaseException | None, project: Path) -> str:
    """Returns ``file:line`` of the innermost stack frame in the project, or "" if none."""
    location = ""
    while error is not None:
        frames = [(f.filename, str(f.lineno)) for f in traceback.extract_tb(error.__traceback__)]
        frames += _FRAME_PATTERN.findall(str(error))  # Ray's workers send their tracebacks as text
        locations = [
            f"{name}:{line}"
            for file, line in frames
            if (name := _project_relative_path(file, project))
        ]
        location = locations[-1] if locations else location
        if locations and not isinstance(error, TondoError):
            break  # ignore earlier exceptions that the user's code handled
        error = error.__cause__ or error.__context__
    return location


def _project_relative_path(file: str, project: Path) -> str:
    """Returns a project-relative path, or "" for external files and installed packages."""
    if match := _PACKAGED_PATH_PATTERN.fullmatch(file):
        # Imported models have code there too, which is not the project's.
        return match[1] if (project / match[1]).is_file() else ""
    if not Path(file).is_relative_to(project):
        return ""
    path = Path(file).relative_to(project)
    return "" if _LIBRARY_DIRS & set(path.parts) else path.as_posix()

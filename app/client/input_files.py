"""Turns the tables and paths that a method was given into an operation's input files."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from tondo.app.client.python_wording import reword_error, rewrite_errors_for_python
from tondo.app.errors import BadInput, TondoError
from tondo.app.operations.route import Route


def as_paths(rows: Any) -> list[Path]:
    """Returns ``rows`` as a list of paths, or an empty list if it is in-memory data."""
    paths = rows if isinstance(rows, Sequence) and not isinstance(rows, str) else [rows]
    if not all(isinstance(path, str | os.PathLike) for path in paths):
        return []
    return [Path(path) for path in paths]


@contextmanager
def as_files(rows: Any, home: Path) -> Iterator[list[Path]]:
    """Yields file paths for ``rows``, writing in-memory data to a temporary file first."""
    with ExitStack() as stack:
        paths = as_paths(rows)
        stack.enter_context(rewrite_errors_for_python(is_in_memory=not paths))
        if not paths:
            from tondo.features.frames.files import write_frame
            from tondo.features.frames.frame import read_frame

            frame = read_frame(rows)
            paths = [write_frame(frame, stack.enter_context(scratch_directory(home)))]
            if frame.has_unnamed_times:
                stack.enter_context(_suggesting_the_index())
        yield paths


@contextmanager
def _suggesting_the_index() -> Iterator[None]:
    try:
        yield
    except TondoError as error:
        if match := re.search(r"(?:no|missing)(?: time)? columns? ('[^']+')", error.what):
            hint = f"If it is the frame's index, name that: frame.rename_axis({match[1]})."
            reword_error(error, error.what, f"{error.hint} {hint}".strip())
        raise


@contextmanager
def prepare_input_files(
    route: Route, files: Mapping[str, Any], home: Path
) -> Iterator[dict[str, str | list[str]]]:
    """Yields an operation's input file paths, keyed by request field.

    Raises BadInput if a single-file field receives several files.
    """
    paths_by_field: dict[str, str | list[str]] = {}
    with ExitStack() as stack:
        for name, rows in files.items():
            if rows is None:
                continue
            paths = [str(path) for path in stack.enter_context(as_files(rows, home))]
            if name in route.file_lists:
                paths_by_field[name] = paths
            elif len(paths) == 1:
                paths_by_field[name] = paths[0]
            else:
                hint = "Pass the folder that contains the files."
                raise BadInput(f"expected a single data file, got {len(paths)}", hint)
        yield paths_by_field


@contextmanager
def scratch_directory(home: Path) -> Iterator[Path]:
    """Yields a temporary directory inside the Tondo home, protected by the home's permissions."""
    home.mkdir(mode=0o700, parents=True, exist_ok=True)
    with TemporaryDirectory(prefix="scratch-", dir=home) as folder:
        yield Path(folder)

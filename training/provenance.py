"""The code and the library versions that a model was trained with."""

from __future__ import annotations

import platform
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache
from importlib import metadata
from pathlib import Path

from tondo.training.package.digest import combined_digest, list_files

_TRACKED_LIBRARIES = (
    *("xgboost", "lightgbm", "torch", "onnxruntime", "onnxmltools"),
    *("scikit-learn", "skl2onnx", "scipy", "numpy", "pyarrow", "ray"),
)


@dataclass(frozen=True, slots=True)
class CodeState:
    """A model directory's content digest, Git commit and dirty flag.

    If Git does not track the directory, ``commit`` is empty and the code counts as dirty.
    ``definition`` has the model's ``definition_digests``, if they are known.
    """

    digest: str
    commit: str = ""
    dirty: bool = True
    definition: Mapping[str, str] = field(default_factory=dict)


def code_state(directory: Path) -> CodeState:
    """Returns a model directory's current digest and Git status."""
    sources = (path for path in list_files(directory) if "__pycache__" not in path.parts)
    digest = combined_digest(directory, sources)
    commit = _run_git(directory, "rev-parse", "HEAD")
    if not commit or not _run_git(
        directory, "ls-files"
    ):  # it may be ignored by a repository around it
        return CodeState(digest)
    changes = _run_git(directory, "status", "--porcelain", "--", ".")
    return CodeState(digest, commit, dirty=changes is None or bool(changes))


def library_versions(*others: str) -> dict[str, str]:
    """Returns the versions of Python and the installed libraries that can affect a model."""
    versions = {"python": platform.python_version(), "machine": platform.machine()}
    for library in (*_TRACKED_LIBRARIES, *others):
        with suppress(metadata.PackageNotFoundError):
            versions[library] = _version(library)
    return versions


@cache
def _version(library: str) -> str:
    """A process keeps the library that it has imported, even if another version is installed."""
    return metadata.version(library)


def _run_git(directory: Path, *arguments: str) -> str | None:
    """Runs a Git command and returns its output, or None if it fails."""
    command = ["git", "-C", str(directory), *arguments]
    try:
        result = subprocess.run(command, capture_output=True, text=True, timeout=20, check=True)
    except (OSError, subprocess.SubprocessError):
        return None
    return result.stdout.strip()

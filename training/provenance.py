"""The code and the library versions that a model was trained with."""

from __future__ import annotations

import platform
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache
from importlib import metadata
from pathlib import Path, PurePosixPath
from typing import Any

import orjson

from tondo.training.package.digest import combined_digest, list_files
from tondo.training.results import ModelInputs

_TRACKED_LIBRARIES = (
    *("xgboost", "lightgbm", "torch", "onnxruntime", "onnxmltools"),
    *("scikit-learn", "skl2onnx", "scipy", "numpy", "pyarrow", "ray"),
)
_CHECKOUT_FILE = ".tondo-checkout.json"


@dataclass(frozen=True, slots=True)
class Checkout:
    """The Git state of a project. ``commit`` is empty if Git does not track it.

    Attributes:
        changed: The files and folders that differ from the commit or are not in it.
        bundle: The digest of the stored code that the project was unpacked from, if any.
    """

    commit: str = ""
    changed: Sequence[str] = ()
    bundle: str = ""

    def is_dirty(self, files: Iterable[str]) -> bool:
        """Whether any of the files, relative to the project, is not as in the commit."""
        changed = {*map(PurePosixPath, self.changed)}
        paths = map(PurePosixPath, files)
        return not self.commit or any(changed.intersection([p, *p.parents]) for p in paths)


@dataclass(frozen=True, slots=True)
class CodeState:
    """A model directory's content digest, Git commit and dirty flag.

    If Git does not track the directory, ``commit`` is empty and the code counts as dirty.

    Attributes:
        definition: The model's ``definition_digests``, if they are known.
        described: The definition as a ModelFamily stores it, before any ``--set``.
        bundle: The digest of the stored code, if the model was loaded from that.
    """

    digest: str
    commit: str = ""
    dirty: bool = True
    definition: Mapping[str, str] = field(default_factory=dict)
    described: Mapping[str, Any] = field(default_factory=dict)
    bundle: str = ""

    def version_inputs(self) -> ModelInputs:
        """Returns what a version records about its definition, apart from its lineage."""
        return {
            **(ModelInputs(described={**self.described}) if self.described else ModelInputs()),
            **(ModelInputs(bundle=self.bundle) if self.bundle else ModelInputs()),
        }


def folder_digest(directory: Path) -> str:
    """Returns a digest of the files in a model's directory."""
    sources = (path for path in list_files(directory) if "__pycache__" not in path.parts)
    return combined_digest(directory, sources)


def code_state(
    directory: Path, project: Path | None = None, files: Iterable[str] = ()
) -> CodeState:
    """Returns a model directory's current digest and Git status.

    The code is dirty if one of the model's ``files`` in ``project`` is, by default any file.
    """
    checkout = read_checkout(project or directory)
    is_dirty = checkout.is_dirty(files or checkout.changed)
    return CodeState(folder_digest(directory), checkout.commit, is_dirty, bundle=checkout.bundle)


def read_checkout(project: Path) -> Checkout:
    """Returns a project's Git state, or the one that was saved when the project was copied."""
    if checkout := saved_checkout(project):
        return checkout
    prefix, _, commit = (_run_git(project, "rev-parse", "--show-prefix", "HEAD") or "").rpartition(
        "\n"
    )
    if not commit or not _run_git(project, "ls-files"):  # a repository around it may ignore it
        return Checkout()
    options = ("--porcelain", "-z", "--no-renames", "--ignored", "--untracked-files=normal")
    status = _run_git(project, "status", *options, "--", ".")
    entries = (each[3:].removeprefix(prefix) for each in (status or "").split("\0") if each)
    return Checkout(
        commit, ["."] if status is None else [e for e in entries if "__pycache__" not in e]
    )


def saved_checkout(project: Path) -> Checkout | None:
    """Returns what ``save_checkout`` recorded in a project, if anything."""
    with suppress(OSError, TypeError, ValueError, KeyError):
        data = orjson.loads((project / _CHECKOUT_FILE).read_bytes())
        return Checkout(str(data["commit"]), [*map(str, data["changed"])], str(data["bundle"]))
    return None


def save_checkout(project: Path, checkout: Checkout) -> Path:
    """Records the Git state in a copy of a project, and returns the file."""
    path = project / _CHECKOUT_FILE
    path.unlink(missing_ok=True)
    path.write_bytes(orjson.dumps(checkout))
    return path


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
    command = ["git", "--no-optional-locks", "-C", str(directory), *arguments]
    try:
        result = subprocess.run(command, capture_output=True, timeout=20, check=True)
    except OSError, subprocess.SubprocessError:
        return None
    return result.stdout.decode(errors="replace").rstrip("\n")

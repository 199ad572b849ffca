"""The code and the library versions that a model was trained with."""

from __future__ import annotations

import platform
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache
from importlib import metadata
from pathlib import Path
from typing import Any

from tondo.training.checkout import read_checkout
from tondo.training.package.digest import combined_digest, list_files
from tondo.training.results import ModelInputs

_TRACKED_LIBRARIES = (
    *("xgboost", "lightgbm", "torch", "onnxruntime", "onnxmltools"),
    *("scikit-learn", "skl2onnx", "scipy", "numpy", "pyarrow", "ray"),
)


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

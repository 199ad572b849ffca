"""Locates the files that a custom model class loads, and detects changes to them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from tondo.features.errors import BadInput
from tondo.training.package.digest import combined_digest


@dataclass(frozen=True, slots=True)
class PackedFiles:
    """The path to a custom model's files, and their digest when they were packaged."""

    path: str
    digest: str

    def have_changed(self, project: Path) -> bool:
        """Returns whether the files have changed since they were packed."""
        path = Path(self.path)
        if path.is_absolute() and not path.exists():
            return False  # a temporary folder, which the step itself had filled
        try:
            return _compute_digest(resolve_project_path(path, project)) != self.digest
        except BadInput:  # running the step again reports it
            return True


def pack_files(path: Path, project: Path) -> tuple[Mapping[str, Path], PackedFiles]:
    """Returns the files at a path by name, and a record of their digest. Raises BadInput."""
    location = resolve_project_path(path, project)
    if path.is_relative_to(project):  # the next run may have another copy of the project
        path = path.relative_to(project)
    return files_by_name(location), PackedFiles(str(path), _compute_digest(location))


def resolve_project_path(path: Path, project: Path) -> Path:
    """Resolves a path relative to the project, falling back to the working directory.

    Raises BadInput if the path is not found, or exists in both with different content.
    """
    candidates = list(dict.fromkeys((folder / path).resolve() for folder in (project, Path.cwd())))
    matches = [location for location in candidates if location.exists()]
    if not matches:
        raise BadInput(
            f"the model's files were not found at {' or '.join(map(str, candidates))}",
            "Use a path in the project. Files that Git ignores are not uploaded to the platform.",
        )
    if len(matches) > 1 and _compute_digest(matches[0]) != _compute_digest(matches[1]):
        raise BadInput(
            f"the path to the model's files is ambiguous: {matches[0]} and {matches[1]} differ",
            f"Train from {project}, or use an absolute path.",
        )
    return matches[0]


def files_by_name(location: Path) -> dict[str, Path]:
    """Maps relative names to paths, for a single file or for all files in a folder."""
    if location.is_file():
        return {location.name: location}
    files = (file for file in location.rglob("*") if file.is_file())
    return {file.relative_to(location).as_posix(): file for file in files}


def _compute_digest(location: Path) -> str:
    root = location if location.is_dir() else location.parent
    return combined_digest(root, sorted(files_by_name(location).values()))

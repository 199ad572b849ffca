"""Finds the files that a model's own class loads, and notices when they change."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from tondo.features.errors import BadInput
from tondo.training.package.digest import files_digest


@dataclass(frozen=True, slots=True)
class PackedFiles:
    """The path that a ``train`` step gave for a model's files, and their digest at that time."""

    path: str
    digest: str

    def have_changed(self, project: Path) -> bool:
        """Whether the path has other files now."""
        path = Path(self.path)
        if path.is_absolute() and not path.exists():
            return False  # a temporary folder, which the step itself had filled
        try:
            return _digest(locate(path, project)) != self.digest
        except BadInput:  # running the step again reports it
            return True


def pack(path: Path, project: Path) -> tuple[Mapping[str, Path], PackedFiles]:
    """The files at a path by their names, and a record of them. Raises BadInput."""
    place = locate(path, project)
    return files_in(place), PackedFiles(str(path), _digest(place))


def locate(path: Path, project: Path) -> Path:
    """Resolves a path against the project, or else the working directory.

    Raises BadInput if it is in neither, or has different files in each.
    """
    candidates = list(dict.fromkeys((folder / path).resolve() for folder in (project, Path.cwd())))
    places = [place for place in candidates if place.exists()]
    if not places:
        raise BadInput(
            f"the model's files are not at {' or '.join(map(str, candidates))}",
            "Give their path in the project. Files that Git ignores are not sent to a platform.",
        )
    if len(places) > 1 and _digest(places[0]) != _digest(places[1]):
        raise BadInput(
            f"the model's files could be {places[0]} or {places[1]}, which differ",
            f"Train from {project}, or give an absolute path.",
        )
    return places[0]


def files_in(place: Path) -> dict[str, Path]:
    """All files of a folder by their names in it, or a single file by its name."""
    if place.is_file():
        return {place.name: place}
    files = (file for file in place.rglob("*") if file.is_file())
    return {file.relative_to(place).as_posix(): file for file in files}


def _digest(place: Path) -> str:
    root = place if place.is_dir() else place.parent
    return files_digest(root, sorted(files_in(place).values()))

"""Content-addressed artifacts: written atomically, verified on every read."""

from __future__ import annotations

import os
import re
import shutil
import tempfile
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Protocol

from tondo.features.errors import BadInput, DamagedData, NotFound, Unavailable
from tondo.features.values.naming import did_you_mean
from tondo.training.package.digest import files_of, tree_digest

_DIGEST = re.compile(r"[0-9a-f]{64}")
_GONE = ".gone-"
"""What the name of an artifact begins with while it is deleted."""


class ArtifactStore(Protocol):
    """Stores files and folders under the digest of their content."""

    def put(self, source: Path) -> str:
        """Stores a file or folder durably and returns its digest. Repeating it has no effect."""
        ...

    def path(self, digest: str) -> Path:
        """The path of an artifact, after verifying it. Raises NotFound or DamagedData.

        ``DIGEST/NAME`` is a folder in an artifact, such as a part of a package.
        """
        ...

    def __contains__(self, digest: str) -> bool:
        """Whether the artifact exists; does not verify it."""
        ...

    def digests(self) -> list[str]:
        """The digests of all artifacts, in any order."""
        ...

    def size(self, digest: str) -> int:
        """The bytes of an artifact's files; 0 if it does not exist."""
        ...

    def remove(self, digest: str, before: int) -> bool:
        """Deletes an artifact unless it was stored, or stored again, since ``before`` (UTC µs).

        It disappears as a whole. Returns whether it is gone.
        """
        ...

    def keep_only(self, digests: Collection[str]) -> None:
        """Removes all other artifacts and the remains of crashes.

        No other process may write to the store meanwhile.
        """
        ...


class LocalArtifacts(ArtifactStore):
    """Artifacts in a folder: ``sha256/<2 digits>/<64 digits>``."""

    def __init__(self, root: Path) -> None:
        self._root = root / "sha256"

    def put(self, source: Path) -> str:
        if not source.exists():
            raise NotFound(f"cannot store {source}: it does not exist")
        digest = tree_digest(source)
        with self._writing(source.name):
            try:
                os.utime(self.place(digest))  # it is stored again
            except FileNotFoundError:
                self._store(digest, partial(copy_tree, source))
        return digest

    def add(self, digest: str, write: Callable[[Path], object]) -> None:
        """Stores what ``write`` writes to a path. Raises DamagedData if it has another digest."""
        with self._writing(f"artifact {digest[:12]}…"):
            self._store(digest, write)

    def path(self, digest: str) -> Path:
        digest, _, part = digest.partition("/")
        place = self.place(digest)
        if not place.exists():
            raise NotFound(f"artifact {digest[:12]}… is not in {self._root}")
        if tree_digest(place) != digest:
            raise DamagedData(
                f"artifact {digest[:12]}… at {place} is damaged: its digest has changed",
                "Restore it from a backup, or train the model again. It was not loaded.",
            )
        return part_of(place, part) if part else place

    def __contains__(self, digest: str) -> bool:
        return self.place(digest).exists()

    def size(self, digest: str) -> int:
        place = self.place(digest)
        files = files_of(place) if place.is_dir() else [place] if place.exists() else []
        return sum(file.stat().st_size for file in files)

    def remove(self, digest: str, before: int) -> bool:
        place, gone = self.place(digest), self._root / f"{_GONE}{digest}"
        self._finish(before)  # what a killed process has left
        if place.exists() and _time_of(place) < before:
            place.rename(gone)
            self._finish(before)
        return not place.exists()

    def _finish(self, before: int) -> None:
        """Deletes what was put aside, or puts it back if it was stored again just before."""
        for gone in self._root.glob(f"{_GONE}*"):
            if _time_of(gone) >= before:
                _move(gone, self.place(gone.name.removeprefix(_GONE)))
            delete(gone)

    def keep_only(self, digests: Collection[str]) -> None:
        for place in (*self.places(), *self._root.glob(".part-*")):
            if place.name not in digests:
                delete(place)

    def digests(self) -> list[str]:
        return [place.name for place in self.places()]

    def places(self) -> list[Path]:
        """Where all artifacts are."""
        return [*self._root.glob("??/*")]

    def place(self, digest: str) -> Path:
        """Where an artifact is, or would be. Raises BadInput for what is no digest."""
        if not _DIGEST.fullmatch(digest):
            raise BadInput(
                f"{digest!r} is not an artifact digest", "Give the 64 hex digits of a SHA-256."
            )
        return self._root / digest[:2] / digest

    @contextmanager
    def _writing(self, what: str) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise Unavailable(
                f"{what} could not be stored in {self._root}: {error}",
                "Check that the disk is writable and not full. No partial copy was left.",
            ) from error

    def _store(self, digest: str, write: Callable[[Path], object]) -> None:
        place = self.place(digest)
        place.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=".part-", dir=self._root) as folder:
            copy = Path(folder) / digest
            write(copy)
            if tree_digest(copy) != digest:
                raise DamagedData(
                    f"what was to be stored as artifact {digest[:12]}… is something else",
                    "It changed meanwhile, or is damaged where it came from. Store it again.",
                )
            _sync(copy)
            os.utime(copy)
            _move(copy, place)
        _sync_folder(place.parent)


def _time_of(place: Path) -> int:
    """When an artifact was last stored, in UTC µs."""
    return place.stat().st_mtime_ns // 1_000


def delete(place: Path) -> None:
    """Removes a file or a folder, if it exists."""
    if place.is_dir():
        shutil.rmtree(place)
    else:
        place.unlink(missing_ok=True)


def part_of(place: Path, name: str) -> Path:
    """The folder of that name in an artifact. Raises NotFound."""
    folders = {path.name: path for path in place.iterdir() if path.is_dir()}
    if name not in folders:
        raise NotFound(f"this model has no part {name!r}", did_you_mean(name, folders, "parts"))
    return folders[name]


def copy_tree(source: Path, copy: Path) -> None:
    """Copies a file or a folder to a new path."""
    if source.is_file():
        shutil.copyfile(source, copy)
    else:
        shutil.copytree(source, copy, copy_function=shutil.copyfile)


def _move(copy: Path, place: Path) -> None:
    try:
        copy.rename(place)
    except OSError:
        # Another process stored the same content first.
        if not place.exists():
            raise


def _sync(path: Path) -> None:
    for file in [path] if path.is_file() else files_of(path):
        with file.open("rb") as opened:
            os.fsync(opened.fileno())
    if path.is_dir():
        for folder in (path, *(p for p in path.rglob("*") if p.is_dir())):
            _sync_folder(folder)


def _sync_folder(folder: Path) -> None:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)

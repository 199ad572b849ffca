"""A content-addressed artifact store with atomic writes and verified reads."""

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
from tondo.features.system.files import sync_folder
from tondo.features.values.naming import did_you_mean
from tondo.training.package.digest import list_files, tree_digest

_DIGEST_PATTERN = re.compile(r"[0-9a-f]{64}")
_TRASH_PREFIX = ".gone-"
"""The file name prefix of an artifact that is being deleted."""


class ArtifactStore(Protocol):
    """Stores files and folders under the digest of their content."""

    def put(self, source: Path) -> str:
        """Stores a file or folder durably and returns its digest. This operation is idempotent."""
        ...

    def path(self, digest: str) -> Path:
        """Verifies an artifact and returns its path. Raises NotFound or DamagedData.

        ``DIGEST/NAME`` is a folder in an artifact, such as a part of a package.
        """
        ...

    def __contains__(self, digest: str) -> bool:
        """Returns whether the artifact exists, without verifying its content."""
        ...

    def digests(self) -> list[str]:
        """Returns all artifact digests, in no particular order."""
        ...

    def size(self, digest: str) -> int:
        """Returns an artifact's size in bytes, or 0 if it does not exist."""
        ...

    def remove(self, digest: str, before: int) -> bool:
        """Deletes an artifact if it was last stored earlier than ``before`` (UTC µs).

        The deletion is atomic. Returns whether the artifact is gone.
        """
        ...

    def keep_only(self, digests: Collection[str]) -> None:
        """Removes all artifacts except ``digests``, and any partial files left by crashes.

        No other process may write to the store meanwhile.
        """
        ...


class LocalArtifacts(ArtifactStore):
    """An artifact store on local disk, laid out as ``sha256/<2 digits>/<64 digits>``."""

    def __init__(self, root: Path) -> None:
        self._root = root / "sha256"

    def put(self, source: Path) -> str:
        if not source.exists():
            raise NotFound(f"cannot store {source}: the path does not exist")
        digest = tree_digest(source)
        with self._wrap_write_errors(source.name):
            try:
                os.utime(self.place(digest))  # a new timestamp protects it from cleanup
            except FileNotFoundError:
                self._store(digest, partial(copy_tree, source))
        return digest

    def add(self, digest: str, write: Callable[[Path], object]) -> None:
        """Stores the content that ``write`` creates. Raises DamagedData on a digest mismatch."""
        with self._wrap_write_errors(f"artifact {digest[:12]}…"):
            self._store(digest, write)

    def path(self, digest: str) -> Path:
        digest, _, part = digest.partition("/")
        path = self.place(digest)
        if not path.exists():
            raise NotFound(f"artifact {digest[:12]}… not found in {self._root}")
        if tree_digest(path) != digest:
            raise DamagedData(
                f"artifact {digest[:12]}… at {path} is damaged: its digest has changed",
                "Restore it from a backup, or train the model again. It was not loaded.",
            )
        return part_path(path, part) if part else path

    def __contains__(self, digest: str) -> bool:
        return self.place(digest).exists()

    def size(self, digest: str) -> int:
        path = self.place(digest)
        files = list_files(path) if path.is_dir() else [path] if path.exists() else []
        return sum(file.stat().st_size for file in files)

    def remove(self, digest: str, before: int) -> bool:
        path, trash_path = self.place(digest), self._root / f"{_TRASH_PREFIX}{digest}"
        self._empty_trash(before)  # clean up after a killed process
        if path.exists() and _stored_at(path) < before:
            path.rename(trash_path)
            self._empty_trash(before)
        return not path.exists()

    def _empty_trash(self, cutoff: int) -> None:
        """Completes pending deletions, but restores any artifact that was recently re-added."""
        for trash_path in self._root.glob(f"{_TRASH_PREFIX}*"):
            if _stored_at(trash_path) >= cutoff:
                _move_into_store(
                    trash_path, self.place(trash_path.name.removeprefix(_TRASH_PREFIX))
                )
            delete_path(trash_path)

    def keep_only(self, digests: Collection[str]) -> None:
        for path in (*self.places(), *self._root.glob(".part-*")):
            if path.name not in digests:
                delete_path(path)

    def digests(self) -> list[str]:
        return [path.name for path in self.places()]

    def places(self) -> list[Path]:
        """Returns the paths of all artifacts."""
        return [*self._root.glob("??/*")]

    def place(self, digest: str) -> Path:
        """Returns the storage path for a digest. Raises BadInput if the digest is invalid."""
        if not _DIGEST_PATTERN.fullmatch(digest):
            raise BadInput(
                f"{digest!r} is not an artifact digest", "Pass a SHA-256 digest (64 hex digits)."
            )
        return self._root / digest[:2] / digest

    @contextmanager
    def _wrap_write_errors(self, description: str) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise Unavailable(
                f"{description} could not be stored in {self._root}: {error}",
                "Check that the disk is writable and not full. No partial copy was left.",
            ) from error

    def _store(self, digest: str, write: Callable[[Path], object]) -> None:
        path = self.place(digest)
        path.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=".part-", dir=self._root) as folder:
            staging_path = Path(folder) / digest
            write(staging_path)
            if tree_digest(staging_path) != digest:
                raise DamagedData(
                    f"the content of artifact {digest[:12]}… does not match its digest",
                    "The source is damaged or changed during the copy. Store it again.",
                )
            _sync_tree(staging_path)
            os.utime(staging_path)
            _move_into_store(staging_path, path)
        sync_folder(path.parent)


def _stored_at(path: Path) -> int:
    """Returns the time when an artifact was last stored, in UTC µs."""
    return path.stat().st_mtime_ns // 1_000


def delete_path(place: Path) -> None:
    """Removes a file or a folder, if it exists."""
    if place.is_dir():
        shutil.rmtree(place)
    else:
        place.unlink(missing_ok=True)


def part_path(artifact_path: Path, name: str) -> Path:
    """Returns the named subfolder of an artifact. Raises NotFound."""
    folders = {path.name: path for path in artifact_path.iterdir() if path.is_dir()}
    if name not in folders:
        raise NotFound(f"model part {name!r} not found", did_you_mean(name, folders, "parts"))
    return folders[name]


def copy_tree(source: Path, destination: Path) -> None:
    """Copies a file or a folder to a new path."""
    if source.is_file():
        shutil.copyfile(source, destination)
    else:
        shutil.copytree(source, destination, copy_function=shutil.copyfile)


def _move_into_store(staging_path: Path, artifact_path: Path) -> None:
    try:
        staging_path.rename(artifact_path)
    except OSError:
        # Another process stored the same content first.
        if not artifact_path.exists():
            raise


def _sync_tree(path: Path) -> None:
    for file in [path] if path.is_file() else list_files(path):
        with file.open("rb") as stream:
            os.fsync(stream.fileno())
    if path.is_dir():
        for folder in (path, *(p for p in path.rglob("*") if p.is_dir())):
            sync_folder(folder)

"""Passes files to other nodes through temporary objects in the storage."""

from __future__ import annotations

import uuid
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from tondo.features.errors import Unavailable
from tondo.features.system.lake_files import prefetch_map
from tondo.features.system.scratch_folder import scratch_folder
from tondo.features.system.storage import open_storage

_MAX_CONCURRENT_COPIES = 8


@dataclass(frozen=True, slots=True)
class SharedFiles:
    """Files below the sender's ``folder``. They are at ``url``, unless that disk is shared."""

    folder: Path
    names: tuple[str, ...]
    url: str

    @contextmanager
    def local_folder(self) -> Iterator[Path]:
        """Yields a folder on this node that has the files."""
        if not self.url:
            yield self.folder
            return
        with TemporaryDirectory(dir=scratch_folder()) as parent:
            folder = Path(parent, self.folder.name).resolve()
            self.copy_to(folder)
            yield folder

    @contextmanager
    def local_file(self) -> Iterator[Path]:
        """Yields the path of the only file on this node."""
        (name,) = self.names
        with self.local_folder() as folder:
            yield folder / name

    def copy_to(self, folder: Path) -> None:
        """Downloads the files. Raises Unavailable if one has been removed."""

        def download(name: str) -> bool:
            (folder / name).unlink(missing_ok=True)
            open_storage(self.url).download(name, folder / name)
            return (folder / name).exists()

        folder.mkdir(parents=True, exist_ok=True)
        if not all([*prefetch_map(download, self.names, _MAX_CONCURRENT_COPIES)]):
            raise Unavailable(
                "temporary files were removed from the storage, probably by an erasure",
                "Run the command again.",
            )


@dataclass(frozen=True, slots=True)
class FileShare:
    """A temporary folder that all nodes can write to. Without a ``url``, nothing is copied."""

    url: str = ""

    def add_file(self, path: Path) -> SharedFiles:
        """Makes a file available to other nodes."""
        return self.add_folder(path.parent, [path])

    def add_folder(self, folder: Path, files: Iterable[Path] | None = None) -> SharedFiles:
        """Makes some or all of the files below a folder available to other nodes."""
        files = filter(Path.is_file, folder.rglob("*")) if files is None else files
        names = tuple(file.relative_to(folder).as_posix() for file in files)
        url = self.url and f"{self.url}/{uuid.uuid4().hex}"

        def upload(name: str) -> None:
            open_storage(url).upload(folder / name, name)

        if url:
            list(prefetch_map(upload, names, _MAX_CONCURRENT_COPIES))
        return SharedFiles(folder.absolute(), names, url)


@contextmanager
def open_share(exchange: str) -> Iterator[FileShare]:
    """Yields a share below the URL ``exchange``, which is "" if all nodes share a disk."""
    share = FileShare(exchange and f"{exchange}/{uuid.uuid4().hex}")
    try:
        yield share
    finally:
        if exchange:
            with suppress(Unavailable):  # maintenance and erasures remove what is left
                open_storage(share.url).clear()

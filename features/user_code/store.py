"""Stores an installation's code bundles in a folder or in object storage.

``files/CHECKSUM`` is a data file. A listing is written after its files: to ``bundles/DIGEST`` for
good, or to ``staged/DIGEST`` if only a plan or a join of drafts needs it. Being stored says nothing
about who may run a bundle.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO

import orjson

from tondo.features.errors import DamagedData
from tondo.features.system.files import atomic_write, storage, sync_folder, unique_temp_path
from tondo.features.system.storage import Storage, local_storage, open_new_file, open_storage
from tondo.features.user_code.bundles import DIGEST_PATTERN
from tondo.features.user_code.listings import BundleListing, FileOpener, parse_listing

_PERMANENT, _STAGED, _FILES = "bundles", "staged", "files"


@dataclass(frozen=True, slots=True)
class CodeStore:
    """The bundles at a path or URL. Writers must take turns; readers need no lock.

    Every method raises Unavailable if the storage fails.
    """

    location: str

    def listing(self, digest: str) -> BundleListing | None:
        """Returns a bundle's verified listing, or None if it is absent. Raises DamagedData."""
        return self._read_listing(_PERMANENT, digest) or self._read_listing(_STAGED, digest)

    def has(self, digest: str, *, or_staged: bool = False) -> bool:
        """Checks that a bundle has a valid listing, and data files of the right sizes."""
        with suppress(DamagedData):
            listing = self.listing(digest) if or_staged else self._read_listing(_PERMANENT, digest)
            return listing is not None and not self.missing_files(listing)
        return False

    def digests(self) -> list[str]:
        """Returns the digests of the permanent bundles, sorted."""
        return sorted(filter(DIGEST_PATTERN.fullmatch, self._storage.at(_PERMANENT).object_sizes()))

    def missing_files(self, listing: BundleListing) -> list[str]:
        """Returns the checksums of a bundle's data files that are absent or incomplete."""
        sizes = self._storage.at(_FILES).object_sizes() if listing.sizes else {}
        return [checksum for checksum, size in listing.sizes.items() if sizes.get(checksum) != size]

    def file_location(self, checksum: str) -> str:
        """Returns the path or URL of a data file."""
        return f"{self.location}/{_FILES}/{checksum}"

    @contextmanager
    def open_file(self, checksum: str) -> Iterator[IO[bytes]]:
        """Opens a data file. ``BundleListing.copy_file`` verifies it."""
        path = f"{self._storage.root}/{_FILES}/{checksum}"
        with storage(Path(path), "code file"), self._storage.files.open_input_stream(path) as file:
            yield file

    def put(self, listing: BundleListing, open_file: FileOpener, *, staged: bool = False) -> None:
        """Stores what is missing of a bundle. Raises DamagedData if a file is not as listed."""
        for checksum in self.missing_files(listing):
            with self._create(f"{_FILES}/{checksum}") as write:
                listing.copy_file(checksum, open_file, write)
        try:
            if self._read_listing(_PERMANENT, listing.digest):
                return
        except DamagedData:
            staged = False  # replaces the damaged listing
        with self._create(f"{_STAGED if staged else _PERMANENT}/{listing.digest}") as write:
            write(orjson.dumps(listing.data()))

    def remove_staged(self, before: float) -> None:
        """Removes bundles last staged before a Unix time, and old files that no bundle lists."""
        for file in self._storage.at(_STAGED).found():
            if file.mtime.timestamp() < before:
                self._storage.remove(f"{_STAGED}/{file.base_name}")
        listed_files = set[str]()
        for area in (_PERMANENT, _STAGED):
            for digest in self._storage.at(area).object_sizes():
                try:
                    listing = self._read_listing(area, digest)
                except DamagedData:
                    return  # any file may belong to it
                listed_files.update(listing.sizes if listing else ())
        for file in self._storage.at(_FILES).found():
            if file.base_name not in listed_files and file.mtime.timestamp() < before:
                self._storage.remove(f"{_FILES}/{file.base_name}")

    @property
    def _is_remote(self) -> bool:
        return "://" in self.location and not self.location.startswith("file://")

    @property
    def _storage(self) -> Storage:
        is_url = "://" in self.location
        return open_storage(self.location) if is_url else local_storage(Path(self.location))

    def _read_listing(self, area: str, digest: str) -> BundleListing | None:
        if not DIGEST_PATTERN.fullmatch(digest):
            return None
        content = self._storage.read(f"{area}/{digest}")
        return None if content is None else parse_listing(digest, content)

    @contextmanager
    def _create(self, name: str) -> Iterator[Callable[[bytes], object]]:
        """Yields a write function. The file gets its name only if the block succeeds."""
        filesystem, path = self._storage.files, Path(self._storage.root, name)
        with storage(path.parent, "code store"):
            if self._is_remote:
                temporary_name = f"{path}.{secrets.token_hex(8)}.part"
                with open_new_file(filesystem, temporary_name) as stream:
                    yield stream.write
                filesystem.copy_file(temporary_name, str(path))
                filesystem.delete_file(temporary_name)
                return
            path.parent.mkdir(parents=True, exist_ok=True)
            with (
                atomic_write(path, unique_temp_path(path), sync=True) as temporary_path,
                temporary_path.open("wb") as file,
            ):
                yield file.write
            for folder in path.parents[:3]:  # the store's folders may be new too
                sync_folder(folder)

"""Stores named files and folders atomically in object storage.

``NAME/<copy>`` contains the files. ``NAME/<copy>.json`` is written last and marks the upload as
complete. Each ``put`` creates a new copy before removing older copies, so an upload in progress is
never deleted.
"""

from __future__ import annotations

import secrets
from collections.abc import Collection, Iterable
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import orjson

from tondo.features.durations import DAY, SECOND
from tondo.features.errors import NotFound
from tondo.features.system.storage import Storage
from tondo.training.artifacts import ArtifactStore, copy_tree, delete_path, part_path
from tondo.training.package.digest import list_files, tree_digest
from tondo.training.stored.local_cache import LocalCopyCache

_LISTING_SUFFIX = ".json"


class _StoredCopy(NamedTuple):
    """One upload of a named entry, with the time of its last write (UTC µs)."""

    at: int
    name: str
    id: str
    is_complete: bool = False


class StoredFolders:
    """Named files and folders in object storage, read through the node's cache, ``local_cache``.

    Every method raises Unavailable if the storage fails.
    """

    def __init__(self, storage: Storage, local_cache: LocalCopyCache) -> None:
        self._storage = storage
        self._local_cache = local_cache

    def put(self, source: Path, name: str = "") -> str:
        """Stores a file or folder, replacing any entry of that name, and returns its digest.

        ``name`` defaults to the digest.
        """
        digest = tree_digest(source)
        name = name or digest
        local_path = self._local_cache.path(digest, partial(copy_tree, source))
        files = list_files(local_path) if local_path.is_dir() else [local_path]
        listing = {"digest": digest, "bytes": sum(file.stat().st_size for file in files)}
        old_copies, copy_id, folder = (
            self._list_copies(name),
            secrets.token_hex(8),
            self._storage.at(name),
        )
        folder.upload(local_path, copy_id)
        folder.write(f"{copy_id}{_LISTING_SUFFIX}", orjson.dumps(listing))
        self._remove(copy for copy in old_copies if copy.is_complete)
        return digest

    def path(self, name: str, digest: str = "") -> Path:
        """Returns a verified local copy. With ``digest``, a cache hit makes no storage request.

        Raises NotFound, or DamagedData if the content does not match its digest.
        """
        return self._local_cache.path(
            digest or self.listing(name)["digest"], partial(self._fetch, name)
        )

    def listing(self, name: str) -> dict[str, Any]:
        """Returns an entry's ``digest`` and size in ``bytes``. Raises NotFound."""
        while True:
            listing = self._storage.at(name).read(f"{self._latest_copy(name).id}{_LISTING_SUFFIX}")
            if listing is not None:  # else it was replaced a moment ago
                return dict(orjson.loads(listing))

    def __contains__(self, name: str) -> bool:
        return any(copy.is_complete for copy in self._list_copies(name))

    def names(self) -> list[str]:
        """Returns the names of all entries, sorted."""
        return sorted({copy.name for copy in self._list_copies() if copy.is_complete})

    def remove(self, name: str, before: int) -> bool:
        """Removes copies older than ``before`` (UTC µs); returns whether the entry is gone.

        Incomplete copies get an extra day, because they may still be uploading.
        """
        old_copies = [
            c for c in self._list_copies(name) if c.at + (0 if c.is_complete else DAY) < before
        ]
        self._remove(old_copies)
        return name not in self

    def keep_only(self, names: Collection[str]) -> None:
        """Removes all other entries and incomplete uploads. Unsafe during concurrent writes."""
        copies = self._list_copies()
        self._remove(c for c in copies if not c.is_complete or c.name not in names)
        removed_names = {copy.name for copy in copies}.difference(names)
        self._local_cache.discard(lambda path: path.name in removed_names)

    def _fetch(self, name: str, path: Path) -> None:
        """Downloads an entry, retrying if it is replaced during the download."""
        while True:
            latest_copy = self._latest_copy(name)
            self._storage.at(name).download(latest_copy.id, path)
            if self._latest_copy(name) == latest_copy:
                return
            delete_path(path)

    def _latest_copy(self, name: str) -> _StoredCopy:
        complete_copies = [copy for copy in self._list_copies(name) if copy.is_complete]
        if not complete_copies:
            raise NotFound(f"{name} not found in the storage at {self._storage.root}")
        return max(complete_copies)

    def _list_copies(self, name: str = "") -> list[_StoredCopy]:
        """Lists the copies of one entry, or of all entries."""
        copies: dict[tuple[str, str], _StoredCopy] = {}
        for file in (self._storage.at(name) if name else self._storage).found():
            path = file.path.removeprefix(f"{self._storage.root}/")
            name, copy_id, *subpath = path.split("/")
            is_listing = not subpath and copy_id.endswith(_LISTING_SUFFIX) and file.size > 0
            copy_id = copy_id.removesuffix(_LISTING_SUFFIX) if is_listing else copy_id
            copy = copies.get((name, copy_id), _StoredCopy(0, name, copy_id))
            modified_at = max(copy.at, file.mtime_ns // 1_000 + SECOND)  # S3 truncates to seconds
            copies[name, copy_id] = _StoredCopy(
                modified_at, name, copy_id, copy.is_complete or is_listing
            )
        return list(copies.values())

    def _remove(self, copies: Iterable[_StoredCopy]) -> None:
        """Removes copies, listings first, so that readers never see a partial copy."""
        for copy in copies:
            folder = self._storage.at(copy.name)
            folder.remove(f"{copy.id}{_LISTING_SUFFIX}")
            folder.remove(copy.id)


class StoredArtifacts(ArtifactStore):
    """An artifact store backed by object storage, with entries named by digest."""

    def __init__(self, folders: StoredFolders) -> None:
        self._folders = folders

    def put(self, source: Path) -> str:
        if not source.exists():
            raise NotFound(f"cannot store {source}: the path does not exist")
        return self._folders.put(source)

    def path(self, digest: str) -> Path:
        digest, _, part = digest.partition("/")
        path = self._folders.path(digest, digest)
        return part_path(path, part) if part else path

    def __contains__(self, digest: str) -> bool:
        return digest in self._folders

    def digests(self) -> list[str]:
        return self._folders.names()

    def size(self, digest: str) -> int:
        try:
            return int(self._folders.listing(digest)["bytes"])
        except NotFound:
            return 0

    def remove(self, digest: str, before: int) -> bool:
        return self._folders.remove(digest, before)

    def keep_only(self, digests: Collection[str]) -> None:
        self._folders.keep_only(digests)

"""Files and folders by name on object storage, each whole or absent.

``NAME/<copy>`` has the files. ``NAME/<copy>.json`` is written last and says that they are whole.
Every ``put`` makes a copy of its own and then removes the former ones, so that nobody removes what
another process is storing.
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
from tondo.training.artifacts import ArtifactStore, copy_tree, delete, part_of
from tondo.training.package.digest import files_of, tree_digest
from tondo.training.stored.near import NearCopies

_WHOLE = ".json"


class _Copy(NamedTuple):
    """A copy of what is stored under a name, and when its last file was written (UTC µs)."""

    at: int
    name: str
    id: str
    is_whole: bool = False


class StoredFolders:
    """Files and folders by name. Each node reads them from its own verified copies, ``near``.

    Every method raises Unavailable if the storage fails.
    """

    def __init__(self, storage: Storage, near: NearCopies) -> None:
        self._storage = storage
        self._near = near

    def put(self, source: Path, name: str = "") -> str:
        """Stores a file or folder in place of an earlier one, and returns its digest.

        Without a ``name``, the digest is its name.
        """
        digest = tree_digest(source)
        name = name or digest
        whole = self._near.path(digest, partial(copy_tree, source))
        files = files_of(whole) if whole.is_dir() else [whole]
        listing = {"digest": digest, "bytes": sum(file.stat().st_size for file in files)}
        former, id, folder = self._copies(name), secrets.token_hex(8), self._storage.at(name)
        folder.upload(whole, id)
        folder.write(f"{id}{_WHOLE}", orjson.dumps(listing))
        self._remove(copy for copy in former if copy.is_whole)
        return digest

    def path(self, name: str, digest: str = "") -> Path:
        """The verified copy. With its ``digest``, the storage is only asked if there is none yet.

        Raises NotFound, or DamagedData if the storage has something else than what was stored.
        """
        return self._near.path(digest or self.listing(name)["digest"], partial(self._fetch, name))

    def listing(self, name: str) -> dict[str, Any]:
        """The ``digest`` and ``bytes`` of what is stored under a name. Raises NotFound."""
        while True:
            listing = self._storage.at(name).read(f"{self._latest(name).id}{_WHOLE}")
            if listing is not None:  # else it was replaced a moment ago
                return dict(orjson.loads(listing))

    def __contains__(self, name: str) -> bool:
        return any(copy.is_whole for copy in self._copies(name))

    def names(self) -> list[str]:
        """The names of all that is stored, sorted."""
        return sorted({copy.name for copy in self._copies() if copy.is_whole})

    def remove(self, name: str, before: int) -> bool:
        """Removes what was stored before then (UTC µs); returns whether nothing is left of it.

        Files that a crash left go a day later, because somebody may be storing them.
        """
        old = [c for c in self._copies(name) if c.at + (0 if c.is_whole else DAY) < before]
        self._remove(old)
        return name not in self

    def keep_only(self, names: Collection[str]) -> None:
        """Removes everything else, and what crashes left. Nobody may store anything meanwhile."""
        self._remove(c for c in self._copies() if not c.is_whole or c.name not in names)

    def _fetch(self, name: str, place: Path) -> None:
        """Downloads what is stored under a name; again if it was replaced meanwhile."""
        while True:
            latest = self._latest(name)
            self._storage.at(name).download(latest.id, place)
            if self._latest(name) == latest:
                return
            delete(place)

    def _latest(self, name: str) -> _Copy:
        whole = [copy for copy in self._copies(name) if copy.is_whole]
        if not whole:
            raise NotFound(f"{name} is not in the storage at {self._storage.root}")
        return max(whole)

    def _copies(self, name: str = "") -> list[_Copy]:
        """All copies, or those of one name."""
        copies: dict[tuple[str, str], _Copy] = {}
        for file in (self._storage.at(name) if name else self._storage).found():
            path = file.path.removeprefix(f"{self._storage.root}/")
            name, id, *below = path.split("/")
            is_listing = not below and id.endswith(_WHOLE) and file.size > 0
            id = id.removesuffix(_WHOLE) if is_listing else id
            copy = copies.get((name, id), _Copy(0, name, id))
            at = max(copy.at, file.mtime_ns // 1_000 + SECOND)  # S3 tells no fractions
            copies[name, id] = _Copy(at, name, id, copy.is_whole or is_listing)
        return list(copies.values())

    def _remove(self, copies: Iterable[_Copy]) -> None:
        """Removes copies, their listings first, so that nobody finds half of one."""
        for copy in copies:
            folder = self._storage.at(copy.name)
            folder.remove(f"{copy.id}{_WHOLE}")
            folder.remove(copy.id)


class StoredArtifacts(ArtifactStore):
    """Artifacts in folders whose names are their digests."""

    def __init__(self, folders: StoredFolders) -> None:
        self._folders = folders

    def put(self, source: Path) -> str:
        if not source.exists():
            raise NotFound(f"cannot store {source}: it does not exist")
        return self._folders.put(source)

    def path(self, digest: str) -> Path:
        digest, _, part = digest.partition("/")
        place = self._folders.path(digest, digest)
        return part_of(place, part) if part else place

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

"""Reads a store on a shared file system or an object storage from a copy on the reader's own disk.

LMDB maps its files into memory and locks them there, which is not reliable over a network. Copying
the files and checking their bytes is.
"""

from __future__ import annotations

import logging
import tempfile
import threading
from collections.abc import Sequence
from pathlib import Path

from tondo.features.errors import FeatureError, Unavailable
from tondo.features.online.lmdb.files import open_environment
from tondo.features.online.lmdb.store import LmdbStore
from tondo.features.online.store import EntityKey, Found, OnlineReads, Version
from tondo.features.system.storage import Storage, folder_on_disk

_CATALOG = "versions.lmdb"
_log = logging.getLogger("tondo.features")
Stamp = tuple[int, int]


class CopiedStore(OnlineReads):
    """Implements OnlineReads with the copy that ``refresh`` made last; Unavailable without one.

    The files of a copy are deleted once they are open, so that they disappear with the process,
    however it ends.
    """

    def __init__(self, shared: Path | Storage) -> None:
        self._shared = shared if isinstance(shared, Storage) else folder_on_disk(shared)
        self._copy: LmdbStore | None = None
        self._stamp: Stamp | None = None
        self._refreshing = threading.Lock()

    def versions(self, view: str) -> tuple[Version, ...]:
        return self._current().versions(view)

    def read(self, entities: Sequence[EntityKey], at: int) -> list[Found]:
        return self._current().read(entities, at)

    def refresh(self) -> bool:
        """Copies the store if it has changed, and returns whether it has.

        Raises DamagedData or Unavailable if it cannot be read, and keeps the previous copy.
        """
        with self._refreshing:
            stamp = self._stamped()
            if stamp == self._stamp:
                return False
            self._copy = None if stamp is None else self._copied()
            self._stamp = stamp
            return True

    def follow(self, every_s: float) -> None:
        """Refreshes the copy from a background thread until the process ends."""

        def follows() -> None:
            pause = threading.Event()
            while True:
                try:
                    self.refresh()
                except FeatureError as error:
                    _log.error("%s not copied", self._shared.root, exc_info=error)
                pause.wait(every_s)

        threading.Thread(target=follows, name="tondo:copy", daemon=True).start()

    def _current(self) -> LmdbStore:
        if self._copy is None:
            raise Unavailable(
                f"{self._shared.root} was not copied yet", "Check that a snapshot was taken."
            )
        return self._copy

    def _copied(self) -> LmdbStore:
        with tempfile.TemporaryDirectory(prefix="tondo-outage-") as folder:
            # The catalog first: if a file that it names is removed meanwhile, this is detected.
            for name in (_CATALOG, *filter(_is_tail, self._shared.sizes())):
                self._shared.download(name, Path(folder) / name)
            store = LmdbStore(Path(folder))
            store.open_all()
            return store

    def _stamped(self) -> Stamp | None:
        files = {file.base_name: file for file in self._shared.found()}
        catalog = files.get(_CATALOG)
        return None if catalog is None else (catalog.mtime_ns, catalog.size)


def share(store: Path, storage: Storage) -> None:
    """Stores the files of a store for those who copy it."""
    ours = {name: size for name, size in folder_on_disk(store).sizes().items() if _is_tail(name)}
    theirs = storage.sizes()
    for name, size in ours.items():
        if theirs.get(name) != size:  # a killed upload leaves an empty file on Azure
            storage.upload(store / name, name)
    catalog = open_environment(store / _CATALOG)
    with tempfile.TemporaryDirectory(prefix="tondo-outage-") as folder:
        copy = Path(folder) / _CATALOG
        catalog.copy(str(copy))
        storage.replace(_CATALOG, copy.read_bytes())
    for name in theirs.keys() - ours.keys() - {_CATALOG}:
        storage.remove(name)


def _is_tail(name: str) -> bool:
    return name.endswith(".tail")

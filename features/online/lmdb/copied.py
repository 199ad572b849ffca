"""Serves a store on a shared file system or in object storage from a copy on local disk.

LMDB relies on memory mapping and file locks, which are unreliable over a network, so the files are
copied and their checksums verified.
"""

from __future__ import annotations

import logging
import tempfile
import threading
from collections.abc import Sequence
from pathlib import Path

from tondo.features.errors import FeatureError, Unavailable
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.lmdb.files import open_environment
from tondo.features.online.lmdb.store import LmdbStore
from tondo.features.online.provenance import Version
from tondo.features.online.store import EntityKey, OnlineReads
from tondo.features.system.storage import Storage, local_storage

_CATALOG_FILE = "versions.lmdb"
_log = logging.getLogger("tondo.features")
CatalogStamp = tuple[int, int]


class CopiedStore(OnlineReads):
    """A read-only local copy of a shared store. Raises Unavailable before the first refresh.

    The files of a copy are deleted once they are open, so that they disappear with the process,
    even if it crashes.
    """

    def __init__(self, shared_storage: Path | Storage) -> None:
        self._shared = (
            shared_storage if isinstance(shared_storage, Storage) else local_storage(shared_storage)
        )
        self._copy: LmdbStore | None = None
        self._stamp: CatalogStamp | None = None
        self._refresh_lock = threading.Lock()

    def versions(self, view: str) -> tuple[Version, ...]:
        return self._require_local_copy().versions(view)

    def read(self, entities: Sequence[EntityKey], at: int) -> list[EntityCells]:
        return self._require_local_copy().read(entities, at)

    def refresh(self) -> bool:
        """Updates the local copy if the shared store has changed. Returns True if it did.

        Raises DamagedData or Unavailable if it cannot be read, and keeps the previous copy.
        """
        with self._refresh_lock:
            stamp = self._read_stamp()
            if stamp == self._stamp:
                return False
            self._copy = None if stamp is None else self._copied()
            self._stamp = stamp
            return True

    def follow(self, every_s: float) -> None:
        """Refreshes the copy from a background thread until the process exits."""

        def refresh_loop() -> None:
            sleep_event = threading.Event()
            while True:
                try:
                    self.refresh()
                except FeatureError as error:
                    _log.error("failed to copy %s", self._shared.root, exc_info=error)
                sleep_event.wait(every_s)

        threading.Thread(target=refresh_loop, name="tondo:copy", daemon=True).start()

    def _require_local_copy(self) -> LmdbStore:
        if self._copy is None:
            raise Unavailable(
                f"online store {self._shared.root} has not been copied to this node yet",
                "Check that a snapshot was taken.",
            )
        return self._copy

    def _copied(self) -> LmdbStore:
        with tempfile.TemporaryDirectory(prefix="tondo-outage-") as folder:
            # Download the catalog first, so that a concurrently deleted tail is detected.
            for name in (_CATALOG_FILE, *filter(_is_tail, self._shared.object_sizes())):
                self._shared.download(name, Path(folder) / name)
            store = LmdbStore(Path(folder))
            store.open_all()
            return store

    def _read_stamp(self) -> CatalogStamp | None:
        files = {file.base_name: file for file in self._shared.found()}
        catalog = files.get(_CATALOG_FILE)
        return None if catalog is None else (catalog.mtime_ns, catalog.size)


def share(store: Path, storage: Storage) -> None:
    """Uploads a store's files to shared storage, from which ``CopiedStore`` downloads them."""
    local_sizes = {
        name: size for name, size in local_storage(store).object_sizes().items() if _is_tail(name)
    }
    remote_sizes = storage.object_sizes()
    for name, size in local_sizes.items():
        if remote_sizes.get(name) != size:  # a killed upload leaves an empty file on Azure
            storage.upload(store / name, name)
    catalog = open_environment(store / _CATALOG_FILE)
    with tempfile.TemporaryDirectory(prefix="tondo-outage-") as folder:
        catalog_copy = Path(folder) / _CATALOG_FILE
        catalog.copy(str(catalog_copy))
        storage.replace(_CATALOG_FILE, catalog_copy.read_bytes())
    for name in remote_sizes.keys() - local_sizes.keys() - {_CATALOG_FILE}:
        storage.remove(name)


def _is_tail(name: str) -> bool:
    return name.endswith(".tail")

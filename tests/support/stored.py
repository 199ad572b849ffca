"""Files on the tests' object storage, as a node sees them."""

from __future__ import annotations

import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.servers.faulty_storage import faulty_storage
from tests.servers.storage import StorageServer
from tondo.features.system.storage import Storage
from tondo.training.stored import LocalCopyCache, StoredFolders


def new_folder(server: StorageServer) -> Storage:
    """An empty folder in a bucket of its own."""
    bucket = server.bucket(f"made-{secrets.token_hex(4)}").removeprefix("s3://")
    return Storage(server.files(), f"{bucket}/folder")


@contextmanager
def new_folders(server: StorageServer, near: Path, *, faulty: bool) -> Iterator[StoredFolders]:
    """New folders by name, and the copies of a node; on a ``faulty`` storage or a good one."""
    place, copies = new_folder(server), LocalCopyCache(near, 1_000_000)
    if not faulty:
        yield StoredFolders(place, copies)
        return
    with faulty_storage(server) as storage:
        yield StoredFolders(Storage(storage.files(), place.root), copies)

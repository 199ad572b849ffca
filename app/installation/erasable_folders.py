"""Temporary folders for copies of rows, which an erasure deletes at any time."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tondo.app.errors import Conflict
from tondo.app.installation.home import Home
from tondo.app.installation.pending_erasures import wait_for_erasures
from tondo.features.offline.training_set import staging_folder


@contextmanager
def erasable_folder(home: Home) -> Iterator[Path]:
    """Yields a folder that backups skip. Raises Conflict if an erasure removes it while in use."""
    wait_for_erasures(home)
    with staging_folder(home.training_sets) as folder:
        try:
            yield folder
        except Exception:
            if folder.exists():
                raise
            raise Conflict("an erasure interrupted this operation", "Run it again.") from None


def delete_erasable_folders(home: Home) -> None:
    """Deletes all staging folders, including those that running processes are writing to."""
    for folder in list(home.training_sets.glob(".making-*")):
        # Once it has another name, its owner can neither add nor remove files.
        detached = folder.with_name(f"{folder.name}-erased")
        try:
            folder.rename(detached)
        except FileNotFoundError:
            continue
        shutil.rmtree(detached)

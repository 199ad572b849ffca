"""Removes half a project, after which the next attempt would find a folder that is not empty."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path


@contextmanager
def undone_on_error(folder: Path) -> Iterator[None]:
    """Removes the folder, or the entries that were added to it, if the block raises."""
    earlier = {path for path in (folder, *folder.glob("*")) if os.path.lexists(path)}
    try:
        yield
    except BaseException:
        for path in {folder, *folder.glob("*")} - earlier:
            with suppress(OSError):
                (shutil.rmtree if path.is_dir() else os.unlink)(path)
        raise

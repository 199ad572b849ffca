"""A per-process scratch folder on the local disk."""

from __future__ import annotations

import shutil
import tempfile
import time
from contextlib import suppress
from pathlib import Path

from tondo.features.system.file_locks import file_lock, open_locked

_FOLDER_PREFIX = "tondo-own-"
_GRACE_PERIOD_S = 60
_folder: list[Path] = []


def scratch_folder() -> Path:
    """Returns this process's scratch folder, creating it on first use.

    Ray kills processes before they can clean up, so this also removes folders left by dead
    processes.
    """
    if not _folder:
        remove_abandoned_folders()
        _folder.append(Path(tempfile.mkdtemp(prefix=_FOLDER_PREFIX)))
        # The OS releases this lock when the process exits, even after a crash.
        open_locked(_folder[0], shared=True, create=False)
    return _folder[0]


def remove_abandoned_folders(parent: Path | None = None, prefix: str = _FOLDER_PREFIX) -> None:
    """Removes the folders that no process has locked: by default, this node's scratch folders."""
    for folder in (parent or Path(tempfile.gettempdir())).glob(f"{prefix}*"):
        _remove_if_abandoned(folder)


def _remove_if_abandoned(folder: Path) -> None:
    """Removes a dead process's folder. Skips a new, empty one, which may not be locked yet."""
    with suppress(OSError):  # still in use, already removed, or owned by another user
        if folder.stat().st_mtime > time.time() - _GRACE_PERIOD_S and not any(folder.iterdir()):
            return
        with file_lock(folder, wait=False, create=False):
            shutil.rmtree(folder)

"""Keeps the contents of Ray's session folders private.

Each new worker process gives mode 777 to the session's folder and its standard subfolders, and
Prometheus finds its targets there. So the subfolders with data are links into one that Ray does not
know.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from tondo.features.errors import BadInput
from tondo.features.system.privacy import create_private_folder

SPILL_FOLDER = "spilled"
_DATA_FOLDERS = ("logs", "runtime_resources", "artifacts", "sockets", SPILL_FOLDER)
"""They hold logs, uploaded projects, Tune's checkpoints, the object store's socket, and objects."""


def protect_session(session: Path) -> None:
    """Makes a session's data private, even while it runs. Raises BadInput if it cannot."""
    private = create_private_folder(session / "private")
    # Where Ray spills objects if it was given no folder.
    default_spills = [folder.name for folder in session.glob("ray_spilled_objects*")]
    for name in (*_DATA_FOLDERS, *default_spills):
        link = session / name
        if not link.is_symlink():
            link.mkdir(exist_ok=True)
            link.rename(private / name)
            link.symlink_to(Path(private.name, name))


def protect_earlier_sessions(temp_folder: Path) -> None:
    """Protects this user's other sessions, which Ray never deletes."""
    for session in temp_folder.glob("session_*"):
        with suppress(OSError, BadInput):  # another process may be changing it
            if not session.is_symlink() and session.stat().st_uid == os.geteuid():
                protect_session(session)

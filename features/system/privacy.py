"""Keeps files and folders with secrets or rows from the machine's other users.

A private folder protects everything inside it, whatever the umask was. So Tondo closes the few
folders that it keeps its data in, and only those files that lie elsewhere.
"""

from __future__ import annotations

import os
import stat
import tempfile
from contextlib import suppress
from pathlib import Path
from shlex import quote

from tondo.features.errors import BadInput

_GROUP, _OTHERS = stat.S_IRWXG, stat.S_IRWXO


def create_private_folder(folder: Path) -> Path:
    """Creates a folder for Tondo's own data, or makes the existing one private.

    Raises BadInput if other users would keep access.
    """
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    make_private(folder)
    return folder


def make_private(path: Path) -> None:
    """Takes access to a file or folder from all but its owner. Does nothing if it is missing.

    Raises BadInput if other users would keep access.
    """
    try:
        status = path.stat()
    except OSError:  # reported when the path is used
        return
    if not status.st_mode & (_GROUP | _OTHERS):
        return
    is_folder = stat.S_ISDIR(status.st_mode)
    if not is_folder and not stat.S_ISREG(status.st_mode):  # such as /dev/null, or a pipe
        return
    is_common = is_folder and _is_common_folder(path, status)
    if status.st_uid == os.geteuid() and not is_common:
        with suppress(OSError):  # some file systems are read-only, and others ignore modes
            path.chmod(stat.S_IMODE(status.st_mode) & ~(_GROUP | _OTHERS))
            status = path.stat()
        if not status.st_mode & (_GROUP | _OTHERS):
            return
    elif is_folder and _is_volume(path, status):
        _make_entries_private(path)
        return
    # A mounted Secret belongs to root, and only its group lets the pod read it.
    is_mounted_secret = not is_folder and status.st_uid in (0, os.geteuid())
    if (is_mounted_secret and not status.st_mode & _OTHERS) or _has_private_parent(path):
        return
    raise _exposure_error(path, status, is_common=is_common)


def protect_secret_file(file: Path) -> None:
    """Like ``make_private``, for an operator's file that root may share with a group on purpose.

    For example, several services read their TLS key through the group ``ssl-cert``.
    """
    with suppress(OSError):
        status = file.stat()
        is_shared = status.st_uid == 0 and status.st_gid != 0 and not status.st_mode & _OTHERS
        if stat.S_ISREG(status.st_mode) and not is_shared:
            make_private(file)


def create_private_file(path: Path) -> None:
    """Creates an empty, private file. It replaces an old one, which others may still have open."""
    path.unlink(missing_ok=True)
    path.touch(mode=0o600, exist_ok=False)


def write_private_text(path: Path, text: str) -> None:
    """Writes a report in place, so that ``path`` may also be a link or a device."""
    if not path.exists():
        path.touch(mode=0o600)
    make_private(path)
    path.write_text(text, encoding="utf-8")


def _is_common_folder(folder: Path, status: os.stat_result) -> bool:
    """Whether other programs rely on a folder's mode, as with /tmp or the user's home."""
    return (
        bool(status.st_mode & stat.S_ISVTX)
        or Path(os.path.expanduser("~")).resolve().is_relative_to(folder.resolve())
        or Path(tempfile.gettempdir()).resolve() == folder.resolve()
    )


def _is_volume(folder: Path, status: os.stat_result) -> bool:
    """Whether root has handed a folder to this process, as Kubernetes does with ``fsGroup``."""
    if status.st_uid != 0 or os.geteuid() == 0:
        return False
    is_for_group = status.st_gid in (os.getegid(), *os.getgroups())
    if status.st_mode & stat.S_ISVTX and not status.st_mode & stat.S_ISGID:  # like /tmp
        return False
    return is_for_group or os.path.ismount(folder)


def _make_entries_private(volume: Path) -> None:
    """Closes what is in a folder that must stay open, and all that this process will add to it.

    The kubelet opens every entry to the group again whenever it mounts the volume.
    """
    os.umask(_GROUP | _OTHERS)
    for entry in volume.iterdir():
        with suppress(FileNotFoundError):
            status = entry.lstat()
            is_of_file_system = status.st_uid == 0 and (
                entry.name == "lost+found" or not os.access(entry, os.W_OK)
            )
            if not is_of_file_system and not stat.S_ISLNK(status.st_mode):
                make_private(entry)


def _has_private_parent(path: Path) -> bool:
    search_bits = stat.S_IXGRP | stat.S_IXOTH
    return any(not parent.stat().st_mode & search_bits for parent in path.resolve().parents)


def _exposure_error(path: Path, status: os.stat_result, *, is_common: bool) -> BadInput:
    name, mode = quote(str(path)), stat.S_IMODE(status.st_mode)
    if is_common:
        reason = "other programs use this folder too"
        hint = f"Give Tondo a folder of its own, such as {quote(str(path / 'tondo'))}."
    elif status.st_uid != os.geteuid():
        reason = "it belongs to another user"
        hint = f"Run: sudo chown {'-R ' if path.is_dir() else ''}{os.geteuid()} {name}"
        if not path.is_dir():
            hint += "\nFor a Kubernetes Secret, set defaultMode: 0440 and the pod's fsGroup."
    else:
        reason = "its file system does not let Tondo change that"
        hint = "Mount it without permissions for other users, or move it to another disk."
    return BadInput(f"other users can access {path} (mode {mode:o}), and {reason}", hint)

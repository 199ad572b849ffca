"""What other users of the machine can read, and how to act as one of them."""

from __future__ import annotations

import os
import stat
import traceback
from collections.abc import Callable
from pathlib import Path

USER, POD_GROUP = 54321, 54322


def open_files(folder: Path) -> list[Path]:
    """The files that the group or others can read or write, once they have reached ``folder``."""
    files = []
    for path in sorted(folder.iterdir()):
        mode = path.lstat().st_mode
        if stat.S_ISDIR(mode) and mode & 0o011:
            files += open_files(path)
        elif stat.S_ISREG(mode) and mode & 0o066:
            files.append(path)
    return files


def mount_with_fs_group(volume: Path) -> None:
    """Does to a volume what the kubelet does at each start of a pod."""
    for path in (volume, *volume.rglob("*")):
        os.chown(path, -1, POD_GROUP)
        path.chmod(path.stat().st_mode | (0o2770 if path.is_dir() else 0o660))


def run_as_user(function: Callable[[], object]) -> None:
    """Calls a function in a child process without root's rights, in the pod's group.

    The child may be unable to read this Python's files, so import all that it needs first.
    """
    reader, writer = os.pipe()
    if not (pid := os.fork()):
        try:
            os.setgroups([POD_GROUP])
            os.setgid(USER)
            os.setuid(USER)
            os.umask(0)
            function()
        except BaseException:
            os.write(writer, traceback.format_exc().encode())
        finally:
            os._exit(0)
    os.close(writer)
    with os.fdopen(reader) as pipe:
        failure = pipe.read()
    assert (os.waitpid(pid, 0)[1], failure) == (0, ""), failure

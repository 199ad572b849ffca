"""Ensures that child processes import the parent's Tondo and exit with the parent."""

from __future__ import annotations

import os
import sysconfig
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from asyncio.subprocess import Process


def with_tondo_on_path(environ: Mapping[str, str]) -> dict[str, str]:
    """Returns a copy of the environment with Tondo's directory appended to ``PYTHONPATH``.

    The user's own packages come first. An installed Tondo is importable anyway and is not added.
    """
    root = Path(__file__).resolve().parents[2]
    folder = str(root if (root / "tondo.py").is_file() else root.parent)
    paths = environ.get("PYTHONPATH", "").split(os.pathsep)
    if folder in paths or folder in {sysconfig.get_path("purelib"), sysconfig.get_path("platlib")}:
        return dict(environ)
    return {**environ, "PYTHONPATH": os.pathsep.join(filter(None, [*paths, folder]))}


async def end_with_parent(child: Process) -> None:
    """Waits for a child process and ensures that it dies with the parent, even on SIGKILL.

    A shell waits for EOF on a pipe that only this process holds open.
    """
    import asyncio

    watchdog = await asyncio.create_subprocess_exec(
        "/bin/sh", "-c", f"read _; kill -9 {child.pid}", stdin=asyncio.subprocess.PIPE
    )
    await child.wait()
    with suppress(ProcessLookupError):
        watchdog.kill()  # before another process gets the child's id
    await watchdog.wait()

"""Python environments for tools whose dependencies must stay apart from Tondo's."""

from __future__ import annotations

import fcntl
import subprocess
from pathlib import Path

from tests.servers.maven import ROOT
from tests.servers.process import missing


def install_environment(tool: str, folder: Path, packages: str) -> Path:
    """Returns ``folder/env``, and installs the packages there if it is missing."""
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "env" / "complete").exists():
            command = ["make", "-o", "setup", "env", f"ENV={folder}/env", f"INSTALL={packages}"]
            install = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
            if install.returncode:
                missing(tool, f"it could not be installed: {install.stderr[-1_000:]}")
            (folder / "env" / "complete").touch()
    return folder / "env"

"""Environments for tools whose dependencies must stay apart from Tondo's."""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
from collections.abc import Callable, Sequence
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


def install_from_conda(
    name: str, packages: Sequence[str], finish: Callable[[Path], object] = lambda folder: None
) -> Path:
    """Returns a server's folder. The first call fills its ``env``, and then calls ``finish``."""
    folder = Path(os.environ.get("TONDO_SERVERS_DIR", ROOT / ".servers")) / name
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "complete").exists():
            if shutil.which("micromamba") is None:
                missing(name, "install micromamba, which fetches it")
            shutil.rmtree(folder / "env", ignore_errors=True)
            create = ["micromamba", "create", "-qy", "-p", folder / "env", "-c", "conda-forge"]
            subprocess.run([*create, *packages], check=True, timeout=900)
            finish(folder)
            (folder / "complete").touch()
    return folder

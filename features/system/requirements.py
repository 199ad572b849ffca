"""Installs the requirements of user code into a per-machine cache."""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path

from tondo.features.errors import BadInput


def install_requirements(requirements: Sequence[str], owner: str = "function") -> Path | None:
    """Installs requirements and returns the folder to prepend to the import path.

    Returns None if they are already installed. The folder is created atomically in the user's
    cache. Raises BadInput if installation fails, with a hint that names the kind of ``owner``.
    """
    if all(map(_is_installed, requirements)):
        return None
    cache_key = "\n".join((*sorted(requirements), sys.version))
    folder = _cache_folder() / hashlib.sha256(cache_key.encode()).hexdigest()[:16]
    if not folder.exists():
        folder.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=".new-", dir=folder.parent) as scratch:
            staging_folder = Path(scratch, "packages")
            _install(requirements, staging_folder, owner)
            try:
                staging_folder.rename(folder)
            except OSError:  # another process was faster
                if not folder.exists():
                    raise
    return folder


def _is_installed(requirement: str) -> bool:
    """Returns whether a package is installed, at the pinned version if there is one."""
    name, _, pinned_version = requirement.partition("==")
    with suppress(PackageNotFoundError, ValueError):
        return pinned_version in ("", version(name).partition("+")[0])
    return False


def _cache_folder() -> Path:
    cache_home = os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache"
    return Path(cache_home, "tondo", "packages")


def _install(requirements: Sequence[str], folder: Path, owner: str) -> None:
    uv = shutil.which("uv", path=os.pathsep.join((str(Path(sys.executable).parent), os.defpath)))
    install_command = (
        [uv, "pip", "install", "--python", sys.executable] if uv else _PIP_INSTALL_COMMAND
    )
    result = subprocess.run(
        [*install_command, "--quiet", "--target", str(folder), *requirements],
        capture_output=True,
        text=True,
        check=False,
    )
    if result.returncode:
        last_line = result.stderr.strip().rpartition("\n")[2]
        raise BadInput(
            f"{', '.join(requirements)} cannot be installed: {last_line}",
            f"Check the {owner}'s requirements, and that this machine can reach a package index.",
        )


_PIP_INSTALL_COMMAND = [sys.executable, "-m", "pip", "install", "--disable-pip-version-check"]

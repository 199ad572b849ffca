"""Installs the requirements of user code into a per-machine cache."""

from __future__ import annotations

import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from functools import cache
from importlib.metadata import distributions
from pathlib import Path

from tondo.features.errors import BadInput
from tondo.features.system.child_process import child_environment
from tondo.features.system.files import cache_folder


def install_requirements(
    requirements: Sequence[str],
    owner: str = "function",
    *,
    inherits_path: bool = False,
    shares_installed: bool = False,
) -> Path | None:
    """Installs requirements and returns the folder to prepend to the import path.

    Returns None if a new interpreter has them, whatever this process can import. With
    ``inherits_path``, the child keeps ``PYTHONPATH``, which must not hide them behind other
    versions. The folder is created atomically in the user's cache. Raises BadInput if installation
    fails, with a hint that names the kind of ``owner``.

    With ``shares_installed``, the folder omits the dependencies that this installation satisfies,
    so that a library on top of PyTorch does not replace the platform's build with another.
    """
    inherited = os.environ.get("PYTHONPATH", "") if inherits_path else ""
    if all(_is_installed(each, path) for each in requirements for path in {"", inherited}):
        return None
    shared = _installed_packages() if shares_installed else ()
    cache_key = "\n".join((*sorted(requirements), sys.version, *shared))
    folder = cache_folder("packages") / hashlib.sha256(cache_key.encode()).hexdigest()[:16]
    if not folder.exists():
        folder.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=".new-", dir=folder.parent) as scratch:
            staging_folder = Path(scratch, "packages")
            install = _install_missing if shares_installed else _install
            install(requirements, staging_folder, owner)
            try:
                staging_folder.rename(folder)
            except OSError:  # another process was faster
                if not folder.exists():
                    raise
    return folder


def _is_installed(requirement: str, python_path: str) -> bool:
    """Returns whether a package is installed, at the pinned version if there is one."""
    name, _, pinned_version = requirement.partition("==")
    path = [*filter(None, python_path.split(os.pathsep)), *_default_import_path()]
    for package in distributions(name=name, path=path) if name else ():
        return pinned_version in ("", package.version.partition("+")[0])
    return False


@cache
def _default_import_path() -> tuple[str, ...]:
    """Asks a new interpreter, since ``sys.path`` does not tell where its entries came from."""
    command = [sys.executable, "-P", "-c", "import json, sys; print(); print(json.dumps(sys.path))"]
    result = subprocess.run(command, env=child_environment(None), capture_output=True, check=False)
    if result.returncode:
        raise OSError(f"{sys.executable} exited with status {result.returncode}")
    return tuple(json.loads(result.stdout.splitlines()[-1]))


def _installed_packages() -> list[str]:
    folders = map(Path, _default_import_path())
    return sorted(info.name for folder in folders for info in folder.glob("*.dist-info"))


def _install(requirements: Sequence[str], folder: Path, owner: str) -> None:
    _run_installer(["--quiet", "--target", str(folder)], requirements, owner)


def _install_missing(requirements: Sequence[str], folder: Path, owner: str) -> None:
    missing = _find_missing(requirements, owner)
    _run_installer(["--quiet", "--target", str(folder), "--no-deps", *missing], requirements, owner)


def _find_missing(requirements: Sequence[str], owner: str) -> list[str]:
    """Returns the versions that installing into this environment would add or replace."""
    if _find_uv():
        plan = _run_installer(["--dry-run", "--color", "never"], requirements, owner)
        return re.findall(r"^ \+ (\S+==\S+)", plan.stderr, re.MULTILINE)
    plan = _run_installer(["--dry-run", "--quiet", "--report", "-"], requirements, owner)
    packages = (each["metadata"] for each in json.loads(plan.stdout)["install"])
    return [f"{each['name']}=={each['version']}" for each in packages]


def _find_uv() -> str | None:
    return shutil.which("uv", path=os.pathsep.join((str(Path(sys.executable).parent), os.defpath)))


def _run_installer(
    arguments: Sequence[str], requirements: Sequence[str], owner: str
) -> subprocess.CompletedProcess[str]:
    uv = _find_uv()
    command = [uv, "pip", "install", "--python", sys.executable] if uv else _PIP_INSTALL_COMMAND
    result = subprocess.run(
        [*command, *arguments, *requirements], capture_output=True, text=True, check=False
    )
    if result.returncode:
        last_line = result.stderr.strip().rpartition("\n")[2]
        raise BadInput(
            f"{', '.join(requirements)} cannot be installed: {last_line}",
            f"Check the {owner}'s requirements, and that this machine can reach a package index.",
        )
    return result


_PIP_INSTALL_COMMAND = [sys.executable, "-m", "pip", "install", "--disable-pip-version-check"]

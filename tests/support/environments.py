"""Python environments in which Tondo is installed as its users install it."""

from __future__ import annotations

import os
import subprocess
import tomllib
from pathlib import Path

from packaging.requirements import Requirement

from tests.support.make import make
from tests.support.paths import ROOT

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
LOCKED = f"--constraint {ROOT}/requirements.lock"
PRINT_IS_COMPILED = "from tondo.features.compiled import is_compiled; print(is_compiled())"


def requirements_of(extra: str) -> set[Requirement]:
    """An extra's libraries, with those of the extras that it includes."""
    listed = set(map(Requirement, PROJECT["optional-dependencies"][extra]))
    included = [name for each in listed if each.name == "tondo" for name in each.extras]
    return {each for each in listed if each.name != "tondo"}.union(*map(requirements_of, included))


def create_environment(folder: Path, requirements: str, *variables: str) -> str:
    """Makes an environment hold exactly these requirements, and returns its Python."""
    make("env", f"ENV={folder}", f"INSTALL={requirements}", *variables)
    return str(folder / "bin" / "python")


def run_outside(folder: Path, *command: object, **variables: str) -> str:
    """Runs a command that cannot see the checkout, and returns its output. It must succeed."""
    names = ("PYTHONPATH", "TONDO_HOME")
    environ = {name: value for name, value in os.environ.items() if name not in names} | variables
    done = subprocess.run(
        list(map(str, command)), cwd=folder, env=environ, capture_output=True, text=True
    )
    assert done.returncode == 0, f"{done.stdout[-6000:]}\n{done.stderr}"
    return done.stdout.strip()

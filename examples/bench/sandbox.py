"""A temporary installation with its own home and ports, for benchmarks of a whole platform."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from tondo.app.cluster.lifecycle.service.head import client_environment
from tondo.app.cluster.lifecycle.service.ports import find_free_port, required_ports
from tondo.app.errors import Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.features.system.child_process import with_tondo_on_path


@dataclass(frozen=True, slots=True)
class Sandbox:
    """A temporary installation with default settings."""

    folder: Path
    environment: Mapping[str, str]

    def platform(self) -> Platform:
        """Opens the installation."""
        return Platform(load_settings(environ=self.environment))

    def run(self, *module_and_arguments: str, subfolder: str = "") -> str:
        """Runs a Python module and returns its output. Raises Unavailable if it fails."""
        command, folder = [sys.executable, "-m", *module_and_arguments], self.folder / subfolder
        process = subprocess.run(
            command, env=self.environment, cwd=folder, capture_output=True, text=True
        )
        if process.returncode:
            reason = " ".join(process.stderr.strip().splitlines()[-2:]) or "no output"
            message = f"{shlex.join(module_and_arguments)} failed: {reason}"
            raise Unavailable(message, "Run: tondo doctor")
        return process.stdout


def create_sandbox(folder: Path) -> Sandbox:
    """Configures an installation in ``folder``, whose path must be short enough for sockets."""
    inherited = {k: v for k, v in os.environ.items() if not k.startswith(("RAY_", "TONDO_"))}
    variables = [port.variable for port in required_ports(load_settings(environ={}))]
    environment = {
        **with_tondo_on_path(inherited),
        **client_environment(),
        **assign_ports(variables),
        "TONDO_HOME": str(folder / "home"),
        "TONDO_RAY_TEMP_DIR": str(folder),
    }
    return Sandbox(folder, environment)


def assign_ports(names: Sequence[str]) -> dict[str, str]:
    """Returns a different free port for each name."""
    ports = set[str]()
    while len(ports) < len(names):
        ports.add(str(find_free_port()))
    return dict(zip(names, ports, strict=True))

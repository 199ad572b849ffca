"""Machines that Ray's cluster launcher sets up over SSH."""

from __future__ import annotations

import os
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import httpx
import yaml

from tests.servers.process import ServerProcess
from tests.servers.ssh import ssh_key, start_ssh
from tests.support.app.drill import Servers
from tests.support.app.machines import Machine, network
from tests.support.offline import OFFLINE_ENV
from tests.support.paths import ROOT
from tondo.app.installation.node_environment import LOCAL

_BIN = Path(sys.executable).parent
_SMALL = "--num-cpus=3 --object-store-memory=150000000"
"""Enough for a replica and a training of the example on each machine."""
_FORWARDED = {"RAY_AUTH_MODE": "token", "RAY_ADDRESS": "http://127.0.0.1:8265"}


class Office:
    """A machine with the repository and the file for the machines of the platform."""

    def __init__(self, folder: Path, variables: Mapping[str, str]) -> None:
        self._folder = folder
        self.disk = folder / "disk"
        self.disk.mkdir()
        machines = [Machine(n, self.disk, folder / f"machine-{n}.log") for n in range(3)]
        self.platform, self._here = machines[:2], machines[2]
        self._shell = dict(variables) | {
            "HOME": str(self.disk),
            "TMPDIR": str(self.disk),
            **OFFLINE_ENV,
        }

    def start(self) -> None:
        """Starts all machines, which only let this user in."""
        key = ssh_key(self._folder)
        for machine in [*self.platform, self._here]:
            machine.start()
            start_ssh(machine, key, self._shell | {"PYTHONPATH": f"{self.disk}/tondo"})
        file = yaml.safe_load((ROOT / "configs" / "on-premises.yaml").read_text())
        head, *others = (machine.address for machine in self.platform)
        file["provider"] |= {"head_ip": head, "worker_ips": others}
        file["auth"] = {"ssh_user": "root", "ssh_private_key": str(key)}
        # The packages are here already.
        installed = f"mkdir -p ~/tondo/.venv && ln -sfn {_BIN} ~/tondo/.venv/bin"
        file["setup_commands"][1] = installed
        for place in ("head", "worker"):
            commands = file[f"{place}_start_ray_commands"]
            commands[1] = commands[1].replace("ray start", f"ray start {_SMALL}")
        (self._here.root() / "cluster.yaml").write_text(yaml.safe_dump(file))
        self.run("ray", "get-auth-token", "--generate")

    def run(self, *command: str) -> str:
        """What a command says here, in the repository, where it must succeed."""
        typed = ["env", "-C", str(ROOT), *command]
        done = self._here.run(*typed, environment=self._environment)
        assert done.returncode == 0, f"{command}\n{done.stdout}\n{done.stderr}"
        return done.stdout

    @property
    def _environment(self) -> dict[str, str]:
        path = f"{_BIN}{os.pathsep}{os.environ['PATH']}"
        return self._shell | _FORWARDED | {"PATH": path, "PYTHONPATH": str(ROOT)}

    def ray(self, command: str, *more: str) -> str:
        """Runs a command of the launcher."""
        return self.run("ray", command, str(self.disk / "cluster.yaml"), *more)

    @contextmanager
    def dashboard(self) -> Iterator[None]:
        """Makes Ray's dashboard reachable here, as long as the block runs."""
        log = self._folder / "dashboard.log"
        command = ["env", "-i", *(f"{n}={v}" for n, v in self._environment.items())]
        command += ["ray", "dashboard", str(self.disk / "cluster.yaml")]
        forwarding = ServerProcess(self._here.entering(*command), log, self._folder)
        forwarding.start(self._reaches_dashboard, 60)
        try:
            yield
        finally:
            forwarding.kill()

    def _reaches_dashboard(self) -> bool:
        probe = "import socket; socket.create_connection(('127.0.0.1', 8265), 1)"
        command = self._here.entering(sys.executable, "-c", probe)
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    def answers(self, model: str, body: Mapping[str, object]) -> list[object]:
        """The predictions of each machine for the same request; None if one does not answer."""
        key = (self.platform[0].root() / "tondo-home" / "keys" / "operator").read_text().strip()
        # The head's CA must be valid for every machine.
        authority = self.platform[0].run(
            "cat", f"{LOCAL}/tls/ca.crt", environment=self._environment
        )
        trust = ssl.create_default_context(cadata=authority.stdout)
        answers: list[object] = []
        for machine in self.platform:
            url = f"https://{machine.address}:8000/v1/models/{model}/predict"
            try:
                answer = httpx.post(
                    url, json=body, headers={"Authorization": f"Bearer {key}"}, verify=trust
                )
                answers.append(answer.json()["predictions"] if answer.is_success else None)
            except httpx.TransportError:
                answers.append(None)
        return answers

    def close(self) -> None:
        """Ends all machines."""
        for machine in [*self.platform, self._here]:
            machine.cut_power()


@contextmanager
def office(servers: Servers) -> Iterator[Office]:
    """Two machines for a platform, and one to start it from."""
    # Paths of Unix sockets may have 107 bytes: pytest's own temporary folders are too deep.
    short = tempfile.TemporaryDirectory(prefix="tondo-", ignore_cleanup_errors=True)
    with short as place, network(), servers(folder := Path(place)) as variables:
        ray_head = {"RAY_REDIS_ADDRESS"}
        made = Office(folder, {n: v for n, v in variables.items() if n not in ray_head})
        try:
            made.start()
            yield made
        finally:
            made.close()

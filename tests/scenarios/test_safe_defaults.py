"""With a careless umask and an open address, no other user and no listener gets at the data."""

from __future__ import annotations

import os
import socket
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from fnmatch import fnmatch
from pathlib import Path

import httpx
import psutil
import pytest

from tests.support.app.installation import own_ports, wait_until
from tests.support.offline import OFFLINE_ENV, offline_home
from tests.support.other_users import open_files
from tests.support.paths import ROOT
from tests.support.ports import free_ports

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(900)]
OPEN_FOLDERS = ("home", "follower", "backups", "out", "ray", "cache/tondo", "user/.ray", "streams")
PUBLIC_FILES = (
    "backups/.lock",
    "cache/matplotlib/*",
    "ray/ray_current_cluster",
    "ray/session_*/*_port_*",
    "ray/session_*/*prom_metrics_service_discovery.json",
    "ray/session_*/metrics/*",
    "user/ray_bootstrap_config.yaml",
)
"""They hold addresses, fonts and Ray's own dashboards."""
ORDER = {"entities": {"customer_id": "c7"}, "request": {"amount": 120.0, "items": 3}}


class Machine:
    """Runs commands with umask 000, in folders that someone left open to everyone."""

    def __init__(self, disk: Path, project: Path) -> None:
        self.disk, self._project = disk, project
        for name in OPEN_FOLDERS:
            (disk / name).mkdir(parents=True)
            (disk / name).chmod(0o777)
        offline_home(disk / "user")
        (disk / "user/.ray/auth_token").write_text("a" * 43)
        (disk / "user/.ray/auth_token").chmod(0o666)
        inherited = {k: v for k, v in os.environ.items() if not k.startswith(("TONDO_", "RAY_"))}
        self.variables = inherited | OFFLINE_ENV
        self.variables |= own_ports("TONDO_SERVING_GRPC_PORT", "TONDO_TLS_LOCAL_PORT") | {
            "HOME": str(disk / "user"),
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "XDG_CACHE_HOME": str(disk / "cache"),
            "TONDO_HOME": str(disk / "home"),
            "TONDO_HTTP_HOST": "0.0.0.0",
            "TONDO_RAY_TEMP_DIR": str(disk / "ray"),
            "TONDO_RAY_OBJECT_STORE_BYTES": "300000000",
            "TONDO_SERVING_REPLICAS": "1",
            "TONDO_STREAM_CHECKPOINT_DIR": str(disk / "streams"),
        }

    @contextmanager
    def running(self, command: str, **variables: str) -> Iterator[subprocess.Popen[str]]:
        with subprocess.Popen(
            ["tondo", *command.format(disk=self.disk).split()],
            env=self.variables | variables,
            cwd=self._project,
            umask=0,
            stdout=subprocess.PIPE,
            text=True,
        ) as process:
            try:
                yield process
            finally:
                process.terminate()

    def tondo(self, command: str, **variables: str) -> str:
        with self.running(command, **variables) as process:
            output = process.communicate()[0]
        assert process.returncode == 0, f"{command}\n{output}"
        return output

    def exposed_files(self) -> list[str]:
        names = (str(file.relative_to(self.disk)) for file in open_files(self.disk))
        return [name for name in names if not any(fnmatch(name, each) for each in PUBLIC_FILES)]

    def predicts(self, port: object, home: str = "home") -> bool:
        """Whether a port answers over TLS, with a certificate from that home's CA."""
        key = (self.disk / "home/keys/operator").read_text().strip()
        try:
            return httpx.post(
                f"https://localhost:{port}/v1/models/returns/predict",
                json=ORDER,
                headers={"Authorization": f"Bearer {key}"},
                verify=ssl.create_default_context(cafile=self.disk / home / "tls/ca.crt"),
                trust_env=False,
            ).is_success
        except httpx.TransportError, FileNotFoundError:
            return False

    def open_ports(self) -> set[int]:
        """The ports beyond loopback of all processes that have this machine's variables."""
        ports = set()
        for process in psutil.process_iter(["environ"]):
            if (process.info["environ"] or {}).get("HOME") == self.variables["HOME"]:
                ports |= {
                    each.laddr.port
                    for each in process.net_connections()
                    if each.status == "LISTEN" and not each.laddr.ip.endswith(("127.0.0.1", "::1"))
                }
        return ports


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    # Paths of Unix sockets may have 107 bytes: pytest's own temporary folders are too deep.
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        os.chmod(folder, 0o755)
        machine = Machine(Path(folder), tmp_path)
        try:
            yield machine
        finally:
            machine.tondo("down")


def test_files_are_private_and_ports_have_tls_through_a_life_cycle(machine: Machine):
    tondo, disk = machine.tondo, machine.disk
    port, grpc_port = (int(machine.variables[f"TONDO_{n}_PORT"]) for n in ("HTTP", "SERVING_GRPC"))
    tondo("init shop")
    tondo("deploy shop")
    assert machine.predicts(port)
    assert machine.open_ports() == {port, grpc_port}
    with ssl.create_default_context(cafile=disk / "home/tls/ca.crt").wrap_socket(
        socket.create_connection(("localhost", grpc_port)), server_hostname="localhost"
    ) as connection:
        assert connection.getpeercert()

    rows = "--spine shop/data/orders.csv --time ordered_at"
    remote = {
        "TONDO_URL": f"https://localhost:{port}",
        "TONDO_API_KEY": (disk / "home/keys/operator").read_text().strip(),
        "SSL_CERT_FILE": str(disk / "home/tls/ca.crt"),
    }
    tondo(f"models predict shop.returns {rows} --out {{disk}}/out/scores.parquet")
    tondo("models export shop.returns@champion --features all --out {disk}/out/local.tondo")
    tondo("models export shop.returns@champion --features all --out {disk}/out/far.tondo", **remote)

    (own_port,) = free_ports(1)
    options = f"--port {own_port}"
    with machine.running(f"serve {{disk}}/out/far.tondo {options}", TONDO_SERVING_GRPC_PORT="0"):
        wait_until(lambda: machine.predicts(own_port), 120, "the file is served")
    with machine.running(
        f"serve --follow {remote.pop('TONDO_URL')} --deployment returns {options}",
        TONDO_HOME=str(disk / "follower"),
        TONDO_SERVING_GRPC_PORT="0",
        **remote,
    ):
        wait_until(lambda: machine.predicts(own_port, "follower"), 120, "the follower serves")
    tondo("backup {disk}/backups")
    assert machine.exposed_files() == []

    tondo("down")
    tondo("features erase customer --key customer_id=c9 --yes")  # it rewrites the backup
    tondo("restore {disk}/backups")
    assert machine.exposed_files() == []
    assert {(disk / name).stat().st_mode & 0o777 for name in ("out", "backups")} == {0o777}


def test_behind_a_proxy_only_its_port_is_open(machine: Machine):
    machine.tondo("up", TONDO_TLS_PROXY="true", TONDO_SERVING_GRPC_PORT="0")
    port = int(machine.variables["TONDO_HTTP_PORT"])
    assert httpx.get(f"http://127.0.0.1:{port}/-/healthz", trust_env=False).is_success
    assert machine.open_ports() == {port}

"""One platform as its users and operators meet it: a command line, an HTTP port, processes.

Everything goes through subprocesses, sockets and process ids; nothing reaches into the code.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import chdir, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import httpx
import orjson
import psutil

from tests.support.paths import ROOT
from tests.support.ports import free_ports

if TYPE_CHECKING:
    from tondo.app.client.store import Store

REPLICA = "ServeReplica:tondo:Predictor"
_PORTS = (
    "TONDO_HTTP_PORT",
    "TONDO_RAY_PORT",
    "TONDO_DASHBOARD_PORT",
    "TONDO_METRICS_PORT",
    "TONDO_SERVING_HAPROXY_METRICS_PORT",
    "TONDO_SERVING_HAPROXY_STATS_PORT",
)
_TIMED_OUT = re.compile(r"(after|within) [\d.]+ s\b")
"""How ``tondo wait`` and ``tondo up`` report a timeout."""
_never = threading.Event()


class WaitTimeout(Exception):
    """The platform did not reach a state in time. If this happens in setup, it is retried."""


@dataclass(frozen=True, slots=True)
class Installation:
    """A home directory with ports of its own; ``folder`` is where its commands are typed."""

    environment: Mapping[str, str]
    folder: Path
    python: str = sys.executable

    @property
    def home(self) -> Path:
        """Its TONDO_HOME."""
        return Path(self.environment["TONDO_HOME"])

    @property
    def http(self) -> str:
        """Where it answers predictions."""
        return f"http://127.0.0.1:{self.environment['TONDO_HTTP_PORT']}"

    @property
    def dashboard(self) -> str:
        """Where its Ray dashboard is."""
        return f"http://127.0.0.1:{self.environment['TONDO_DASHBOARD_PORT']}"

    @property
    def key(self) -> str:
        """The operator's key."""
        return (self.home / "keys" / "operator").read_text().strip()

    @property
    def api(self) -> Store:
        """A client of its control API, in the project of its folder.

        Prefer it to a command for setup, checks and polling: it starts no process.
        """
        from tondo.app.client.opening import connect

        url = self.environment.get("TONDO_URL") or self.http
        with chdir(self.folder):
            return connect(url, self.environment.get("TONDO_API_KEY") or self.key)

    def port(self, name: str) -> int:
        """One of its ports, by the variable that sets it."""
        return int(self.environment[name])

    def run(self, *command: str, timeout: float = 600) -> subprocess.CompletedProcess[str]:
        """Runs any command in its environment."""
        return subprocess.run(
            command,
            cwd=self.folder,
            env=dict(self.environment),
            capture_output=True,
            text=True,
            timeout=timeout,
            check=False,
        )

    def tondo(self, *arguments: str, exits: int = 0, timeout: float = 600) -> str:
        """What a command prints; it must end with the exit code that is expected.

        That is its output, or its errors if it is expected to fail. Raises WaitTimeout if
        ``wait`` or ``up`` times out unexpectedly.
        """
        waits = arguments[0] in ("wait", "up")
        try:
            done = self.run(self.python, "-m", "tondo", *arguments, timeout=timeout)
        except subprocess.TimeoutExpired as error:
            if waits:
                raise WaitTimeout(str(error)) from error
            raise
        told = f"$ tondo {' '.join(arguments)}\n{done.stdout}\n{done.stderr}"
        if waits and done.returncode != exits and _TIMED_OUT.search(done.stderr):
            raise WaitTimeout(told)
        assert done.returncode == exits, told
        assert "Traceback" not in done.stderr, told
        return done.stdout if exits == 0 else done.stderr

    def data(self, *arguments: str) -> Any:
        """What a command says as JSON."""
        return orjson.loads(self.tondo(*arguments, "-o", "json"))

    def client(self, key: str | None = None) -> httpx.Client:
        """A connection to the service that is kept open, with the operator's key or another."""
        headers = {"Authorization": f"Bearer {self.key if key is None else key}"}
        return httpx.Client(base_url=self.http, headers=headers, timeout=30, trust_env=False)

    def actors(self) -> list[dict[str, Any]]:
        """The living actors, as the dashboard lists them."""
        return [actor for actor in self._dashboard("actors") if actor["state"] == "ALIVE"]

    def jobs(self) -> list[dict[str, Any]]:
        """All jobs, as the dashboard lists them."""
        return self._dashboard("jobs")

    def ray(self, path: str, **query: str) -> Any:
        """What Ray's dashboard answers to a request."""
        place = os.environ.get("RAY_AUTH_TOKEN_PATH", Path.home() / ".ray" / "auth_token")
        token = {"Authorization": f"Bearer {Path(place).read_text().strip()}"}
        url = f"{self.dashboard}/{path}"
        answer = httpx.get(url, params=query, headers=token, timeout=30, trust_env=False)
        answer.raise_for_status()
        return answer.json()

    def pids(self, named: str) -> set[int]:
        """The processes of the living actors of a name or a class."""
        found = [a for a in self.actors() if named in (a["name"], a["class_name"])]
        return {actor["pid"] for actor in found if psutil.pid_exists(actor["pid"])}

    def pid(self, named: str) -> int:
        """The one process of an actor."""
        (found,) = self.pids(named)
        return found

    def processes(self) -> list[psutil.Process]:
        """Every process of its cluster."""
        record = self.home / "run" / "cluster.json"
        if not record.exists():
            return []
        marked = orjson.loads(record.read_bytes())["id"]
        return [p for p in psutil.process_iter() if _mark_of(p) == marked]

    def _dashboard(self, listed: str) -> list[dict[str, Any]]:
        return list(
            self.ray(f"api/v0/{listed}", detail="1", limit="1000")["data"]["result"]["result"]
        )


@contextmanager
def installed(
    folder: Path, python: str = sys.executable, **settings: str
) -> Iterator[Installation]:
    """An installation that is not up yet; whatever was started in it is taken down at the end.

    ``settings`` are more of its variables. Another ``python`` than that of the tests has Tondo
    installed, does not see the checkout, and starts processes on demand, as by default.
    """
    # Paths of Unix sockets may have 107 bytes: pytest's own temporary folders are too deep.
    ray = tempfile.mkdtemp(prefix="tondo-ray-")
    environment = {**_environment(folder / "home", ray), **settings}
    if python != sys.executable:
        del environment["PYTHONPATH"]
        del environment["TONDO_SERVING_GRPC_PORT"]  # it needs an extra
        del environment["TONDO_HTTP_API"], environment["TONDO_SERVING_REPLICAS"]
        environment["PATH"] = f"{Path(python).parent}{os.pathsep}{os.environ['PATH']}"
    installation = Installation(environment, folder, python)
    try:
        yield installation
    finally:
        left = installation.processes()
        try:
            if left:
                installation.run(installation.python, "-m", "tondo", "down", timeout=120)
        finally:
            _end(left)
            shutil.rmtree(ray, ignore_errors=True)


def wait_until(
    condition: Callable[[], Any], seconds: float, what: str, max_pause_s: float = 1.0
) -> Any:
    """Waits for a state, such as a process being back, and returns the condition's value.

    Raises WaitTimeout; a test is retried only if that happens in its setup. For a condition about
    data, use ``assert_eventually``.
    """
    if result := _poll(condition, seconds, max_pause_s):
        return result
    raise WaitTimeout(f"not within {seconds:g} s: {what}")


def assert_eventually(condition: Callable[[], Any], seconds: float, what: str) -> Any:
    """Asserts that data arrives or becomes correct in time, and returns the condition's value.

    Raises AssertionError, so the test is never retried.
    """
    result = _poll(condition, seconds, max_pause_s=1.0)
    assert result, f"not within {seconds:g} s: {what}"
    return result


def _poll(condition: Callable[[], Any], seconds: float, max_pause_s: float) -> Any:
    """Returns the condition's first true value, or its last one. Backs off as time passes."""
    start = time.monotonic()
    while not (result := condition()) and (elapsed := time.monotonic() - start) < seconds:
        _never.wait(min(0.05 + elapsed / 10, max_pause_s))
    return result


def own_ports(*more: str) -> dict[str, str]:
    """Free ports for everything that a platform listens on, and for what ``more`` names."""
    names, replicas = (*_PORTS, *more), free_ports(200)
    return {
        **{name: str(port) for name, port in zip(names, free_ports(len(names)), strict=True)},
        "TONDO_SERVING_FIRST_REPLICA_PORT": str(replicas[0]),
        "TONDO_SERVING_LAST_REPLICA_PORT": str(replicas[-1]),
    }


def _environment(home: Path, ray: str) -> dict[str, str]:
    inherited = {k: v for k, v in os.environ.items() if not k.startswith(("TONDO_", "RAY_"))}
    tokens = {k: v for k, v in os.environ.items() if k.startswith("RAY_AUTH_")}
    return {
        **inherited,
        **tokens,
        **own_ports("TONDO_SERVING_GRPC_PORT"),
        "TONDO_HTTP_API": "off",  # a process that few tests need
        "TONDO_SERVING_REPLICAS": "2",  # from the start, for tests that kill one
        "TONDO_HOME": str(home),
        "TONDO_RAY_TEMP_DIR": ray,
        "TONDO_RAY_OBJECT_STORE_BYTES": "300000000",
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        "PYTHONPATH": str(ROOT),
    }


def _mark_of(process: psutil.Process) -> str | None:
    try:
        return process.environ().get("TONDO_CLUSTER")
    except psutil.Error, OSError:
        return None


def _end(processes: list[psutil.Process]) -> None:
    """Ends what ``down`` should have ended, so that a failed test leaves nothing behind."""
    for process in processes:
        try:
            process.kill()
        except psutil.Error:
            continue

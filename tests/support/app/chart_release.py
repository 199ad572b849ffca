"""A release of the Helm chart with TLS, on simulated machines behind a load balancer."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import httpx

from tests.servers.kubernetes import kubernetes_server
from tests.servers.load_balancer import load_balancer, remove_endpoint
from tests.support.app.drill import few_servers
from tests.support.app.gateway_traffic import SECRET_ENV
from tests.support.app.laptop_work import Laptop
from tests.support.app.machines import Machine, cpu_priority, network
from tests.support.app.pods import Pod, RunningPod, chart_pods
from tests.support.authority import Authority
from tests.support.paths import ROOT

LOCKED_IMAGE = {"PATH": f"{ROOT / '.venv/bin'}{os.pathsep}{os.environ['PATH']}"}
"""Has the locked version of Ray, even if the tests run with the newest."""
_MAX_HEADS, _MAX_WORKERS, _MAX_STARTS = 3, 7, 3


class RetryOnce(httpx.HTTPTransport):
    """Repeats a request once if it gets no response, or a server's error."""

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        try:
            response = super().handle_request(request)
            if response.status_code < 500:
                return response
            response.close()
        except httpx.TransportError:
            pass
        return super().handle_request(request)


class Release:
    """Does the work of KubeRay and the kubelets. Every new pod gets a new address."""

    def __init__(self, folder: Path, servers: Mapping[str, str], cleanup: ExitStack) -> None:
        self._folder, self._cleanup = folder, cleanup
        (folder / "disk").mkdir()
        machines = [
            Machine(number, folder / "disk", folder / "machines.log")
            for number in range(_MAX_HEADS + _MAX_WORKERS)
        ]
        self._free_heads, self._free_workers = machines[:_MAX_HEADS], machines[_MAX_HEADS:]
        addresses = [f"{machine.address}:8000" for machine in self._free_workers]
        self.url = cleanup.enter_context(load_balancer(folder, addresses))
        self.authority, nodes = Authority(folder / "company"), Authority(folder / "nodes")
        self._secrets = {
            "tondo": {"ray-token": "a" * 43},
            "public": _tls_secret(*self.authority.issue("first", "localhost")),
            "nodes": _tls_secret(nodes.certificate, nodes.key),
        }
        (folder / "kubernetes").mkdir()
        with kubernetes_server(folder / "kubernetes") as server:
            self._revisions = {
                image: chart_pods(server, _values(servers) | {"image": image})
                for image in ("tondo:1", "tondo:2")
            }

    def install(self) -> None:
        """Starts the first revision."""
        self._image: Mapping[str, str] = LOCKED_IMAGE
        self._start_cluster("tondo:1")
        self.key = self.head.path("/var/lib/tondo/keys/operator").read_text().strip()

    def upgrade(self) -> None:
        """Starts a second revision, and then removes the first, as the chart's Job does."""
        old_pods, self._image = [self.head, *self.workers], {}
        self._start_cluster("tondo:2")
        for pod in old_pods:
            pod.machine.cut_power()

    def replace_head(self) -> None:
        """Starts a head in place of a lost one."""
        self.head = self._start(self.head.pod)
        for worker in self.workers:
            worker.resolve_head(self.head.machine.address)
        self.head.await_ready()

    def drain(self, worker: RunningPod) -> None:
        """Evicts a worker, and then starts its replacement."""
        remove_endpoint(self._folder, f"{worker.machine.address}:8000")
        worker.terminate()
        self.workers.remove(worker)
        self.workers.append(self._start(worker.pod))
        self.workers[-1].await_ready()

    def renew_certificate(self, common_name: str) -> None:
        """Replaces the certificate that clients see."""
        self._secrets["public"] = _tls_secret(*self.authority.issue(common_name, "localhost"))
        for pod in (self.head, *self.workers):
            pod.update_secrets(self._secrets)

    def run(self, *command: str) -> str:
        """Returns the output of a command in the head's pod, where it must succeed."""
        result = self.head.run(*command)
        assert result.returncode == 0, f"{command}\n{result.stdout}\n{result.stderr}"
        return result.stdout

    def tondo(self, *arguments: str) -> str:
        """Runs ``tondo`` in the head's pod."""
        return self.run("tondo", *arguments)

    def laptop(self, folder: Path) -> Laptop:
        """Returns a machine that knows only the balancer's URL, its CA and a key."""
        ca = str(self.authority.certificate)
        return Laptop(self.url, self.key, folder, {"SSL_CERT_FILE": ca, "REQUESTS_CA_BUNDLE": ca})

    def client(self) -> httpx.Client:
        """Returns a connection through the balancer, with the operator's key."""
        return httpx.Client(
            base_url=self.url,
            headers={"Authorization": f"Bearer {self.key}"},
            timeout=30,
            transport=RetryOnce(verify=self.authority.client_context()),
        )

    def _start_cluster(self, image: str) -> None:
        head, *workers = self._revisions[image]
        self.head = self._start(head)
        self.workers = [self._start(worker) for worker in workers]
        for pod in (self.head, *self.workers):
            pod.await_ready(900)

    def _start(self, pod: Pod) -> RunningPod:
        is_head = pod.group == "headgroup"
        machine = (self._free_heads if is_head else self._free_workers).pop(0)
        self._cleanup.callback(machine.cut_power)
        head = machine if is_head else self.head.machine
        log = self._folder / f"pod-{machine.address}.log"
        for _ in range(_MAX_STARTS):
            machine.start()
            running = RunningPod(pod, machine, self._secrets, head.address, log, self._image)
            try:
                with cpu_priority(running.process.pid):
                    running.process.wait(lambda: "Ray runtime started" in log.read_text(), 300)
                return running
            except RuntimeError as error:
                # Ray gives a node 30 seconds, however busy the cores are. KubeRay then replaces it.
                if "timed out during startup" not in str(error):
                    raise
            machine.cut_power()
            log.unlink()
        raise AssertionError(f"Ray did not start in time on {machine.address}")


def _tls_secret(certificate: Path, key: Path) -> dict[str, str]:
    return {"tls.crt": certificate.read_text(), "tls.key": key.read_text()}


def _values(servers: Mapping[str, str]) -> dict[str, Any]:
    redis_url = servers["TONDO_ONLINE_REDIS_URL"]
    variables = {name: v for name, v in servers.items() if name.startswith("AWS_")} | SECRET_ENV
    return {
        "settings": {
            "state": {"url": servers["TONDO_STATE_URL"]},
            "storage": {"url": servers["TONDO_STORAGE_URL"]},
            "online": {"store": "redis", "redis_url": redis_url},
            "stream": {"log": "redis", "redis_url": redis_url, "land_s": 10},
            "ray": {"redis_url": redis_url, "object_store_bytes": 400_000_000},
        },
        "env": [{"name": name, "value": value} for name, value in variables.items()],
        "tls": {"secret": "public", "nodeCaSecret": "nodes"},
    }


@contextmanager
def chart_release() -> Iterator[Release]:
    """Yields a release whose servers run, but which is not installed yet."""
    # Paths of Unix sockets may have 107 bytes: pytest's own temporary folders are too deep.
    short = tempfile.TemporaryDirectory(prefix="tondo-", ignore_cleanup_errors=True)
    with short as path, network(), few_servers(Path(path)) as servers, ExitStack() as cleanup:
        yield Release(Path(path), servers, cleanup)

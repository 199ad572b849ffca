"""Kubernetes' control plane and Helm from conda-forge, and KubeRay's operator, on loopback.

There is no kubelet, so pods are created but never run.
"""

from __future__ import annotations

import json
import os
import secrets
import shutil
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import httpx

from tests.servers.certificates import certificates
from tests.servers.environments import install_from_conda
from tests.servers.process import ServerProcess, missing
from tests.support.ports import free_port

_PACKAGES = ("kubernetes-server=1.34", "kubernetes-client=1.34", "etcd", "kubernetes-helm=4.2")
_KUBERAY = "github.com/ray-project/kuberay/ray-operator@v1.5.1"
_TIMEOUT_S = 240


def installed() -> Path:
    """The folder with the programs, which are fetched and built if they are not there yet."""
    return install_from_conda("kubernetes", _PACKAGES, _build_operator)


def _build_operator(folder: Path) -> None:
    if shutil.which("go") is None:
        missing("KubeRay", "install Go 1.27, which builds it")
    environment = os.environ | {"CGO_ENABLED": "0", "GOBIN": str(folder / "env/bin")}
    quickly = ["-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w"]
    subprocess.run(["go", "install", *quickly, _KUBERAY], env=environment, check=True, timeout=1800)
    module = json.loads(subprocess.check_output(["go", "mod", "download", "-json", _KUBERAY]))
    definitions = sorted(Path(module["Dir"], "config/crd/bases").glob("*.yaml"))
    (folder / "crds.yaml").write_text("\n---\n".join(file.read_text() for file in definitions))


class Kubernetes:
    """An API server, and its administrator's commands."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.port, self.token = folder, free_port(), secrets.token_hex()
        self.certificates = certificates(folder)
        self.config = folder / "kubeconfig"
        self.environment = {
            "PATH": str(installed() / "env/bin"),
            "HOME": str(folder),
            "KUBECONFIG": str(self.config),
        }
        url, authority = f"https://127.0.0.1:{self.port}", str(self.certificates.authority)
        cluster = {"server": url, "certificate-authority": authority}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        self.config.touch(0o600)
        self.config.write_text(json.dumps(config))
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(authority)
        headers = {"Authorization": f"Bearer {self.token}"}
        self.api = httpx.Client(
            base_url=url, verify=context, headers=headers, timeout=60, trust_env=False
        )

    def run(self, *command: str | Path, text: str = "") -> str:
        """The output of ``kubectl`` or ``helm``, which reads ``text`` and must succeed."""
        done = subprocess.run(
            command, input=text, env=self.environment, capture_output=True, text=True,
            timeout=_TIMEOUT_S, check=False,
        )  # fmt: skip
        assert done.returncode == 0, f"{command}\n{done.stdout}\n{done.stderr}"
        return done.stdout

    def items(self, path: str) -> list[Any]:
        """The objects at a path of the API."""
        return list(self.api.get(path).raise_for_status().json()["items"])

    def is_ready(self) -> bool:
        """Whether it has started."""
        try:
            return self.api.get("/readyz").is_success
        except httpx.TransportError:
            return False


@contextmanager
def kubernetes_server(folder: Path) -> Iterator[Kubernetes]:
    """A control plane with KubeRay, garbage collection, disruption budgets and Jobs."""
    server = Kubernetes(folder)
    etcd, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    _, certificate, key = server.certificates
    (folder / "tokens.csv").write_text(f"{server.token},admin,admin,system:masters\n")
    with ExitStack() as running, server.api:

        def launch(program: str, **options: object) -> ServerProcess:
            flags = [f"--{name.replace('_', '-')}={value}" for name, value in options.items()]
            # An empty environment, so that no program finds a cluster that the tests run in.
            command = ["env", "-i", f"{server.environment['PATH']}/{program}", *flags]
            process = ServerProcess(command, folder / f"{program}.log", folder)
            process.launch()
            running.callback(process.kill)
            return process

        launch("etcd", listen_client_urls=etcd, advertise_client_urls=etcd, listen_peer_urls=peer)
        launch(
            "kube-apiserver",
            etcd_servers=etcd,
            bind_address="127.0.0.1",
            advertise_address="127.0.0.1",
            endpoint_reconciler_type="none",
            secure_port=server.port,
            tls_cert_file=certificate,
            tls_private_key_file=key,
            token_auth_file="tokens.csv",
            authorization_mode="RBAC",
            service_account_issuer=server.api.base_url,
            service_account_key_file=certificate,
            service_account_signing_key_file=key,
            service_cluster_ip_range="10.96.0.0/24",
        ).wait(server.is_ready, _TIMEOUT_S)
        server.run("kubectl", "create", "--validate=false", "-f", installed() / "crds.yaml")
        server.run("kubectl", "wait", "crd", "--all", "--for=condition=Established", "--timeout=3m")
        launch(
            "kube-controller-manager",
            kubeconfig=server.config,
            controllers="garbagecollector,disruption,job,ttl-after-finished",
            leader_elect="false",
            secure_port=0,
        )
        launch(
            "ray-operator",
            kubeconfig=server.config,
            enable_leader_election="false",
            metrics_addr=0,
            health_probe_bind_address=0,
        )
        yield server


if __name__ == "__main__":
    print(installed())

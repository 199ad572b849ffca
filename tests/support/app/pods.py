"""The pods that KubeRay creates for the chart, and a stand-in for the kubelet that runs them.

A pod runs on a ``Machine``, as root, without resource limits, and with this Python environment
as its image. Its containers share all mounts.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from uuid import uuid4

import httpx
import psutil

from tests.servers.kubernetes import Kubernetes
from tests.servers.process import ServerProcess
from tests.support.app.installation import wait_until
from tests.support.app.machines import Machine
from tests.support.offline import OFFLINE_ENV
from tests.support.paths import ROOT

CHART = ROOT / "configs/kubernetes/chart"
Secrets = Mapping[str, Mapping[str, str]]
"""The contents of each Secret by key."""
_IMAGE_ENV = {
    "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
    "PYTHONPATH": str(ROOT),
    **OFFLINE_ENV,
}
_OVERLAYS = ("/etc/", "/home/", "/var/lib/")
"""The folders in which mount points are created, which must not appear outside the machine."""


@dataclass(frozen=True)
class Pod:
    """A pod as the API server has it."""

    manifest: Mapping[str, Any]

    @property
    def name(self) -> str:
        return self.field("metadata.name")

    @property
    def cluster(self) -> str:
        return self.field("metadata.labels['ray.io/cluster']")

    @property
    def group(self) -> str:
        """The name of its pool, or ``headgroup``."""
        return self.field("metadata.labels['ray.io/group']")

    @property
    def spec(self) -> Any:
        return self.manifest["spec"]

    @property
    def container(self) -> Any:
        """The container that runs Ray."""
        return self.spec["containers"][0]

    def field(self, path: str) -> str:
        """A value of the downward API."""
        name, _, key = path.removeprefix("metadata.").removesuffix("']").partition("['")
        value = self.manifest["metadata"][name]
        return str(value[key] if key else value)

    def environment(self, container: Any, secrets: Secrets) -> dict[str, str]:
        """The variables of a container."""
        variables: dict[str, str] = {}
        for source in container.get("envFrom", ()):
            variables |= secrets[source["secretRef"]["name"]]
        for variable in container.get("env", ()):
            match variable.get("valueFrom"):
                case {"fieldRef": {"fieldPath": path}}:
                    value = self.field(path)
                case {"secretKeyRef": {"name": secret, "key": key}}:
                    value = secrets[secret][key]
                case _:
                    value = _expand(variable.get("value", ""), variables)
            variables[variable["name"]] = value
        return variables

    def command(self, container: Any, secrets: Secrets) -> list[str]:
        """The command of a container."""
        variables = self.environment(container, secrets)
        return [_expand(word, variables) for word in container["command"] + container["args"]]

    def files(self, secrets: Secrets) -> dict[str, str]:
        """The contents of the files in its volumes, by ``VOLUME/NAME``."""
        files = {}
        for volume in self.spec["volumes"]:
            for item in volume.get("downwardAPI", {}).get("items", ()):
                text = self.field(item["fieldRef"]["fieldPath"])
                files[f"{volume['name']}/{item['path']}"] = text
            if "secret" in volume:
                for key, text in secrets[volume["secret"]["secretName"]].items():
                    files[f"{volume['name']}/{key}"] = text
        return files


def _expand(text: str, variables: Mapping[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda match: variables.get(match[1], match[0]), text)


def create_namespace(server: Kubernetes) -> str:
    """A new namespace, which enforces the strictest Pod Security Standard."""
    name, labels = f"test-{uuid4().hex[:6]}", {"pod-security.kubernetes.io/enforce": "restricted"}
    namespace = {"metadata": {"name": name, "labels": labels}}
    server.api.post("/api/v1/namespaces", json=namespace).raise_for_status()
    return name


def await_pods(server: Kubernetes, namespace: str, cluster: Any) -> list[Pod]:
    """The pods of a RayCluster, head first, once KubeRay has created them all."""
    count = 1 + sum(group["replicas"] for group in cluster["spec"]["workerGroupSpecs"])
    selector = f"ray.io/cluster={cluster['metadata']['name']}"
    path = f"/api/v1/namespaces/{namespace}/pods?labelSelector={selector}"
    wait_until(lambda: len(server.items(path)) == count, 180, f"the pods of {selector}")
    pods = map(Pod, server.items(path))
    return sorted(pods, key=lambda pod: (pod.group != "headgroup", pod.group))


def chart_pods(server: Kubernetes, values: Mapping[str, Any]) -> list[Pod]:
    """Installs the chart in a new namespace, and returns its pods, head first."""
    namespace = create_namespace(server)
    server.run("helm", "install", "tondo", CHART, "-n", namespace, "-f-", text=json.dumps(values))
    (cluster,) = server.items(f"/apis/ray.io/v1/namespaces/{namespace}/rayclusters")
    return await_pods(server, namespace, cluster)


class RunningPod:
    """Starts a pod's init containers and then Ray on a fresh machine, without waiting.

    ``head`` is the address of the head's Service. ``image`` overrides the image's variables.
    """

    def __init__(
        self,
        pod: Pod,
        machine: Machine,
        secrets: Secrets,
        head: str,
        log: Path,
        image: Mapping[str, str] | None = None,
    ) -> None:
        self.pod, self.machine, self._secrets = pod, machine, secrets
        self._image = {**_IMAGE_ENV, "TMPDIR": str(machine.disk), **(image or {})}
        self.update_secrets(secrets)
        self._mount()
        self.resolve_head(head)
        *first, last = (
            shlex.join(self._in_container(container, *pod.command(container, secrets)))
            for container in (*pod.spec["initContainers"], pod.container)
        )
        script = "\n".join([*first, f"exec {last}"])
        self.process = ServerProcess(machine.entering("sh", "-ec", script), log, log.parent)
        self.process.launch()

    def _mount(self) -> None:
        disk, lines = self.machine.disk, []
        for index, folder in enumerate(_OVERLAYS):
            upper, work = disk / f"upper-{index}", disk / f"work-{index}"
            options = f"lowerdir={folder},upperdir={upper},workdir={work}"
            lines += [f"mkdir {upper} {work}", f"mount -t overlay -o {options} none {folder}"]
        for mount in self.pod.container["volumeMounts"]:
            source = disk / "volumes" / mount["name"] / mount.get("subPath", "")
            if (target := mount["mountPath"]).startswith((*_OVERLAYS, "/var/tmp")):
                options = "bind,ro" if mount.get("readOnly") else "bind"
                lines += [f"mkdir -p {source} {target}", f"mount -o {options} {source} {target}"]
        lines.append("rm -f /etc/hosts /etc/resolv.conf")  # they may be links to the outside
        done = self.machine.run("sh", "-ec", "\n".join(lines), environment=_IMAGE_ENV)
        assert done.returncode == 0, done.stderr

    def _in_container(self, container: Any, *command: str) -> list[str]:
        variables = self._image | self.pod.environment(container, self._secrets)
        assignments = (f"{name}={value}" for name, value in variables.items())
        return ["env", "-i", "-C", container.get("workingDir", "/"), *assignments, *command]

    def path(self, inside: str) -> Path:
        """A file of the pod as it is seen from outside."""
        return self.machine.root().parents[len(self.machine.disk.parts) - 2] / inside.lstrip("/")

    def update_secrets(self, secrets: Secrets) -> None:
        """Replaces the mounted files, as the kubelet does when a Secret changes."""
        for name, text in self.pod.files(secrets).items():
            file = self.machine.root() / "volumes" / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.with_name(".new").write_text(text)
            file.with_name(".new").replace(file).chmod(0o440)

    def resolve_head(self, address: str) -> None:
        """Points the name of the head's Service at this address."""
        domain = f"{self.pod.field('metadata.namespace')}.svc.cluster.local"
        self.path("/etc/resolv.conf").write_text(f"search {domain}\n")
        self.path("/etc/hosts").write_text(
            f"127.0.0.1 localhost\n{self.machine.address} {os.uname().nodename}\n"
            f"{address} {self.pod.cluster}-head-svc.{domain}\n"
        )

    def run(self, *command: str, timeout: float = 300) -> subprocess.CompletedProcess[str]:
        """Runs a command like ``kubectl exec POD -- bash -c COMMAND``."""
        shell = self._in_container(self.pod.container, "bash", "--norc", "-c", shlex.join(command))
        return self.machine.run(*shell, environment=_IMAGE_ENV, timeout=timeout)

    def is_ready(self) -> bool:
        """Whether its readiness probe succeeds now."""
        return self.passes(self.pod.container["readinessProbe"])

    def passes(self, probe: Any) -> bool:
        """Whether a probe succeeds now. Like the kubelet, it does not verify certificates."""
        if "exec" in probe:
            return self.run(*probe["exec"]["command"]).returncode == 0
        request = probe["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in self.pod.container["ports"]}
        port = ports.get(request["port"], request["port"])
        url = f"{request['scheme'].lower()}://{self.machine.address}:{port}{request['path']}"
        try:
            timeout = probe["timeoutSeconds"]
            return httpx.get(url, verify=False, timeout=timeout, trust_env=False).is_success
        except httpx.TransportError:
            return False

    def await_ready(self, seconds: float = 600) -> None:
        """Waits until it is ready. Raises with the end of its log if it exits or takes longer."""
        self.process.wait(lambda: not self._exits_within(1) and self.is_ready(), seconds)

    def _exits_within(self, seconds: float) -> bool:
        return not psutil.wait_procs(psutil.Process(self.process.pid).children(), seconds)[1]

    def terminate(self) -> None:
        """Ends it as an eviction does: the preStop hook, SIGTERM, and then the machine."""
        if hook := self.pod.container.get("lifecycle", {}).get("preStop"):
            self.run(*hook["exec"]["command"])
        for process in psutil.Process(self.process.pid).children():
            process.send_signal(signal.SIGTERM)
        self._exits_within(self.pod.spec["terminationGracePeriodSeconds"])
        self.machine.cut_power()
        self.process.kill()

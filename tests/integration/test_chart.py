"""The Helm chart on a real API server with KubeRay. The tests report the states of pods."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.servers.kubernetes import Kubernetes, kubernetes_server
from tests.support.app.installation import wait_until
from tests.support.app.pods import CHART, Pod, await_pods, chart_pods, create_namespace
from tests.support.paths import ROOT
from tondo.app.cluster.lifecycle.service.kubernetes.chart import read_values, render_chart
from tondo.app.cluster.lifecycle.service.kubernetes.export import export
from tondo.app.installation.settings import load_settings

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(900)]

STORES = {
    "online": {"store": "redis", "redis_url": "redis://redis.data/0?sentinel=a&fallbacks=b:1"},
    "stream": {"log": "kafka", "kafka_servers": "kafka.data:9092", "land_s": 30.0},
}
SETTINGS = STORES | {
    "state": {"url": "postgresql://tondo@postgres.data/tondo"},
    "storage": {"url": "s3://models/tondo", "cache_bytes": 30_000_000_000},
}
SMALL = {"settings": SETTINGS}
REDIS = {"redis_url": "rediss://ray@ray.data", "redis_password_file": "/etc/tondo/secrets/redis"}
LARGE = yaml.safe_load((CHART.parent / "large.yaml").read_text()) | {
    "settings": SETTINGS | {"ray": REDIS, "serving": {"grpc_port": 8001, "reserved_nodes": True}},
    "imagePullSecrets": [{"name": "registry"}],
    "env": [{"name": "GREETING", "value": 'grüß "dich" <3'}],
    "envFrom": [{"secretRef": {"name": "cloud"}}],
    "podAnnotations": {"restart": "1"},
    "serviceAccount": {"annotations": {"role": "tondo"}},
    "tls": {"secret": "certificate", "nodeCaSecret": "authority"},
    "ingress": {"host": "tondo.example.com", "className": "traefik", "tlsSecret": "public"},
}
LARGE["pools"]["training"] |= {"min": 1, "image": "tondo:gpu"}
RULES = (ROOT / "configs/monitoring/rules.yaml").read_text()
MONITORED = {"settings": STORES, "monitoring": {"podMonitor": True, "rules": RULES}}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kubernetes]:
    with kubernetes_server(tmp_path_factory.mktemp("kubernetes")) as running:
        yield running


class Namespace:
    """A namespace for one release."""

    def __init__(self, server: Kubernetes, folder: Path) -> None:
        self.server, self.name, self._folder = server, create_namespace(server), folder
        self.core = f"/api/v1/namespaces/{self.name}"
        self.ray = f"/apis/ray.io/v1/namespaces/{self.name}/rayclusters"
        self._seen_pods: set[str] = set()

    def helm(self, command: str, *arguments: str, values: Any = None) -> str:
        chart = (CHART, "-f-") if values else ()
        options = (command, "tondo", *chart, "-n", self.name, *arguments)
        return self.server.run("helm", *options, text=json.dumps(values))

    def clusters(self) -> dict[str, Any]:
        """The Ray clusters by image."""
        return {
            each["spec"]["headGroupSpec"]["template"]["spec"]["containers"][0]["image"]: each
            for each in self.server.items(self.ray)
        }

    def pods(self, image: str = "tondo") -> list[Pod]:
        return await_pods(self.server, self.name, self.clusters()[image])

    def select(self, labels: dict[str, str]) -> list[Pod]:
        selector = ",".join(map("=".join, labels.items()))
        return list(map(Pod, self.server.items(f"{self.core}/pods?labelSelector={selector}")))

    def report(self, *pods: Pod, phase: str = "Running") -> None:
        """Reports that pods are ready, or have ended."""
        conditions = [{"type": "Ready", "status": str(phase == "Running")}]
        for pod in pods:
            status = {"phase": phase, "conditions": conditions}
            self.patch(f"{self.core}/pods/{pod.name}/status", {"status": status})

    def patch(self, path: str, change: Any) -> None:
        kind = "json" if isinstance(change, list) else "merge"
        headers = {"Content-Type": f"application/{kind}-patch+json"}
        self.server.api.patch(path, json=change, headers=headers).raise_for_status()

    def evict(self, pod: Pod) -> bool:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name}}
        path = f"{self.core}/pods/{pod.name}/eviction"
        return self.server.api.post(path, json=eviction).is_success

    def new_job_pod(self) -> Pod | None:
        for pod in map(Pod, self.server.items(f"{self.core}/pods?labelSelector=job-name")):
            if pod.name not in self._seen_pods:
                self._seen_pods.add(pod.name)
                return pod
        return None

    @contextmanager
    def job(self, pod: Pod) -> Iterator[None]:
        """Runs a Job's pod with its service account. The block starts when the Job waits."""
        path = f"{self.core}/serviceaccounts/{pod.spec['serviceAccountName']}/token"
        token = self.server.api.post(path, json={}).raise_for_status().json()["status"]["token"]
        (self._folder / "token").write_text(token)
        (self._folder / "namespace").write_text(self.name)
        shutil.copy(self.server.certificates.authority, self._folder / "ca.crt")
        _, *arguments = pod.command(pod.container, {})
        command = [sys.executable, *arguments, f"--account-dir={self._folder}"]
        environment = {
            "KUBERNETES_SERVICE_HOST": "127.0.0.1",
            "KUBERNETES_SERVICE_PORT": str(self.server.port),
        }
        marker = b"waiting" if "--keep" in str(arguments) else b"deleting"
        with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE) as process:
            try:
                assert any(line.startswith(marker) for line in process.stdout)
                yield
                assert process.wait(120) == 0
            finally:
                process.kill()
        self.report(pod, phase="Succeeded")

    @contextmanager
    def running_helm(self, *arguments: str, values: Any = None) -> Iterator[None]:
        """Runs Helm and its hook during the block. Both must succeed."""
        with ThreadPoolExecutor() as pool:
            helm = pool.submit(self.helm, *arguments, "--timeout=2m", values=values)
            pod = wait_until(
                lambda: helm.result() if helm.done() else self.new_job_pod(), 120, "the hook"
            )
            with self.job(pod):
                yield
            helm.result()


@pytest.fixture
def namespace(server: Kubernetes, tmp_path: Path) -> Namespace:
    return Namespace(server, tmp_path)


@pytest.mark.parametrize("values", [SMALL, LARGE, MONITORED], ids=["small", "large", "monitored"])
def test_tondo_renders_the_chart_as_helm_does(server: Kubernetes, values, tmp_path: Path) -> None:
    def parse(text: str) -> dict[tuple[str, str], Any]:
        manifests = filter(None, yaml.load_all(text, yaml.CSafeLoader))
        return {(each["kind"], each["metadata"]["name"]): each for each in manifests}

    (file := tmp_path / "values.yaml").write_text(yaml.safe_dump(values))
    expected = parse(server.run("helm", "template", "tondo", CHART, "-f", file))
    assert parse(render_chart(read_values(file), "Helm")) == expected
    server.run("helm", "lint", "--strict", CHART, "-f", file)
    if values is MONITORED:
        assert expected["PrometheusRule", "tondo"]["spec"] == yaml.safe_load(RULES)


def test_the_guides_values_fit_4_cpus_and_16_gb_twice(server: Kubernetes, tmp_path: Path) -> None:
    """Twice, because an upgrade runs two clusters."""
    guide = (ROOT / "docs/operate/kubernetes.md").read_text()
    pods = chart_pods(server, yaml.safe_load(re.findall("(?s)```yaml\n(.*?)```", guide)[0]))
    requests = [each["resources"]["requests"] for pod in pods for each in pod.spec["containers"]]
    units = {"Mi": 2**20, "Gi": 2**30}
    assert 2 * sum(int(each["cpu"].removesuffix("m")) for each in requests) < 4000
    assert (
        2 * sum(int(each["memory"][:-2]) * units[each["memory"][-2:]] for each in requests) < 16e9
    )
    assert not any("nodeSelector" in pod.spec for pod in pods)
    file = tmp_path / "settings.yaml"
    file.write_text(pods[0].field("metadata.annotations['tondo/settings']"))
    assert load_settings(file, {}).ray.redis_url


def test_install_upgrade_rollback_and_uninstall(namespace: Namespace) -> None:
    """An old cluster is removed only when the new one is up, and the Service selects both."""
    assert "single point of failure" in namespace.helm("install", values=SMALL)
    namespace.report(*namespace.pods())
    with namespace.running_helm("upgrade", "--set=image=tondo:2", values=SMALL):
        head, jobs, *workers = namespace.pods("tondo:2")
        namespace.report(jobs, *workers)
        service = namespace.server.api.get(f"{namespace.core}/services/tondo").json()
        selected = {pod.name for pod in namespace.select(service["spec"]["selector"])}
        assert selected == {pod.name for pod in workers + namespace.pods()[2:]}
        namespace.report(head)
    assert namespace.clusters().keys() == {"tondo:2"}

    with namespace.running_helm("rollback"):
        assert namespace.clusters().keys() == {"tondo", "tondo:2"}
        namespace.report(*namespace.pods())
    assert namespace.clusters().keys() == {"tondo"}

    changes = "--set=upgrade=recreate,settings.serving.replicas=3"
    with namespace.running_helm("upgrade", changes, values=SMALL):
        assert len(namespace.server.items(namespace.ray)) == 1
        pods = namespace.pods()
        assert '"replicas":3' in pods[0].field("metadata.annotations['tondo/settings']")
        namespace.report(*pods)

    with namespace.running_helm("uninstall"):
        pass
    assert not namespace.clusters()
    wait_until(lambda: not namespace.select({}), 120, "no pods")


def test_rolling_back_a_failed_upgrade_keeps_the_old_pods(namespace: Namespace) -> None:
    """With a Redis, KubeRay rewrites the RayCluster, which must not conflict with Helm's."""
    namespace.helm("install", values={"settings": SETTINGS | {"ray": REDIS}})
    namespace.report(*(pods := namespace.pods()))
    with pytest.raises(AssertionError, match="post-upgrade hooks failed"):
        namespace.helm("upgrade", "--set=image=missing", "--timeout=5s", values=SMALL)
    wait_until(namespace.new_job_pod, 60, "the pod that cannot pull its image")
    with namespace.running_helm("rollback"):
        pass
    assert namespace.clusters().keys() == {"tondo"}
    assert [pod.name for pod in namespace.pods()] == [pod.name for pod in pods]


def test_a_drain_evicts_the_head_but_not_the_last_serving_pod(namespace: Namespace) -> None:
    namespace.helm("install", values=SMALL)
    head, jobs, first, second = namespace.pods()
    namespace.report(head, jobs, first, second)
    wait_until(lambda: namespace.evict(first), 60, "the budget allows one eviction")
    assert not namespace.evict(second)
    assert namespace.evict(head)
    namespace.report(*namespace.pods())
    wait_until(lambda: namespace.evict(second), 60, "the replacement counts")


def test_gpus_tls_redis_and_autoscaling(namespace: Namespace) -> None:
    notes = namespace.helm("install", values=LARGE)
    assert "single point of failure" not in notes
    head, *_, gpu = pods = namespace.pods()
    secrets = {"tondo": {"redis": "password"}, "cloud": {}}
    variables = head.environment(head.container, secrets)
    assert variables["RAY_REDIS_ADDRESS"] == "rediss://ray.data:6379"
    assert (variables["REDIS_USERNAME"], variables["REDIS_PASSWORD"]) == ("ray", "password")
    metadata = namespace.clusters()["tondo"]["metadata"]
    assert variables["RAY_external_storage_namespace"] == metadata["uid"]
    assert "--num-gpus=1" in gpu.environment(gpu.container, secrets)["KUBERAY_GEN_RAY_START_CMD"]
    assert gpu.container["image"] == "tondo:gpu"
    # The containers that KubeRay adds need the node's certificate too.
    for pod, container in (head, head.spec["containers"][1]), (gpu, gpu.spec["initContainers"][1]):
        assert container["command"][0] == "/bin/bash"
        folder = str(Path(pod.environment(container, secrets)["BASH_ENV"]).parent)
        assert {"name": "local", "mountPath": folder} in container["volumeMounts"]

    # An upgrade that changes no pod keeps the cluster, and the pod that the autoscaler added.
    namespace.report(*pods)
    scale = {"op": "replace", "path": "/spec/workerGroupSpecs/0/replicas", "value": 1}
    namespace.patch(f"{namespace.ray}/{head.cluster}", [scale])
    names = {pod.name for pod in namespace.pods()}
    change = "--set=ingress.host=ml.example.com"
    with namespace.running_helm("upgrade", "--force-conflicts", change, values=LARGE):
        pass
    assert {pod.name for pod in namespace.select({"ray.io/cluster": head.cluster})} == names

    with namespace.running_helm("uninstall"):
        cleanup = wait_until(namespace.new_job_pod, 120, "KubeRay's cleanup of Redis")
        namespace.report(cleanup, phase="Succeeded")
    assert not namespace.clusters()


def test_exported_manifests_replace_the_previous_ones(namespace: Namespace, tmp_path: Path) -> None:
    """Other Ray clusters in the namespace stay."""
    containers = [{"name": "ray-head", "image": "other"}]
    spec = {"headGroupSpec": {"template": {"spec": {"containers": containers}}}}
    cluster = {"apiVersion": "ray.io/v1", "kind": "RayCluster", "metadata": {"name": "other"}}
    namespace.server.api.post(namespace.ray, json=cluster | {"spec": spec}).raise_for_status()
    (file := tmp_path / "settings.yaml").write_text(yaml.safe_dump(SETTINGS))
    for image in "tondo:1", "tondo:2":
        manifests = export(load_settings(file, {}), tmp_path, image).files[0]
        namespace.server.run("kubectl", "apply", "-n", namespace.name, "-f", manifests)
        with namespace.job(wait_until(namespace.new_job_pod, 60, "the Job")):
            namespace.report(*namespace.pods(image))
        assert namespace.clusters().keys() == {image, "other"}

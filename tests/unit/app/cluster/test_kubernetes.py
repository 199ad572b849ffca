"""The manifests for Kubernetes: valid by the published schemas, and true to the settings."""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import jsonschema
import kubernetes_validate
import pytest
import yaml

from tests.conftest import ROOT, Tondo
from tests.servers.process import missing
from tondo.app.cluster.service.kubernetes.export import KubernetesExport, export
from tondo.app.errors import SettingsError
from tondo.app.installation import node_environment
from tondo.app.installation.settings import load_settings
from tondo.serving.capacity.node_pools import RESERVED_CPU, RESERVED_POOL
from tondo.serving.environment import serve_environment

KUBERAY = "github.com/ray-project/kuberay/ray-operator@v1.5.0"
OLDEST, NEWEST = "1.25", "1.37"
SERVERS = {
    "TONDO_ONLINE_STORE": "cassandra",
    "TONDO_ONLINE_CASSANDRA_CONTACT_POINTS": "cassandra-0.data,cassandra-1.data",
    "TONDO_ONLINE_CASSANDRA_PASSWORD_FILE": "/home/me/cassandra password",
    "TONDO_STREAM_LOG": "kafka",
    "TONDO_STREAM_KAFKA_SERVERS": "kafka.data:9092",
    "TONDO_STATE_URL": "postgresql://tondo@postgres.data/tondo",
    "TONDO_STORAGE_URL": "s3://models/tondo",
    "TONDO_SERVING_GRPC_PORT": "8001",
    "TONDO_HTTP_PORT": "8080",
}
Objects = dict[tuple[str, str], Any]


@pytest.fixture(scope="module")
def written(tmp_path_factory: pytest.TempPathFactory) -> KubernetesExport:
    """The files for an installation on servers."""
    return export(load_settings(environ=SERVERS), tmp_path_factory.mktemp("k8s"), "example.com/t:1")


@pytest.fixture(scope="module")
def objects(written: KubernetesExport) -> Objects:
    """The manifests by kind and name."""
    made = yaml.safe_load_all(written.files[0].read_text())
    return {(one["kind"], one["metadata"]["name"]): one for one in made}


@pytest.fixture(scope="module")
def kuberay() -> jsonschema.Draft202012Validator:
    """What KubeRay's operator takes as a RayCluster; keys that it does not know are errors."""
    if shutil.which("go") is None:
        missing("Go", "apt-get install golang-go")
    command = ["go", "mod", "download", "-json", KUBERAY]
    done = subprocess.run(command, cwd="/", capture_output=True, check=True, timeout=120)
    definition = Path(json.loads(done.stdout)["Dir"], "config/crd/bases/ray.io_rayclusters.yaml")
    loaded = yaml.load(definition.read_text(), yaml.CSafeLoader)
    (found,) = (one for one in loaded["spec"]["versions"] if one["name"] == "v1")
    return jsonschema.Draft202012Validator(closed(found["schema"]["openAPIV3Schema"]))


def closed(part: Any) -> Any:
    """The schema without room for other keys, as the API server's strict validation has it."""
    if isinstance(part, list):
        return [closed(each) for each in part]
    if not isinstance(part, dict):
        return part
    made = {key: closed(value) for key, value in part.items()}
    is_object = isinstance(part.get("properties"), dict) and part.get("type") == "object"
    is_open = part.get("x-kubernetes-preserve-unknown-fields") or "additionalProperties" in part
    return made | ({"additionalProperties": False} if is_object and not is_open else {})


def groups(objects: Objects) -> dict[str, Any]:
    """The pods of Ray by the name of their group."""
    spec = objects["RayCluster", "tondo"]["spec"]
    workers = {group["groupName"]: group for group in spec["workerGroupSpecs"]}
    return {"head": spec["headGroupSpec"], **workers}


def containers(objects: Objects) -> Iterator[Any]:
    """The container of each group."""
    for group in groups(objects).values():
        (container,) = group["template"]["spec"]["containers"]
        yield container


@pytest.mark.thorough
def test_the_ray_cluster_is_valid(
    objects: Objects, kuberay: jsonschema.Draft202012Validator
) -> None:
    """By KubeRay's own schema, which would have found a misspelt key."""
    cluster = objects["RayCluster", "tondo"]
    kuberay.validate(cluster)
    (*_, container) = containers(objects)
    container["volumeMount"] = container.pop("volumeMounts")
    with pytest.raises(jsonschema.ValidationError, match="volumeMount"):
        kuberay.validate(cluster)
    container["volumeMounts"] = container.pop("volumeMount")


@pytest.mark.sampled
@pytest.mark.parametrize("version", [OLDEST, NEWEST])
def test_everything_else_is_valid(objects: Objects, version: str) -> None:
    """By the schemas of Kubernetes itself, the pods of Ray included."""
    own = [one for (kind, _), one in objects.items() if kind != "RayCluster"]
    pods = [{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
             "spec": group["template"]["spec"]}
            for name, group in groups(objects).items()]  # fmt: skip
    for one in own + pods:
        kubernetes_validate.validate(one, version, strict=True)
    kinds = {one["kind"] for one in own}
    assert kinds >= {"ConfigMap", "Service", "PodDisruptionBudget", "NetworkPolicy"}


def test_no_service_of_the_cluster_is_taken_for_a_setting(objects: Objects) -> None:
    """Kubernetes would name a Service ``tondo`` to each pod in TONDO_PORT and other variables."""
    specs = [group["template"]["spec"] for group in groups(objects).values()]
    assert [spec["enableServiceLinks"] for spec in specs] == [False] * len(specs)


def test_every_pod_has_the_serving_flags(objects: Objects) -> None:
    """Ray Serve and HAProxy read them when they start, as on the nodes of cluster.yaml."""
    environment = objects["ConfigMap", "tondo-environment"]["data"]
    assert environment.items() >= serve_environment(node_environment.LOCAL).items()
    assert not any("$(" in value for value in environment.values())  # which Kubernetes expands
    for container in containers(objects):
        assert container["envFrom"] == [{"configMapRef": {"name": "tondo-environment"}}]
        assert {"name": "RAY_AUTH_MODE", "value": "token"} in container["env"]


def test_the_pools_are_those_of_the_cluster_file(objects: Objects) -> None:
    """Names, labels, sizes and GPUs; a pod leaves some of its node's CPUs to the system."""
    cluster = yaml.safe_load((ROOT / "cluster.yaml").read_text())
    nodes, found = cluster["available_node_types"], groups(objects)
    assert found.keys() == nodes.keys()
    for name in found.keys() - {cluster["head_node_type"]}:
        group, node = found[name], nodes[name]
        limits = group["template"]["spec"]["containers"][0]["resources"]["limits"]
        assert group["labels"] == node["labels"]
        sizes = group["minReplicas"], group["maxReplicas"]
        assert sizes == (node["min_workers"], node["max_workers"])
        assert int(limits.get("nvidia.com/gpu", 0)) == node["resources"].get("GPU", 0)
        cpus = node["resources"]["CPU"] or node["resources"][RESERVED_CPU]
        assert 0.8 * cpus < int(limits["cpu"]) < cpus
    assert found["head"]["rayStartParams"]["num-cpus"] == "0"


def test_reserved_pods_offer_no_cpus_and_have_their_own_service(tmp_path: Path) -> None:
    """KubeRay passes the start parameters through a shell."""
    settings = load_settings(environ=SERVERS | {"TONDO_SERVING_RESERVED_NODES": "true"})
    assert settings.serving.places == (0, 1)
    manifests = yaml.safe_load_all(export(settings, tmp_path).files[0].read_text())
    objects = {(each["kind"], each["metadata"]["name"]): each for each in manifests}
    group = groups(objects)[RESERVED_POOL]
    assert (group["minReplicas"], group["rayStartParams"]["num-cpus"]) == (2, "0")
    assert json.loads(*shlex.split(group["rayStartParams"]["resources"])) == {RESERVED_CPU: 7}
    assert objects["Service", "tondo-tier-1"]["spec"]["selector"]["ray.io/group"] == RESERVED_POOL


def test_pods_read_the_same_settings(objects: Objects, tmp_path: Path) -> None:
    """But for what only this machine has: its folders, and the files with passwords."""
    file = tmp_path / "settings.yaml"
    file.write_text(objects["ConfigMap", "tondo-settings"]["data"]["settings.yaml"])
    there, here = load_settings(file, {}), load_settings(environ=SERVERS)
    assert (there.state, there.storage, there.serving) == (here.state, here.storage, here.serving)
    assert there.http == here.http.model_copy(update={"host": "0.0.0.0"})
    assert there.online.cassandra_contact_points == here.online.cassandra_contact_points
    mounts = {mount["name"]: mount for mount in next(containers(objects))["volumeMounts"]}
    assert there.online.cassandra_password_file.startswith(f"{mounts['secrets']['mountPath']}/")
    assert there.stream.checkpoint_dir.startswith(f"{mounts['local']['mountPath']}/")


REDIS = {
    "TONDO_STREAM_LOG": "redis",
    "TONDO_STREAM_REDIS_URL": "rediss://ray@redis.data:6380/2",
    "TONDO_STREAM_REDIS_PASSWORD_FILE": "/home/me/redis",
}


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("changed", "options"),
    [
        ({}, None),
        (REDIS, {"redisAddress": "rediss://redis.data:6380", "redisUsername": {"value": "ray"},
                 "redisPassword": {"valueFrom": {"secretKeyRef": {
                     "name": "tondo", "key": "stream.redis_password_file"}}}}),
        ({"TONDO_ONLINE_CACHE_REDIS_URL": "redis://redis.data"},
         {"redisAddress": "redis://redis.data:6379"}),
        (REDIS | {"TONDO_STREAM_LOG": "kafka"}, None),
        ({"TONDO_ONLINE_STORE": "redis", "TONDO_ONLINE_REDIS_URL": "redis://a.b?sentinel=m"}, None),
    ],
)  # fmt: skip
def test_the_head_can_be_replaced_where_there_is_a_redis(
    changed: dict[str, str], options: Any, kuberay: jsonschema.Draft202012Validator, tmp_path: Path
) -> None:
    """It keeps there what the other pods need to go on."""
    written = export(load_settings(environ=SERVERS | changed), tmp_path)
    made = list(yaml.safe_load_all(written.files[0].read_text()))
    (cluster,) = (one for one in made if one["kind"] == "RayCluster")
    kuberay.validate(cluster)
    expected = options and options | {"externalStorageNamespace": "tondo"}
    assert cluster["spec"].get("gcsFaultToleranceOptions") == expected


@pytest.mark.sampled
@pytest.mark.parametrize("stored", [True, False])
def test_pods_share_a_volume_only_without_object_storage(stored: bool, tmp_path: Path) -> None:
    """With one, what is on the disk of a pod may be lost."""
    given = {**SERVERS, **({} if stored else {"TONDO_STATE_URL": "", "TONDO_STORAGE_URL": ""})}
    made = list(
        yaml.safe_load_all(export(load_settings(environ=given), tmp_path).files[0].read_text())
    )
    (cluster,) = (one for one in made if one["kind"] == "RayCluster")
    volumes = cluster["spec"]["headGroupSpec"]["template"]["spec"]["volumes"]
    (home,) = (volume for volume in volumes if volume["name"] == "home")
    assert ("emptyDir" in home) == stored
    assert ("PersistentVolumeClaim" in {one["kind"] for one in made}) != stored


def test_budgets_and_services_find_their_pods(objects: Objects) -> None:
    """KubeRay labels the pods of a group by its name; a budget never forbids to drain a node."""
    selected = {"ray.io/cluster": "tondo", "ray.io/group": "cpu"}
    assert objects["Service", "tondo"]["spec"]["selector"] == selected
    budget = objects["PodDisruptionBudget", "tondo-serving"]["spec"]
    assert budget["selector"]["matchLabels"] == selected
    assert 0 < budget["minAvailable"] < groups(objects)["cpu"]["minReplicas"]
    ports = {port["targetPort"] for port in objects["Service", "tondo"]["spec"]["ports"]}
    assert ports == {8080, 8001}


@pytest.mark.parametrize(
    ("changed", "told"),
    [
        ({"TONDO_ONLINE_STORE": "embedded"}, "online.store would store state"),
        ({"TONDO_STREAM_KAFKA_SERVERS": "kafka.data:9092, localhost:9092"}, "kafka_servers is loc"),
        ({"TONDO_STATE_URL": "postgresql://me@127.0.0.1/t"}, "state.url is"),
        ({"TONDO_ONLINE_CACHE_REDIS_URL": "redis://[::1]:6379"}, "cache_redis_url is"),
        ({"TONDO_STREAM_REDIS_URL": "redis://:secret@redis/0"}, "contains a password"),
    ],
)
def test_what_cannot_work_in_pods_is_refused(
    changed: dict[str, str], told: str, tmp_path: Path
) -> None:
    """Before anything is written."""
    with pytest.raises(SettingsError, match=told):
        export(load_settings(environ=SERVERS | changed), tmp_path / "k8s")
    assert not (tmp_path / "k8s").exists()


def test_the_command_says_how_to_make_the_secret(
    tondo: Tondo, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each password has the name of its setting there, and stays out of the files."""
    for name, value in SERVERS.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("TONDO_ALERTS_WEBHOOK_URL", "https://hooks.example.com/T0/secret")
    ran = tondo("kubernetes", "out", "--image", "example.com/t:1")
    assert '--from-literal=TONDO_ALERTS_WEBHOOK_URL="$TONDO_ALERTS_WEBHOOK_URL"' in ran.err
    assert "hooks.example.com" not in Path("out/tondo.yaml").read_text() + ran.err
    assert ran.out.split() == ["out/tondo.yaml", "out/Dockerfile", "out/constraints.txt"]
    assert "online.cassandra_password_file='/home/me/cassandra password'" in ran.err
    assert "/home/me" not in Path("out/tondo.yaml").read_text()
    assert "noeviction" not in ran.err
    monkeypatch.setenv("TONDO_ONLINE_CACHE_REDIS_URL", "redis://redis.data")
    assert "redis://redis.data:6379: set its maxmemory-policy" in tondo("kubernetes", "out").err


def test_a_shell_takes_the_variables_of_a_machine(
    tondo: Tondo, tondo_home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Value by value as pods have them, lines and quotes included."""
    monkeypatch.setattr(node_environment, "LOCAL", str(tmp_path / "sockets"))
    file = tmp_path / "settings.yaml"
    file.write_text("serving: {haproxy_stats_port: 8405}")
    variables = exported_by(tondo("env", "--config", file).out)
    assert (tmp_path / "sockets").stat().st_mode & 0o777 == 0o700
    expected = node_environment.node_environment(load_settings(file))
    del expected["RAY_gcs_rpc_server_reconnect_timeout_s"]  # else they would outlive `ray down`
    assert variables == expected | {
        "RAY_AUTH_MODE": "token",
        "TONDO_HOME": str(tondo_home),
        "TONDO_CONFIG": str(file),
    }
    assert variables["RAY_SERVE_HAPROXY_STATS_PORT"] == "8405"
    monkeypatch.setattr("os.getuid", lambda: -1)
    assert "belongs to another user" in tondo("env").err


def exported_by(script: str) -> dict[str, str]:
    """What a shell has in its environment after these lines."""
    probe = ["env", "-i", "bash", "-c", f"{script}\nenv -0"]
    done = subprocess.run(probe, capture_output=True, text=True, timeout=60, check=True)
    pairs = dict(entry.split("=", 1) for entry in done.stdout.split("\0") if "=" in entry)
    return {name: value for name, value in pairs.items() if name not in ("PWD", "SHLVL", "_")}


def test_kuberay_cannot_override_the_reconnect_timeout(objects: Objects) -> None:
    """KubeRay adds 600 s to ``env`` unless the variable is there, and ``env`` beats ``envFrom``."""
    timeout = {"name": "RAY_gcs_rpc_server_reconnect_timeout_s", "value": "3600"}
    assert all(timeout in container["env"] for container in containers(objects))

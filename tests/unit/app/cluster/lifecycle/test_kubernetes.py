"""The exported manifests are true to the settings. test_chart.py gives them to a real server."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest
import yaml

from tests.conftest import ROOT, Tondo
from tondo.app.cluster.lifecycle.service.kubernetes.export import export
from tondo.app.cluster.lifecycle.service.kubernetes.start import to_node_type
from tondo.app.errors import BadInput, SettingsError
from tondo.app.installation import node_environment
from tondo.app.installation.settings import load_settings
from tondo.serving.capacity.node_pools import RESERVED_CPU, RESERVED_POOL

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


def exported(folder: Path, changed: dict[str, str], values: Path | None = None) -> Objects:
    """The manifests by kind and name, without the hash in the name."""
    file = export(load_settings(environ=SERVERS | changed), folder, None, values).files[0]
    return {
        (each["kind"], re.sub("-[0-9a-f]{8}$", "", each["metadata"]["name"])): each
        for each in yaml.load_all(file.read_text(), yaml.CSafeLoader)
    }


@pytest.fixture(scope="module")
def objects(tmp_path_factory: pytest.TempPathFactory) -> Objects:
    return exported(tmp_path_factory.mktemp("k8s"), {"TONDO_SERVING_RESERVED_NODES": "true"})


def groups(objects: Objects) -> dict[str, Any]:
    """The pods of Ray by the name of their group."""
    spec = objects["RayCluster", "tondo"]["spec"]
    workers = {group["groupName"]: group for group in spec["workerGroupSpecs"]}
    return {"head": spec["headGroupSpec"], **workers}


@pytest.mark.sampled
@pytest.mark.parametrize("version", ["1.27", "1.37"])
def test_the_oldest_and_newest_schemas_accept_them(objects: Objects, version: str) -> None:
    """The pods of Ray included."""
    manifests = [each for (kind, _), each in objects.items() if kind != "RayCluster"]
    pods = [{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
             "spec": group["template"]["spec"]}
            for name, group in groups(objects).items()]  # fmt: skip
    for manifest in manifests + pods:
        kubernetes_validate.validate(manifest, version, strict=True)


def test_no_service_of_the_cluster_is_taken_for_a_setting(objects: Objects) -> None:
    """Kubernetes would name a Service ``tondo`` to each pod in TONDO_PORT and other variables."""
    specs = [group["template"]["spec"] for group in groups(objects).values()]
    assert [spec["enableServiceLinks"] for spec in specs] == [False] * len(specs)


def test_the_pools_are_those_of_the_cluster_file(objects: Objects) -> None:
    """As the head describes them to Tondo; a pod leaves one of its node's CPUs to the system."""
    nodes = yaml.safe_load((ROOT / "cluster.yaml").read_text())["available_node_types"]
    del nodes["head"]
    nodes[RESERVED_POOL]["min_workers"] = 2
    head = groups(objects)["head"]
    pools = json.loads(head["template"]["spec"]["containers"][0]["args"][0].split("'")[1])
    assert pools.keys() == {"jobs"} | {node["labels"]["tondo-pool"] for node in nodes.values()}
    for node in nodes.values():
        name = node["labels"]["tondo-pool"]
        group, node_type = groups(objects)[name], to_node_type(pools[name])
        assert group["labels"] == node_type["labels"] == node["labels"]
        assert group["minReplicas"] == node["min_workers"]
        assert group["maxReplicas"] == node_type["max_workers"] == node["max_workers"]
        cpu, gib = (RESERVED_CPU, 12) if name == RESERVED_POOL else ("CPU", 28)
        in_pod = {cpu: node["resources"][cpu] - 1, "memory": gib * 2**30}
        if name == "serving":
            in_pod |= {"CPU": 0, RESERVED_CPU: in_pod["CPU"]}
        assert node_type["resources"] == {"GPU": 0} | node["resources"] | in_pod
    assert head["rayStartParams"]["num-cpus"] == "0"


def test_reserved_pods_offer_no_cpus_and_have_their_own_service(objects: Objects) -> None:
    """KubeRay passes the start parameters through a shell."""
    group = groups(objects)[RESERVED_POOL]
    assert (group["minReplicas"], group["rayStartParams"]["num-cpus"]) == (2, "0")
    assert json.loads(*shlex.split(group["rayStartParams"]["resources"])) == {RESERVED_CPU: 7}
    assert objects["Service", "tondo-tier-1"]["spec"]["selector"]["ray.io/group"] == RESERVED_POOL


@pytest.mark.parametrize(("values", "has_jobs"), [("{}", True), ("pools: {jobs: null}", False)])
def test_jobs_share_a_container_with_replicas_only_without_their_pool(values, has_jobs, tmp_path):
    (file := tmp_path / "values.yaml").write_text(values)
    pods = groups(exported(tmp_path, {}, file))
    cpus = {name: int(group["rayStartParams"]["num-cpus"]) for name, group in pods.items()}
    assert {name for name in cpus if cpus[name]} == {"jobs" if has_jobs else "serving"}
    file.write_text(pods["serving"]["template"]["metadata"]["annotations"]["tondo/settings"])
    assert load_settings(file, {}).serving.reserved_pool == has_jobs


def test_no_init_container_has_a_gpu(objects: Objects) -> None:
    (container,) = groups(objects)["training"]["template"]["spec"]["initContainers"]
    assert container["resources"] == {"limits": {"cpu": "7", "memory": "28Gi"}}


def test_the_shared_volume_can_be_chosen(tmp_path: Path) -> None:
    def with_home(home):
        (file := tmp_path / "values.yaml").write_text(f"home: {home}")
        objects = exported(tmp_path, {"TONDO_STORAGE_URL": "", "TONDO_STATE_URL": ""}, file)
        volume = groups(objects)["serving"]["template"]["spec"]["volumes"][-1]
        return objects.get(("PersistentVolumeClaim", "tondo-home")), volume["persistentVolumeClaim"]

    claim, used = with_home("{storageClass: efs, size: 1Ti}")
    assert (claim["spec"]["storageClassName"], used) == ("efs", {"claimName": "tondo-home"})
    assert claim["spec"]["resources"] == {"requests": {"storage": "1Ti"}}
    assert with_home("{existingClaim: mine}") == (None, {"claimName": "mine"})


def test_pods_read_the_same_settings(objects: Objects, tmp_path: Path) -> None:
    """But for what only this machine has: its folders, and the files with passwords."""
    pod, file = groups(objects)["serving"]["template"], tmp_path / "settings.yaml"
    file.write_text(pod["metadata"]["annotations"]["tondo/settings"])
    there = load_settings(file, {})
    reserved = {"TONDO_SERVING_RESERVED_NODES": "true", "TONDO_SERVING_RESERVED_POOL": "true"}
    here = load_settings(environ=SERVERS | reserved)
    assert (there.state, there.storage, there.serving) == (here.state, here.storage, here.serving)
    assert there.http == here.http.model_copy(update={"host": "0.0.0.0"})
    assert there.online.cassandra_contact_points == here.online.cassandra_contact_points
    (container,) = pod["spec"]["containers"]
    volumes = {Path(mount["mountPath"]): mount["name"] for mount in container["volumeMounts"]}
    assert volumes[Path(there.online.cassandra_password_file).parent] == "secrets"
    assert volumes[Path(there.stream.checkpoint_dir).parents[1]] == "local"
    assert {port["name"]: port["containerPort"] for port in container["ports"]} == {
        "http": 8080,
        "grpc": 8001,
        "metrics": here.metrics.port,
        "haproxy": here.serving.haproxy_metrics_port,
    }


INGRESS = "ingress: {host: tondo.example.com, tlsSecret: public}\n"


@pytest.mark.parametrize(
    ("values", "has_proxy"),
    [("{}", False), (INGRESS, True), (INGRESS + "tls: {secret: own}", False)],
)
def test_pods_serve_tls_unless_an_ingress_does(values: str, has_proxy: bool, tmp_path: Path):
    (file := tmp_path / "values.yaml").write_text(values)
    objects = exported(tmp_path, {}, file)
    pod = groups(objects)["serving"]["template"]
    file.write_text(pod["metadata"]["annotations"]["tondo/settings"])
    settings = load_settings(file, {})
    assert (settings.tls.proxy, settings.serves_tls) == (has_proxy, not has_proxy)
    scheme = pod["spec"]["containers"][0]["readinessProbe"]["httpGet"]["scheme"].lower()
    port_name = objects["Service", "tondo"]["spec"]["ports"][0]["name"]
    assert scheme == port_name == ("http" if has_proxy else "https")


@pytest.mark.parametrize(
    "values", ["ingress: {host: tondo.example.com}", INGRESS + "service: {type: LoadBalancer}"]
)
def test_a_way_in_without_tls_needs_a_declared_proxy(values: str, tmp_path: Path) -> None:
    (file := tmp_path / "values.yaml").write_text(values)
    with pytest.raises(BadInput, match="without TLS"):
        exported(tmp_path, {}, file)
    assert ("Ingress", "tondo") in exported(tmp_path, {"TONDO_TLS_PROXY": "true"}, file)


REDIS = {
    "TONDO_STREAM_LOG": "redis",
    "TONDO_STREAM_REDIS_URL": "rediss://ray@redis.data:6380/2",
    "TONDO_STREAM_REDIS_PASSWORD_FILE": "/home/me/redis",
}


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("changed", "options"),
    [
        (REDIS, {"redisAddress": "rediss://redis.data:6380", "redisUsername": {"value": "ray"},
                 "redisPassword": {"valueFrom": {"secretKeyRef": {
                     "name": "tondo", "key": "stream.redis_password_file"}}}}),
        (REDIS | {"TONDO_RAY_REDIS_URL": "redis://own"}, {"redisAddress": "redis://own:6379"}),
        ({"TONDO_ONLINE_CACHE_REDIS_URL": "redis://redis.data"},
         {"redisAddress": "redis://redis.data:6379"}),
        ({}, None),
        (REDIS | {"TONDO_STREAM_LOG": "kafka"}, None),
        ({"TONDO_ONLINE_STORE": "redis", "TONDO_ONLINE_REDIS_URL": "redis://a.b?sentinel=m"}, None),
    ],
)  # fmt: skip
def test_the_head_can_be_replaced_where_there_is_a_redis(
    changed: dict[str, str], options: Any, tmp_path: Path
) -> None:
    """It keeps there what the other pods need to go on, and their settings say so."""
    spec = exported(tmp_path, changed)["RayCluster", "tondo"]["spec"]
    assert spec.get("gcsFaultToleranceOptions") == options
    file = tmp_path / "settings.yaml"
    file.write_text(spec["headGroupSpec"]["template"]["metadata"]["annotations"]["tondo/settings"])
    assert bool(load_settings(file, {}).ray.redis_url) == bool(options)


@pytest.mark.sampled
@pytest.mark.parametrize("stored", [False, True])
def test_pods_share_a_volume_only_without_object_storage(stored: bool, tmp_path: Path) -> None:
    """Two clusters cannot overlap on that volume."""
    objects = exported(tmp_path, {} if stored else {"TONDO_STATE_URL": "", "TONDO_STORAGE_URL": ""})
    volumes = groups(objects)["head"]["template"]["spec"]["volumes"]
    assert any("persistentVolumeClaim" in volume for volume in volumes) != stored
    assert (("PersistentVolumeClaim", "tondo-home") in objects) != stored
    (job,) = objects["Job", "tondo"]["spec"]["template"]["spec"]["containers"]
    assert ("--overlap" in job["args"]) == stored


def test_values_replace_the_large_pools(tmp_path: Path) -> None:
    """A single worker has no disruption budget, or its node could never be drained."""
    (file := tmp_path / "values.yaml").write_text("pools: {serving: {min: 1}}")
    objects = exported(tmp_path, {}, file)
    assert groups(objects).keys() == {"head", "jobs", "serving"}
    assert ("PodDisruptionBudget", "tondo-serving") not in objects


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("pool: {}", "'pool' was unexpected"),
        ("pools: {gpu: {max: 1}}", "is a required property"),
        ("pools: {serving: {max: 1}}", "min above its max"),
        ("settings: {http: {port: 1}}", "contains settings"),
        ("tls:", "'tls' is a required property"),
        ("[]]", "cannot read"),
        ("[1]", "not a mapping"),
    ],
)
def test_invalid_values_are_refused(text: str, message: str, tmp_path: Path) -> None:
    (file := tmp_path / "values.yaml").write_text(text)
    with pytest.raises(BadInput, match=message):
        exported(tmp_path, {}, file)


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
    assert "single point of failure" in ran.err
    assert Path("out/constraints.txt").read_text() == (ROOT / "requirements-dev.lock").read_text()
    assert re.search("ARG EXTRAS=.*cassandra.*kafka", Path("out/Dockerfile").read_text())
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

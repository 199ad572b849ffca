"""Ports, processes, the record of the cluster, and the doctor; no Ray is started here."""

from __future__ import annotations

import json
import logging
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import psutil
import pytest

from tests.conftest import Tondo
from tests.support.app.installation import wait_until
from tests.support.paths import ROOT
from tests.support.ports import free_port
from tondo.app.access.provider_secrets import load_provider_secrets
from tondo.app.cluster.lifecycle.service.down import down
from tondo.app.cluster.lifecycle.service.head import head_environment
from tondo.app.cluster.lifecycle.service.ports import (
    check_ports,
    describe_port_owner,
    is_port_free,
    required_ports,
)
from tondo.app.cluster.lifecycle.service.processes import (
    cluster_processes,
    is_process_alive,
    terminate_processes,
)
from tondo.app.cluster.lifecycle.service.up import _new_cluster, _reload_settings, up
from tondo.app.errors import Conflict, DamagedData, Unavailable
from tondo.app.installation.cluster import (
    Cluster,
    is_same_process,
    read_cluster,
    running_cluster,
    write_cluster,
)
from tondo.app.installation.compose import Platform, open_platform, platform_at
from tondo.app.installation.home import Home
from tondo.app.installation.variables import CLUSTER_VARIABLE
from tondo.app.monitoring.diagnostics.results.status import CheckOutcome
from tondo.app.monitoring.diagnostics.service.doctor import run_doctor_checks
from tondo.app.monitoring.diagnostics.service.status import (
    ClusterSnapshot,
    _actor_rows,
    _serving_rows,
    status,
)
from tondo.features.definitions.library import Library
from tondo.features.system.files import write_private_file


@pytest.fixture
def platform(monkeypatch: pytest.MonkeyPatch) -> Platform:
    """An empty installation whose ports are free ones."""
    for needed in required_ports(open_platform().settings):
        monkeypatch.setenv(needed.variable, str(free_port()))
    return open_platform()


def cluster_id() -> str:
    """Differs between test processes: `down` ends every process of the machine with this id."""
    return f"test-{os.getpid()}"


@pytest.fixture
def child() -> Iterator[subprocess.Popen[bytes]]:
    """A process in a session of its own that lives until it is told to end."""
    process = subprocess.Popen(
        [sys.executable, "-c", "import sys; sys.stdin.read()"],
        stdin=subprocess.PIPE,
        start_new_session=True,
        env={**os.environ, CLUSTER_VARIABLE: cluster_id()},
    )
    try:
        yield process
    finally:
        process.kill()
        process.wait()
        assert process.stdin is not None
        process.stdin.close()


def record(platform: Platform, pid: int = 0, started_at: float = 0.0) -> Cluster:
    """A cluster that is on record for the installation."""
    cluster = Cluster(
        id=cluster_id(),
        address="127.0.0.1:1",
        dashboard="http://127.0.0.1:1",
        home=str(platform.home.root),
        settings=platform.settings.model_dump(mode="json"),
        pid=pid,
        started_at=started_at,
    )
    write_cluster(platform.home.cluster, cluster)
    return cluster


def born(process: subprocess.Popen[bytes]) -> float:
    """When a process began."""
    return psutil.Process(process.pid).create_time()


def quiet(what: str, done: int, total: int) -> None:
    """Reports to nobody."""


def test_a_copied_home_is_not_up(platform: Platform, child: subprocess.Popen[bytes]) -> None:
    """What runs is the original's; a home that was renamed meanwhile can still be taken down."""
    cluster, root = record(platform, child.pid, born(child)), platform.home.root
    copy = Home(root.with_name("copy"))
    shutil.copytree(root, copy.root)
    assert read_cluster(copy.cluster) is None
    assert read_cluster(platform.home.cluster) == cluster
    moved = Home(root.rename(root.with_name("moved")))
    assert read_cluster(moved.cluster) == replace(cluster, home=str(moved.root))


def test_a_taken_port_is_told_with_its_holder(platform: Platform) -> None:
    """Conflict names the port, what it is for, who has it, and the setting that moves it."""
    check_ports(platform.settings)
    with socket.create_server(("127.0.0.1", platform.settings.http.port)):
        with pytest.raises(Conflict) as caught:
            check_ports(platform.settings)
        findings = {f.check: f for f in run_doctor_checks(platform)}
    assert str(platform.settings.http.port) in caught.value.what
    assert f"process {os.getpid()}" in caught.value.what
    assert "TONDO_HTTP_PORT" in caught.value.hint
    finding = findings[f"port {platform.settings.http.port}"]
    assert (finding.state, "TONDO_HTTP_PORT" in finding.hint) == ("broken", True)


def test_a_port_taken_on_every_interface_is_not_free() -> None:
    """Somebody on 0.0.0.0 would be met on loopback."""
    with socket.create_server(("0.0.0.0", 0)) as server:
        port = server.getsockname()[1]
        assert not is_port_free(port)
    assert is_port_free(port)
    assert describe_port_owner(port) == "an unknown process"


def test_every_port_has_a_setting_that_moves_it(platform: Platform) -> None:
    """The variables that errors name exist, and moved every port in this very test."""
    ports = [needed.port for needed in required_ports(platform.settings)]
    assert ports == [int(os.environ[n.variable]) for n in required_ports(platform.settings)]


def test_a_cluster_is_what_was_written(platform: Platform) -> None:
    """The record survives the trip, readable by its owner only."""
    cluster = record(platform)
    assert read_cluster(platform.home.cluster) == cluster
    assert platform.home.cluster.stat().st_mode & 0o077 == 0


@pytest.mark.parametrize("content", ["", "{", "[]", '{"id": "x"}', '{"unknown": 1}'])
def test_a_damaged_record_is_told(platform: Platform, content: str) -> None:
    """A record that cannot be read is an error that says what to do."""
    platform.home.run.mkdir(parents=True)
    platform.home.cluster.write_text(content)
    with pytest.raises(DamagedData) as caught:
        read_cluster(platform.home.cluster)
    assert "Remove the file" in caught.value.hint


def test_jobs_know_the_home_on_every_cluster(platform: Platform) -> None:
    """Processes of a cluster that `up` started inherit it; those of a joined one must be told."""
    home = str(platform.home.root)
    assert record(platform).job_environment == {"TONDO_HOME": home}
    assert record(platform, pid=1).job_environment == {}


def test_a_process_id_given_away_again_is_not_the_process(
    platform: Platform, child: subprocess.Popen[bytes]
) -> None:
    """The same number with another birth is somebody else."""
    assert is_same_process(child.pid, born(child))
    assert not is_same_process(child.pid, born(child) - 100)
    record(platform, child.pid, born(child) - 100)
    assert running_cluster(platform.home.cluster) is None


def test_a_dead_cluster_is_not_running(platform: Platform, child: subprocess.Popen[bytes]) -> None:
    """A first process that died, reaped or not, is no cluster; status says so."""
    record(platform, child.pid, born(child))
    assert running_cluster(platform.home.cluster) is not None
    os.kill(child.pid, signal.SIGKILL)
    os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    assert running_cluster(platform.home.cluster) is None
    (row,) = status(platform)
    assert (row.desired, row.running) == ("up", "down")
    assert "tondo up" in row.why


def test_down_clears_what_a_dead_cluster_left(
    platform: Platform, child: subprocess.Popen[bytes]
) -> None:
    """Its processes are ended, its record is gone, and a second down has nothing to do."""
    cluster, birth = record(platform, pid=1, started_at=1.0), born(child)
    assert [p.pid for p in cluster_processes(cluster)] == [child.pid]
    assert down(platform, quiet) == "down: 1 processes stopped"
    assert not is_same_process(child.pid, birth)
    assert down(platform, quiet) == "nothing to do: the platform is not running"


def test_down_does_not_wait_for_a_head_that_dies(
    platform: Platform, child: subprocess.Popen[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whoever connects to a head in that moment is never answered; down goes on without."""
    record(platform, child.pid, born(child))

    def connect(_: Cluster) -> None:
        child.kill()
        child.wait()
        threading.Event().wait()

    monkeypatch.setattr("tondo.app.cluster.lifecycle.service.down.connect", connect)
    assert down(platform, quiet).splitlines() == [
        "nothing to do: the platform had already stopped",
        "warning: the latest requests may be missing from the prediction log",
        "warning: the latest requests may be missing from the SLO request counts",
    ]
    assert running_cluster(platform.home.cluster) is None


HEAD = """
import os, signal, sys
print("a head that is never up", flush=True)
{}
sys.stdin = open(os.devnull)
signal.pause()
"""
"""Of a head; some code may come before it waits for ever."""
UP = """
import sys
from tondo.app.cluster.lifecycle.service import head, up
from tondo.app.installation.compose import open_platform

head.head_command = lambda _: [sys.executable, "-c", sys.argv[1]]
up.ensure_token = lambda: None
up.up(open_platform(), None, print)
"""
"""``tondo up`` in a process of its own, with that program for a head."""


@pytest.fixture
def never_up(platform: Platform, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], None]:
    """Has ``up`` start another program than Ray."""

    def program(code: str = "") -> None:
        command = [sys.executable, "-c", HEAD.format(code)]
        monkeypatch.setattr(
            "tondo.app.cluster.lifecycle.service.head.head_command", lambda _: command
        )

    monkeypatch.setattr("tondo.app.cluster.lifecycle.service.up.ensure_token", lambda: None)
    return program


def heads(platform: Platform) -> list[int]:
    """The processes that were started for the installation."""
    home, found = str(platform.home.root), []
    for process in psutil.process_iter():
        with suppress(psutil.Error, OSError):
            found += [process.pid] if process.environ().get("TONDO_HOME") == home else []
    return [pid for pid in found if pid != os.getpid() and is_process_alive(psutil.Process(pid))]


def test_up_that_takes_too_long_leaves_nothing(
    platform: Platform, never_up: Callable[[str], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The head that it began is ended, and ``down`` is right that nothing is up."""
    never_up("")
    monkeypatch.setattr("tondo.app.cluster.lifecycle.service.head._START_SECONDS", 1.0)
    with pytest.raises(Unavailable, match="did not start within 1 s"):
        up(platform, None, quiet)
    assert heads(platform) == []
    assert down(platform, quiet) == "nothing to do: the platform is not running"


@pytest.mark.usefixtures("ctrl_c")
def test_up_that_is_interrupted_leaves_nothing(
    platform: Platform, never_up: Callable[[str], None]
) -> None:
    """So does one that is stopped with Ctrl-C while Ray starts."""
    never_up(f"os.kill({os.getpid()}, signal.SIGINT)")
    with pytest.raises(KeyboardInterrupt):
        up(platform, None, quiet)
    assert heads(platform) == []
    assert down(platform, quiet) == "nothing to do: the platform is not running"


@pytest.mark.thorough
def test_down_ends_the_head_of_an_up_that_was_killed(platform: Platform) -> None:
    """The head is on record before it is up."""
    kill = f"""
while not os.path.exists({str(platform.home.cluster)!r}):
    pass
os.kill(os.getppid(), signal.SIGKILL)"""
    killed = subprocess.run([sys.executable, "-c", UP, HEAD.format(kill)], check=False)
    assert killed.returncode == -signal.SIGKILL
    assert len(heads(platform)) == 1
    assert down(platform, quiet) == "down: 1 processes stopped"
    assert heads(platform) == []


def test_other_processes_are_not_the_cluster(
    platform: Platform, child: subprocess.Popen[bytes]
) -> None:
    """Neither this process nor one with another mark is ever taken for a part of it."""
    other = replace(record(platform), id="other")
    assert child.pid not in [p.pid for p in cluster_processes(other)]
    session = replace(record(platform, child.pid, born(child)), id="other")
    assert [p.pid for p in cluster_processes(session)] == [child.pid]


def test_a_process_that_will_not_end_is_made_to(platform: Platform) -> None:
    """Who ignores the request is killed after the grace."""
    code = (
        "import signal, sys; signal.signal(signal.SIGTERM, signal.SIG_IGN);"
        "print(flush=True); sys.stdin.read()"
    )
    with subprocess.Popen(
        [sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        process.stdout.readline()
        stubborn = psutil.Process(process.pid)
        assert terminate_processes([stubborn], grace_s=0.2) == []
        assert not is_process_alive(stubborn)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows such a process as a zombie")
def test_a_process_is_ended_even_if_its_main_thread_is_gone() -> None:
    """A killed process is in this state for a moment, and still holds its ports."""
    port = free_port()
    code = (
        f"import ctypes, socket, threading; server = socket.create_server(('127.0.0.1', {port}));"
        "threading.Thread(target=threading.Event().wait).start();"
        "ctypes.CDLL(None).pthread_exit(None)"
    )
    with subprocess.Popen([sys.executable, "-c", code]) as child:
        process = psutil.Process(child.pid)
        try:
            wait_until(lambda: process.status() == psutil.STATUS_ZOMBIE, 30, "the thread ends")
            assert not is_port_free(port)
            assert terminate_processes([process], grace_s=5) == []
            assert is_port_free(port)
        finally:
            child.kill()


def test_settings_in_force_are_those_of_the_cluster(
    platform: Platform, child: subprocess.Popen[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    """While a cluster is up its settings say where things listen, whatever is set now."""
    record(platform, child.pid, born(child))
    monkeypatch.setenv("TONDO_HTTP_PORT", "4321")
    assert open_platform().settings == platform.settings
    assert platform_at(platform.home.root).settings == platform.settings
    platform.home.cluster.unlink()
    assert open_platform().settings.http.port == 4321


def test_ray_keeps_the_settings_that_the_user_gave_it(
    platform: Platform, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Tondo's own are defaults where it needs no certain value."""
    before = head_environment(platform, "c0ffee")
    assert before["RAY_PROMETHEUS_HOST"] == platform.settings.metrics.prometheus_url
    monkeypatch.setenv("RAY_PROMETHEUS_HOST", "http://prometheus:9090")
    monkeypatch.setenv("RAY_SERVE_REQUEST_LATENCY_BUCKETS_MS", "1,10")
    monkeypatch.setenv("RAY_SERVE_ENABLE_HA_PROXY", "0")
    found = head_environment(platform, "c0ffee")
    assert found["RAY_PROMETHEUS_HOST"] == "http://prometheus:9090"
    assert found["RAY_SERVE_REQUEST_LATENCY_BUCKETS_MS"] == "1,10"
    assert found["RAY_SERVE_ENABLE_HA_PROXY"] == before["RAY_SERVE_ENABLE_HA_PROXY"]


def test_only_the_gateway_gets_the_secrets_of_its_providers(
    platform: Platform, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Trainings get those that the settings name, and all other variables."""
    for name in ("PROVIDER_KEY", "EMBEDDING_KEY", "WEATHER_KEY"):
        monkeypatch.setenv(name, name.lower())
    write_private_file(platform.home.gateway, "a: {secret: env:PROVIDER_KEY}, b: env:EMBEDDING_KEY")
    assert {"WEATHER_KEY"} == _keys_in(head_environment(platform, "c0ffee"))
    monkeypatch.setenv("TONDO_TRAINING_VARIABLES", "EMBEDDING_KEY")
    shared = head_environment(open_platform(), "c0ffee")
    assert {"WEATHER_KEY", "EMBEDDING_KEY"} == _keys_in(shared)
    monkeypatch.delenv("PROVIDER_KEY")
    load_provider_secrets(platform.home.provider_secrets)
    assert os.environ.pop("PROVIDER_KEY") == "provider_key"


def _keys_in(environment: Mapping[str, str]) -> set[str]:
    return {name for name in environment if name.endswith("_KEY")}


def test_a_new_home_is_private(tondo: Tondo) -> None:
    """It gets keys and all data; any command closes one that others can read."""
    home = open_platform().home
    assert tondo("keys", "create", "ci").code == 0
    assert home.root.stat().st_mode & 0o777 == 0o700
    home.root.chmod(0o755)
    assert tondo("keys", "list").code == 0
    assert home.root.stat().st_mode & 0o777 == 0o700


@pytest.mark.thorough
def test_the_first_up_makes_a_token_without_a_word(tmp_path: Path) -> None:
    """Ray's log is silent in commands, unless Tondo's own is at DEBUG."""
    code = """
import logging, sys
from tondo.app.cluster.lifecycle.service.head import ensure_token
from tondo.app.installation import entry_point
from tondo.app.installation.cluster import silence_ray_logs
entry_point.is_command = True
logging.getLogger("tondo").setLevel(int(sys.argv[1]))
ensure_token()
silence_ray_logs()
from ray import serve
logging.getLogger("ray.serve").warning("of Serve")
"""
    inherited = {k: v for k, v in os.environ.items() if not k.startswith("RAY_")}
    for level, words in ((logging.NOTSET, []), (logging.DEBUG, ["of Serve"])):
        home = tmp_path / str(level)
        home.mkdir()
        command = [sys.executable, "-c", code, str(level)]
        environment = inherited | {"HOME": str(home)}
        ran = subprocess.run(command, env=environment, capture_output=True, text=True, check=True)
        assert [word in ran.stderr for word in words] == [True] * len(words)
        assert bool(ran.stderr) == bool(words)
        assert (home / ".ray" / "auth_token").stat().st_mode & 0o077 == 0


def test_a_healthy_installation_has_nothing_broken(platform: Platform) -> None:
    """Every check is there, and none is broken."""
    findings = run_doctor_checks(platform)
    assert [f for f in findings if f.state == "broken"] == []
    names = {finding.check for finding in findings}
    assert {"python", "packages", "home", "disk", "online store", "lake", "operator key"} <= names


def test_the_doctor_checks_the_operator_key(platform: Platform) -> None:
    """One of mode 644 becomes private. One that is not in force is broken and can be mended."""
    path = platform.home.operator_key
    path.parent.mkdir(parents=True)
    path.write_text(platform.keys().create("operator"))
    path.chmod(0o644)
    found = {f.check: f for f in run_doctor_checks(platform)}["operator key"]
    assert (found.state, path.stat().st_mode & 0o777) == ("ok", 0o600)
    path.chmod(0o600)
    assert {f.check: f for f in run_doctor_checks(platform)}["operator key"].state == "ok"
    platform.keys().revoke("operator")
    assert {f.check: f for f in run_doctor_checks(platform)}["operator key"].state == "broken"


def _mended(platform: Platform, finding: CheckOutcome) -> list[CheckOutcome]:
    """What the doctor says of the same after a shell has run the command in its hint."""
    command = re.split(r"[Rr]un: ", finding.hint)[1]
    look = shlex.join([sys.executable, "-m", "tondo", "doctor", "-o", "json"])
    done = subprocess.run(
        ["bash", "-c", f"{command}\n{look}"],
        env={**os.environ, "TONDO_HOME": str(platform.home.root), "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )
    found = [CheckOutcome(**row) for row in json.loads(done.stdout)]
    return [each for each in found if each.check == finding.check and each.state != "ok"]


@pytest.mark.thorough
def test_the_command_of_a_finding_mends_it(
    platform: Platform, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Run as it stands, by a shell, it leaves nothing to complain of."""
    with socket.create_server(("127.0.0.1", platform.settings.dashboard.port)):
        found = {f.check: f for f in run_doctor_checks(open_platform()) if f.state != "ok"}
        port = f"port {platform.settings.dashboard.port}"
        assert _mended(platform, found[port]) == [], found[port]
    monkeypatch.setenv("RAY_AUTH_MODE", "disabled")
    (exposed,) = [f for f in run_doctor_checks(open_platform()) if f.check == "ray token"]
    assert (exposed.state, _mended(platform, exposed)) == ("notice", [])


def test_a_command_has_the_environment_of_its_cluster(
    platform: Platform, child: subprocess.Popen[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Ray reads it when it is imported, so it is there before anything could import Ray."""
    monkeypatch.setenv("TEST_OF_THE_CLUSTER", "before")
    cluster = record(platform, child.pid, born(child))
    told = replace(cluster, environment={"TEST_OF_THE_CLUSTER": "of the cluster"})
    write_cluster(platform.home.cluster, told)
    open_platform()
    assert os.environ["TEST_OF_THE_CLUSTER"] == "of the cluster"


def test_status_shows_the_cache_actors_that_the_settings_ask_for(
    platform: Platform, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each has a row, and one that does not live is down."""
    actors = {"tondo:cache:0": "ALIVE", "tondo:predictions": "ALIVE"}
    live = ClusterSnapshot(actors, {}, {}, {}, ())
    assert [
        row.process for row in _actor_rows(platform.settings, Library.from_definitions([]), live)
    ] == ["tondo:predictions"]
    monkeypatch.setenv("TONDO_ONLINE_CACHE_ACTORS", "2")
    rows = _actor_rows(open_platform().settings, Library.from_definitions([]), live)
    assert [(row.process, row.running) for row in rows] == [
        ("tondo:cache:0", "up"), ("tondo:cache:1", "down"), ("tondo:predictions", "up"),
    ]  # fmt: skip


def test_as_many_replicas_as_the_load_needs_are_right(
    platform: Platform, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Between the two numbers of the settings status finds nothing to explain."""

    def told(running: int | None) -> tuple[str, str, str]:
        live = ClusterSnapshot({}, {}, {}, {0: ("RUNNING", running)}, ())
        (row,) = _serving_rows(open_platform().settings, live)
        return row.desired, row.running, row.why

    monkeypatch.setenv("TONDO_SERVING_REPLICAS", "2")
    assert [told(2), told(3)] == [("2", "2", ""), ("2", "3", "RUNNING")]
    monkeypatch.setenv("TONDO_SERVING_MAX_REPLICAS", "4")
    assert [told(count)[2] for count in (1, 2, 3, 4, 5, None)] == [
        "RUNNING", "", "", "", "RUNNING", "RUNNING",
    ]  # fmt: skip
    assert told(3) == ("2 to 4", "3", "")


def test_reserved_nodes_on_one_machine_are_refused_before_any_change(
    platform: Platform, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A restart saves no settings, and a start launches nothing."""
    platform.home.make()
    joined_cluster = _new_cluster(platform, "unused")
    monkeypatch.setenv("TONDO_SERVING_RESERVED_NODES", "true")
    with pytest.raises(Unavailable, match="single machine"):
        _reload_settings(platform, replace(joined_cluster, pid=os.getpid()))
    with pytest.raises(Unavailable, match="single machine"):
        up(open_platform(), None, lambda step, done, total: pytest.fail(step))
    assert not platform.home.cluster.exists()
    assert "applied: serving.reserved_nodes" in _reload_settings(platform, joined_cluster)[2]

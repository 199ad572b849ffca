"""Up, down and taken ports; the same thing asked twice."""

from __future__ import annotations

import socket
import sys
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from tests.support.app.installation import Installation, installed
from tests.support.app.shop import FAMILY

pytestmark = pytest.mark.timeout(600)


def lasting_processes(platform: Installation) -> set[int]:
    """Ray's head and Serve's actors. Idle workers and draining proxies may end at any time."""
    pids = set()
    for process in platform.processes():
        with suppress(psutil.NoSuchProcess):
            if process.name().startswith(("gcs_server", "raylet", "ray::Serve")):
                pids.add(process.pid)
    assert len(pids) >= 4, "the head's two processes, Serve's controller and a replica"
    return pids


def test_up_again_is_nothing_to_do(platform: Installation) -> None:
    """A second ``up`` exits 0, says so, and restarts nothing."""
    before = lasting_processes(platform)
    assert platform.tondo("up").startswith("nothing to do: ")
    assert lasting_processes(platform) >= before


@pytest.mark.thorough
def test_commands_are_no_jobs(platform: Installation) -> None:
    """Ray's dashboard lists what was submitted, and none of the commands that connected."""

    def listed() -> set[tuple[str | None, str | None]]:
        return {(job["job_id"], job["submission_id"]) for job in platform.jobs()}

    before = listed()
    platform.tondo("status", "--debug")  # otherwise it would only ask the control API
    assert listed() <= before


@pytest.mark.thorough
def test_commands_print_nothing_of_rays(platform: Installation) -> None:
    """Ray's log is for --debug."""
    command = (sys.executable, "-m", "tondo.app.cli")
    assert platform.run(*command, "models", "label", f"{FAMILY}:3", "seen=yes").stderr == ""
    assert (
        "Connecting to existing Ray cluster" in platform.run(*command, "status", "--debug").stderr
    )


@pytest.mark.thorough
def test_rays_commands_work_as_printed(platform: Installation, training_job: str) -> None:
    """With the line that ``up`` prints, in a shell that knows nothing else."""
    printed = platform.run(platform.python, "-m", "tondo", "up").stderr
    (line,) = (text for text in printed.splitlines() if "export RAY_" in text)
    environment = {name: platform.environment[name] for name in ("HOME", "PATH")}
    shell = Installation(environment, platform.folder)
    for command, shows in {
        "ray status": "Total Usage",
        "ray job list": training_job,
        "ray summary actors": "ControlActor",
        "ray memory --stats-only": "object store stats",
        "serve status": "Predictor",
    }.items():
        done = shell.run("bash", "-c", f"{line[line.index('export') :]}; {command}")
        assert done.returncode == 0, done.stderr
        assert shows in done.stdout


@pytest.mark.thorough
def test_down_twice_is_nothing_to_do(tmp_path: Path) -> None:
    """``down`` where nothing is up exits 0 and says so."""
    with installed(tmp_path) as empty:
        assert empty.tondo("down") == "nothing to do: the platform is not running\n"
        assert empty.tondo("down") == "nothing to do: the platform is not running\n"


@pytest.mark.thorough
def test_the_same_file_again_is_nothing_to_do(platform: Installation) -> None:
    """A file that was ingested before exits 0, says so, and adds no row."""
    file = "data/returns.csv"
    assert platform.tondo("features", "ingest", "returns", file).startswith("nothing to do: ")
    assert platform.data("features", "ingest", "returns", file)["rows"] == 0


@pytest.mark.thorough
def test_apply_again_is_nothing_to_do(platform: Installation) -> None:
    """The same project again exits 0 and says so."""
    assert platform.tondo("apply", ".", "--yes").startswith("nothing to do: ")
    assert platform.tondo("models", "promote", f"{FAMILY}:1").startswith(("nothing to do: ", "cha"))


@pytest.mark.parametrize("variable", ["TONDO_HTTP_PORT", "TONDO_RAY_PORT"])
@pytest.mark.thorough
def test_a_taken_port_stops_up(tmp_path: Path, variable: str) -> None:
    """``up`` exits 1, names the port, its holder and its setting, and leaves nothing running."""
    with installed(tmp_path) as other, socket.socket() as taken:
        taken.bind(("127.0.0.1", other.port(variable)))
        taken.listen()
        told = other.tondo("up", exits=1)
        assert f"port {other.port(variable)}" in told
        assert f"process {psutil.Process().pid}" in told
        assert f"Hint: Stop that process, or choose another port: {variable}=" in told
        assert not (other.home / "run" / "cluster.json").exists()
        assert children_of(other) == []


@pytest.mark.thorough
def test_the_port_of_another_platform_is_taken(platform: Installation, tmp_path: Path) -> None:
    """A second home on the first one's ports is refused, and the first one never notices."""
    before = lasting_processes(platform)
    mine = {**platform.environment, "TONDO_HOME": str(tmp_path / "home")}
    told = Installation(mine, tmp_path).tondo("up", exits=1)
    assert f"port {platform.port('TONDO_HTTP_PORT')}" in told
    assert lasting_processes(platform) >= before
    assert platform.tondo("up").startswith("nothing to do: ")


def children_of(installation: Installation) -> list[int]:
    """Processes that were told of that home."""
    home, found = str(installation.home), []
    for process in psutil.process_iter():
        try:
            found += [process.pid] if process.environ().get("TONDO_HOME") == home else []
        except psutil.Error, OSError:
            continue
    return found

"""``tondo demo``: the whole loop in an empty home, in a process of its own, as users run it."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import orjson
import psutil
import pytest

from tests.support.app.installation import own_ports
from tests.support.flights import fewer_flights
from tests.support.network_guard import NetworkGuard
from tests.support.offline import with_library_defaults
from tests.support.paths import ROOT


@pytest.fixture
def environment(tmp_path: Path) -> Iterator[dict[str, str]]:
    """Free ports and an empty home; whatever is left running is taken down."""
    ray = tempfile.mkdtemp(prefix="tondo-ray-")
    flights = fewer_flights(tmp_path / "packages")
    made = {
        **os.environ,
        **own_ports(),
        "TONDO_HOME": str(tmp_path / "home"),
        "TONDO_RAY_TEMP_DIR": ray,
        "PYTHONPATH": f"{flights}{os.pathsep}{ROOT}",
    }
    try:
        yield with_library_defaults(made, tmp_path / "user")
    finally:
        _tondo(made, tmp_path, "down")
        shutil.rmtree(ray, ignore_errors=True)


@pytest.mark.release
@pytest.mark.cluster
@pytest.mark.timeout(1200)
def test_the_demo_holds(environment: dict[str, str], tmp_path: Path) -> None:
    """A day of replay with drift, a retraining under load and a check of every served value."""
    steps = _demo(environment, tmp_path, "--days", "1")
    replayed = steps["flights replayed over HTTP"]["data"]["answers"]
    assert replayed["requests"] > 200
    assert replayed["failures"] == 0
    proof = steps["served features verified"]["data"]
    assert (proof["mismatches"], proof["rows"] >= replayed["requests"]) == (0, True)
    assert proof["values"] > 10 * replayed["requests"]
    what_if = steps["changed definition replayed"]["data"]
    assert what_if["reproduced"] == what_if["rows"] >= replayed["requests"]
    assert what_if["changed_features"]
    assert all("late_share" in name for name in what_if["changed_features"])
    assert steps["drift checked"]["data"]["drift"]["drifted"]
    retrained = steps["model retrained under load"]["data"]
    assert retrained["answers"]["failures"] == 0
    assert {"Shadow", "Canary", "Promoting"} <= set(retrained["phases"])
    assert steps["platform stopped"], "it was not up before"
    assert not Path(environment["TONDO_HOME"], "run", "cluster.json").exists()


@pytest.mark.release
@pytest.mark.cluster
@pytest.mark.timeout(1200)
def test_the_demo_holds_on_all_servers() -> None:
    """Each cache has answered, no served value differs from its recomputation, nothing is left."""
    done = subprocess.run(
        [sys.executable, "-m", "tests.cluster_demo", "--days", "1", "--no-retrain", "-o", "json"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=1100,
        check=False,
    )
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}"
    steps = {step["name"]: step["data"] for step in orjson.loads(done.stdout)["steps"]}
    used = {tier for tiers in steps["every cache used"]["tiers"].values() for tier in tiers}
    assert used == {"L1", "L2", "cache actor", "store"}
    proof = steps["served features verified"]
    assert (proof["mismatches"], proof["values"] > 1_000) == (0, True)
    (folder,) = re.findall("settings +(.*)/settings.yaml", done.stderr)
    assert not Path(folder).exists()
    assert not [process for process in psutil.process_iter(["cmdline"])
                if folder in " ".join(process.info["cmdline"] or ())]  # fmt: skip


def _demo(environment: dict[str, str], folder: Path, *options: str) -> dict[str, Any]:
    """The steps of a demo by name; each of them held, and none tried to leave this machine."""
    done = _tondo(environment, folder, "demo", *options, "-o", "json")
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}"
    assert NetworkGuard(folder).attempts() == []
    report = orjson.loads(done.stdout)
    assert all(step["held"] for step in report["steps"]), report
    assert report["peakMemoryBytes"] < 8_000_000_000
    written = Path(environment["TONDO_HOME"]) / "reports" / "demo.json"
    assert orjson.loads(written.read_bytes()) == report
    return {step["name"]: step for step in report["steps"]}


def _tondo(
    environment: dict[str, str], folder: Path, *arguments: str
) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        NetworkGuard(folder).wrap(sys.executable, "-m", "tondo.app.cli", *arguments),
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
        timeout=1000,
        check=False,
    )

"""Runs end as they should: registered, cancelled by someone, or found dead."""

from __future__ import annotations

import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.support.app.released_home import unpacked
from tondo.app.catalog.documents import serialize_status
from tondo.app.catalog.run_status import build_run_status
from tondo.app.catalog.store import Catalog
from tondo.app.control.client import control
from tondo.app.errors import Cancelled
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.installation.jobs.files import read_error
from tondo.app.installation.table_size import TableSize
from tondo.app.models.runs.service.model_files import model_file
from tondo.app.models.runs.service.request import RunRequest
from tondo.app.models.runs.service.run_folder import (
    as_interruption,
    cancellation_scope,
    claim_outcome,
    commit,
    hold_run_lock,
    is_run_active,
)
from tondo.app.models.runs.service.runs import list_runs
from tondo.app.models.runs.service.training import local_training_reason, run_in_process

pytestmark = pytest.mark.usefixtures("no_plots")

FAMILY = "shop.returned"
FAILING = """
from dataclasses import replace

def fail(context):
    raise ValueError("3 unknown colours")

MODEL = replace(MODEL, prepare=fail)
"""


@pytest.fixture
def platform(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Platform:
    """An installation with data and two versions of a model."""
    project = unpacked(tmp_path)
    monkeypatch.setenv("TONDO_HOME", str(project / ".tondo"))
    monkeypatch.chdir(project)
    return open_platform()


def test_the_first_to_decide_decides(tmp_path: Path) -> None:
    """A run that registers cannot be cancelled any more, and a cancelled one cannot register."""
    assert (claim_outcome(tmp_path / "a"), claim_outcome(tmp_path / "a", "robin")) == ("", "")
    assert claim_outcome(tmp_path / "b", "robin") == claim_outcome(tmp_path / "b", "kim") == "robin"
    before = signal.getsignal(signal.SIGINT)
    with cancellation_scope(tmp_path / "a"):
        commit(tmp_path / "a")
        signal.raise_signal(signal.SIGINT)  # too late
    with pytest.raises(Cancelled, match="by robin"), cancellation_scope(tmp_path / "b"):
        commit(tmp_path / "b")
    assert signal.getsignal(signal.SIGINT) is before


def test_cancelling_interrupts_what_the_run_waits_for(tmp_path: Path) -> None:
    """The run ends although it does nothing that would notice."""
    claim_outcome(tmp_path, "robin")
    with pytest.raises(Cancelled, match="by robin"), cancellation_scope(tmp_path):
        signal.pause()


def test_an_interruption_is_recognized_in_disguise(tmp_path: Path) -> None:
    """Ray turns Ctrl-C into an error of its own; whatever follows a cancellation is one."""
    disguised = SystemError("returned a result with an exception set")
    assert as_interruption(tmp_path, disguised) is None
    disguised.__cause__ = SystemExit(0)
    assert isinstance(as_interruption(tmp_path, disguised), KeyboardInterrupt)
    claim_outcome(tmp_path, "robin")
    assert isinstance(as_interruption(tmp_path, ValueError()), Cancelled)


def test_a_killed_run_is_not_at_work(tmp_path: Path) -> None:
    """Whatever ends the process, its mark goes with it."""
    program = f"""
from pathlib import Path
from tondo.app.models.runs.service.run_folder import hold_run_lock
with hold_run_lock(Path({str(tmp_path)!r})):
    print("working", flush=True)
    input()
"""
    command = [sys.executable, "-c", program]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        assert is_run_active(tmp_path)
        process.kill()
    assert not is_run_active(tmp_path)


def test_a_cancelled_run_registers_nothing(platform: Platform, tondo: Any) -> None:
    """Its record says by whom it was cancelled; the model has the versions it had."""

    def cancel(step: str, done: int, total: int) -> None:
        if step == "evaluate":
            claim_outcome(platform.home.training / "mine", "robin")

    with pytest.raises(Cancelled):
        run_in_process(platform, RunRequest(FAMILY, {"rounds": "1"}, run_id="mine"), cancel)
    newest = list_runs(platform)[0]
    assert (newest["run"], newest["phase"]) == ("mine", "Cancelled")
    assert newest["message"] == "cancelled by robin"
    assert len(tondo("models", "list", "-o", "json").data) == 2
    assert "nothing to do" in tondo("runs", "cancel", "mine").out


def test_a_failed_run_says_what_went_wrong(platform: Platform) -> None:
    """In its record, and to the process that waits for it."""
    (model,) = platform.home.root.parent.glob("models/*/model.py")
    model.write_text(model.read_text() + FAILING)
    with pytest.raises(Exception, match="3 unknown colours"):
        run_in_process(
            platform, RunRequest(FAMILY, {}, run_id="mine"), lambda step, done, total: None
        )
    error = read_error(platform.home.training / "mine")
    assert error is not None
    assert "3 unknown colours" in error.what
    assert list_runs(platform)[0]["message"] == error.what


def test_a_run_is_not_listed_before_it_has_a_status(platform, monkeypatch):
    before, seen, set_status = list_runs(platform), [], Catalog.set_status

    def list_first(*arguments):
        seen.append(list_runs(platform))
        return set_status(*arguments)

    monkeypatch.setattr(Catalog, "set_status", list_first)
    status = serialize_status(build_run_status("Running", "training", platform.clock.now(), {}))
    with control(platform, "test") as commands:
        commands.ask("record_run", {"name": "new", "spec": {"model": FAMILY}, "status": status})
    assert seen == [before]


def test_a_run_without_a_process_has_failed(platform: Platform, tondo: Any) -> None:
    """A run that was killed is not shown as running, neither as a run nor as a resource."""
    spec, folder = {"model": FAMILY}, platform.home.training / "killed"
    folder.mkdir()
    status = serialize_status(
        build_run_status("Running", "training", platform.clock.now(), {"by": "kim"})
    )
    with control(platform, "test") as commands:
        commands.ask("record_run", {"name": "killed", "spec": spec, "status": status})
    with hold_run_lock(folder):
        assert list_runs(platform)[0]["phase"] == "Running"
    assert list_runs(platform)[0]["phase"] == "Failed"
    assert "its process ended" in tondo("why", "Run/killed").out


@pytest.mark.thorough
def test_a_backfill_makes_each_version_once(platform: Platform, tondo: Any) -> None:
    """Its periods end at the schedule's times; what exists already is nothing new."""
    project = platform.home.root.parent
    (model,) = project.glob("models/*/model.py")
    fixed = model.read_text()
    (project / "monthly.yaml").write_text(MONTHLY)
    assert tondo("apply", project / "monthly.yaml", model, "--yes").code == 0
    backfill = ("runs", "backfill", "monthly", "2026-11-15Z/2026-12-15Z", "--yes", "-o", "json")
    assert "Use a RollingSplit" in tondo(*backfill).err

    model.write_text(fixed + ROLLING)
    assert "Use a RollingSplit" in tondo(*backfill).err, "it trains what was applied"
    assert tondo("apply", model, "--yes").code == 0
    (made,) = tondo(*backfill).data
    assert (made["until"], made["version"]) == ("2026-12-01T00:00:00Z", 3)
    (again,) = tondo(*backfill).data
    assert (again["version"], again["why"].partition(":")[0]) == (3, "nothing new")
    assert [run["phase"] for run in list_runs(platform)[:2]] == ["Unchanged", "Succeeded"]


MONTHLY = """
apiVersion: tondo/v1
kind: Schedule
metadata: {name: monthly}
spec: {family: shop.returned, cron: "0 0 1 * *", settings: {rounds: 1}}
"""
ROLLING = """
from dataclasses import replace
from tondo.features import days
from tondo.training import RollingSplit
MODEL = replace(MODEL, split=RollingSplit(days(92), days(31), days(30)))
"""


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("rows", "workers", "is_here"), [(10, 1, True), (10, 2, False), (2_000_000, 1, False)]
)
def test_only_much_work_is_worth_a_job(
    platform: Platform, monkeypatch: pytest.MonkeyPatch, rows: int, workers: int, is_here: bool
) -> None:
    """A job takes longer to start than a small model to train; the command says which it is."""
    request = RunRequest(FAMILY, {})
    assert local_training_reason(platform, request) == "the platform is down"
    monkeypatch.setattr(Platform, "cluster", lambda platform: object())
    monkeypatch.setattr(Platform, "table_sizes", lambda platform: {"lake.orders": TableSize(rows)})
    file = model_file(platform, FAMILY)
    file.write_text(
        f"{file.read_text()}\nfrom dataclasses import replace\n"
        f"MODEL = replace(MODEL, resources=type(MODEL.resources)(workers={workers}))\n"
    )
    assert local_training_reason(platform, request) == (
        "the lake has only 10 rows" if is_here else ""
    )

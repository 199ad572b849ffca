"""A failed background job is retried, and has an alert until its work is done."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any, get_args

import pytest

from tests.support.app.alert_bench import AlertBench
from tests.support.app.alert_hints import assert_runs, commands_in
from tests.support.app.control_bench import FAMILY
from tondo.app import cli
from tondo.app.catalog.resources import Status
from tondo.app.check_failures import to_inconclusive_check
from tondo.app.errors import BadInput, Unavailable
from tondo.app.installation import entry_point
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.installation.jobs.outcomes import JobOutcome
from tondo.app.installation.jobs.records import JobKind, JobRecord, read_records, write_record
from tondo.app.models.automation.service.background_jobs import BackgroundJobs, check_for_stuck_jobs
from tondo.app.monitoring.alerts.service.automation_alerts import job_alerts
from tondo.features.durations import HOUR, MINUTE

SUBJECTS = {"experiment": "trial", "rollout": "fraud"}
STOPPED = JobOutcome("the platform stopped", transient=True, was_stopped=True)
every_kind = pytest.mark.parametrize("kind", get_args(JobKind))


class JobBench(AlertBench):
    """Runs jobs on paper; the latest one has ``ended`` as the test says."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.commands, self.is_due = list[list[str]](), True
        self.ended: JobOutcome | None = JobOutcome()
        self.jobs = BackgroundJobs(self.platform, self.catalog, self, lambda: self.is_due)
        self.deploy()
        arms = [{"name": "a", "share": 0.5}, {"name": "b", "version": 1, "share": 0.5}]
        metrics = [{"name": "latency_ms"}]
        self.put("Experiment", "trial", model=FAMILY, arms=arms, metrics=metrics, adapt="2d")
        self.set_phases("Canary", "Running")

    def set_phases(self, deployment: str, experiment: str) -> None:
        """Sets the phases that decide whether jobs are needed."""
        self.catalog.set_status("Deployment", "fraud", Status(1, deployment))
        self.catalog.set_status("Experiment", "trial", Status(1, experiment))

    def start(self, kind: str, subject: str, command: Sequence[str]) -> bool:
        """Starts a job, unless one is running."""
        if self.ended is None:
            return False
        self.ended = None
        self.commands.append(list(command))
        return True

    def outcome(self, kind: str, subject: str) -> JobOutcome | None:
        """How the latest job ended."""
        return self.ended

    def look(self, after: int = 0) -> list[Any]:
        """The open alerts on jobs, after some time and a restart."""
        self.restart(after)
        self.jobs()
        self.alerting()
        return [alert for alert in self.recorded() if alert.kind == "job" and not alert.ended]


@every_kind
def test_a_failed_job_alerts_until_a_retry_succeeds(tmp_path: Path, kind: JobKind) -> None:
    """A restart that stops a job neither raises an alert nor ends one. The hint is the job."""
    bench = JobBench(tmp_path)
    assert bench.jobs.start(kind, SUBJECTS.get(kind, ""))
    bench.ended = STOPPED
    assert bench.look() == bench.look(MINUTE) == []
    assert len(bench.commands) == 2
    bench.ended = JobOutcome("it crashed")
    (alert,) = bench.look()
    assert alert.text.endswith("it crashed")
    assert commands_in(alert.hint) == [bench.commands[0]]
    assert_runs(bench.commands[0])
    assert (bench.look(MINUTE), len(bench.commands)) == ([alert], 3)
    bench.ended = STOPPED
    assert (bench.look(), bench.look(MINUTE), len(bench.commands)) == ([alert], [alert], 3)
    assert (bench.look(MINUTE), len(bench.commands)) == ([alert], 4)
    bench.ended = JobOutcome()
    assert bench.look() == read_records(bench.platform.home) == []


@pytest.mark.parametrize("kind", ["experiment", "rollout", "snapshot"])
def test_the_alert_ends_when_the_job_is_no_longer_needed(tmp_path: Path, kind: JobKind) -> None:
    """The job is not retried then."""
    bench = JobBench(tmp_path)
    bench.jobs.start(kind, SUBJECTS.get(kind, ""))
    bench.ended = JobOutcome("it crashed")
    assert bench.look()
    bench.set_phases("Steady", "Stopped")
    bench.is_due = False
    assert (bench.look(MINUTE), len(bench.commands)) == ([], 1)


def test_the_next_regular_job_does_not_hide_a_failure(tmp_path: Path) -> None:
    """It replaces Ray's record of the failed one."""
    bench = JobBench(tmp_path)
    bench.jobs.start("maintain")
    bench.ended = JobOutcome("it crashed")
    assert bench.jobs.start("maintain")
    assert bench.look()


def test_running_the_hint_ends_the_alert(tondo: Any, applied: Path) -> None:
    """A dry run does not."""
    home = open_platform().home
    open_platform().lake()
    write_record(home, JobRecord("maintain", "", 0, "it crashed", 1))
    (alert,) = job_alerts(home)
    (command,) = commands_in(alert.hint)
    assert (tondo(*command, "--dry-run").code, [*job_alerts(home)]) == (0, [alert])
    assert (tondo(*command).code, [*job_alerts(home)]) == (0, [])


@pytest.mark.parametrize(
    ("flags", "error", "code"),
    [(["--background"], Unavailable, 75), (["--background"], BadInput, 1), ([], Unavailable, 1)],
)
def test_only_a_background_job_has_an_exit_code_for_transient_errors(
    tondo: Any, monkeypatch: Any, flags: list[str], error: type[Exception], code: int
) -> None:
    """People's scripts rely on 1."""

    def maintain(*arguments: object) -> None:
        raise error("it timed out")

    monkeypatch.setattr("tondo.app.data.features.service.lake.maintain", maintain)
    monkeypatch.setattr("sys.argv", ["tondo", *flags, "lake", "maintain"])
    monkeypatch.setattr("tondo.app.cli.collect_garbage_rarely", lambda: None)
    for flag in ("is_command", "is_background"):  # restored after the test
        monkeypatch.setattr(entry_point, flag, False)
    with pytest.raises(SystemExit) as ended:
        cli.main()
    assert ended.value.code == code


@pytest.mark.parametrize(
    ("metadata", "status", "hours", "is_stuck"),
    [
        ({"chore": "yes"}, "RUNNING", 7, True),
        ({"chore": "yes"}, "PENDING", 7, True),
        ({"chore": "yes"}, "RUNNING", 5, False),
        ({"chore": "yes"}, "STOPPED", 7, False),
        ({"project": "shop"}, "RUNNING", 7, False),
    ],
)
def test_a_job_that_hangs_is_reported(tondo_home, monkeypatch, metadata, status, hours, is_stuck):
    """The command that stops it survives in the alert's text. Users' jobs may take any time."""
    platform = open_platform()
    job = SimpleNamespace(
        submission_id="materialize-buying",
        metadata=metadata,
        status=SimpleNamespace(value=status),
        start_time=(platform.clock.now() - hours * HOUR) // 1_000,  # Ray counts milliseconds
    )
    monkeypatch.setattr(Platform, "cluster", lambda self: object())
    monkeypatch.setattr("tondo.app.installation.jobs.ray_jobs._listed", lambda cluster: [job])
    if not is_stuck:
        check_for_stuck_jobs(platform)
        return
    with pytest.raises(Unavailable) as caught:
        check_for_stuck_jobs(platform)
    assert to_inconclusive_check(caught.value).why.endswith("run: ray job stop materialize-buying")

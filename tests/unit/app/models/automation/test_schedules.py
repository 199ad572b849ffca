"""Schedules: when they train, what they make up for, and what they say about it."""

from __future__ import annotations

import functools
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.app.derived_shop import order_lines, write_project
from tests.support.app.released_home import unpacked
from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.cron import latest_occurrence, occurrences_after, occurrences_between
from tondo.app.catalog.resources import make
from tondo.app.catalog.run_status import build_run_status
from tondo.app.catalog.store import Catalog
from tondo.app.errors import BadInput, Unavailable
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.installation.jobs.outcomes import JobOutcome
from tondo.app.models.automation.service.external_changes import ExternalChanges
from tondo.app.models.automation.service.refresh_schedules import RefreshScheduler
from tondo.app.models.automation.service.schedules import TrainingScheduler
from tondo.app.models.automation.service.training_retries import TrainingRetries
from tondo.app.models.runs.service.request import RunRequest
from tondo.app.models.runs.service.training_quota import check_training_quota
from tondo.app.projects.apply.service.loading.paths import load_path
from tondo.app.times import format_time, parse_time
from tondo.features.durations import DAY, HOUR, MINUTE
from tondo.features.testing import ManualClock

FAMILY = "shop.returned"
BEGAN = parse_time("2026-12-21T12:00:00Z")
NEW_YORK, LORD_HOWE = "America/New_York", "Australia/Lord_Howe"


@pytest.mark.parametrize(
    ("cron", "day", "times"),
    [
        ("30 2 * * *", "2026-03-08T05:00:00Z", ["07:00"]),  # 2:30 does not exist: 3:00, once
        ("0,30 2 * * *", "2026-03-08T05:00:00Z", ["07:00"]),
        ("30 1 * * *", "2026-11-01T04:00:00Z", ["05:30"]),  # 1:30 comes twice: the first counts
        ("0 * * * *", "2026-03-08T05:30:00Z", ["06:00", "07:00", "08:00", "09:00", "10:00"]),
        ("0 * * * *", "2026-11-01T04:30:00Z", ["05:00", "06:00", "07:00", "08:00", "09:00"]),
    ],
)
def test_daylight_saving(cron: str, day: str, times: list[str]) -> None:
    """Skipped times of day come late, repeated ones once; hourly schedules keep their pace."""
    first = parse_time(day)
    found = occurrences_between(cron, NEW_YORK, first, first + 5 * HOUR)
    assert [format_time(at)[11:16] for at in found] == times


@functools.cache
def all_times(cron: str, zone: str) -> list[int]:
    """The times of more than a year, found one after the other."""
    return occurrences_between(cron, zone, BEGAN - 40 * DAY, BEGAN + 420 * DAY)


@given(
    st.sampled_from(["30 1 * * *", "15 1-3 * * *", "45 2 L * *", "0 9 * * MON"]),
    st.sampled_from([NEW_YORK, LORD_HOWE]),
    st.integers(0, 380 * DAY // MINUTE).map(lambda minutes: BEGAN + minutes * MINUTE),
)
def test_asking_again_finds_the_same_times(cron: str, zone: str, moment: int) -> None:
    """From any moment, also in a repeated hour, the next time is the next of all times."""
    every = all_times(cron, zone)
    assert next(occurrences_after(cron, zone, moment)) == next(at for at in every if at > moment)
    assert (
        latest_occurrence(cron, zone, every[0], moment) == [at for at in every if at <= moment][-1]
    )


@pytest.mark.parametrize(
    ("spec", "said"),
    [
        ({"cron": "0 3 * *"}, "expected 5 fields, got 4"),
        ({"cron": "0 0 30 2 *"}, "not a valid cron expression"),
        ({"cron": "61 3 * * *"}, "Bad minute"),
        ({"cron": "0 3 * * *", "timezone": "Mars/Base"}, "unknown time zone"),
        ({}, "no trigger: set cron, new_data, upstream or after"),
        ({"view": "buying", "cron": "0 3 * * *"}, "either family"),
        ({"family": "", "view": "buying"}, "no trigger: set cron"),
        ({"family": "", "view": "buying", "promote": True}, "require family to be set"),
        ({"upstream": [f"{FAMILY}@champion"]}, "upstream of itself"),
    ],
)
def test_a_schedule_that_cannot_work_is_refused(spec: dict[str, Any], said: str) -> None:
    """The message of ``plan`` says what is wrong."""
    with pytest.raises(BadInput, match=said):
        make("Schedule", "s", {"family": FAMILY, **spec})


class World:
    """A catalog with one schedule, whose jobs only begin on paper."""

    def __init__(self, platform: Platform, catalog: Catalog, clock: ManualClock) -> None:
        self.catalog, self.clock, self.asked = catalog, clock, list[RunRequest]()
        self.platform = replace(platform, clock=clock)
        self.is_down = False

    def schedule(self, **spec: Any) -> None:
        """Applies the schedule."""
        known = self.catalog.find("Schedule", "s")
        resource = make("Schedule", "s", {"family": FAMILY, **spec})
        self.catalog.write([Put(resource, known.version if known else 0)])

    def look(self, later: int = 0) -> int:
        """Lets the control plane look after some time; returns how many runs began until now."""
        self.clock.advance(later)
        TrainingScheduler(
            self.platform, self.catalog, self._start, ExternalChanges(self.platform, wait=MINUTE)
        )()
        return len(self.asked)

    def end(self, phase: str = "Succeeded") -> None:
        """Ends the last run."""
        run = self.catalog.get("Run", self.asked[-1].run_id)
        status = build_run_status(phase, "version 3", self.clock.now(), run.status.detail)
        self.catalog.set_status("Run", run.resource.name, status)

    def why(self) -> str:
        """What the schedule says about itself."""
        conditions = self.catalog.get("Schedule", "s").status.conditions
        return "; ".join(f"{c.type}: {c.message}" for c in conditions)

    def _start(self, asked: RunRequest) -> None:
        if self.is_down:
            raise Unavailable("the dashboard does not answer")
        self.asked.append(asked)


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    """An installation with a trained model."""
    monkeypatch.setenv("TONDO_HOME", str(unpacked(tmp_path) / ".tondo"))
    platform, clock = open_platform(), ManualClock(BEGAN)
    with Catalog(platform.home.catalog, clock) as catalog:
        yield World(platform, catalog, clock)


def test_a_schedule_trains_at_its_times_and_never_twice_at_once(world: World) -> None:
    """A time that comes while the last run goes on waits for its end."""
    world.schedule(cron="0 * * * *", settings={"max_depth": 2}, promote=True)
    assert world.look(59 * MINUTE) == 0
    assert world.look(MINUTE) == world.look(MINUTE) == 1
    asked = world.asked[0]
    assert (asked.family, asked.settings, asked.promote) == (FAMILY, {"max_depth": "2"}, True)
    assert asked.if_new
    assert asked.why == "Schedule/s: a run was due at 2026-12-21T13:00:00Z"
    assert world.look(HOUR) == 1
    assert "has not finished" in world.why()
    world.end()
    assert world.look(MINUTE) == 2


@pytest.mark.parametrize(("missed", "runs"), [("run", 1), ("skip", 0)])
def test_missed_times_are_made_up_for_once_or_skipped(world: World, missed: str, runs: int) -> None:
    """After three days without a platform there is one run, or none, and the reason is said."""
    world.schedule(cron="0 3 * * *", missed=missed)
    world.look()
    assert world.look(3 * DAY) == runs
    assert "the run at 2026-12-24T03:00:00Z was missed" in world.why()
    assert world.catalog.get("Schedule", "s").status.detail["next"] == "2026-12-25T03:00:00Z"
    assert world.look(MINUTE) == runs


def test_new_rows_in_an_external_spine_trigger_one_run(world: World, tmp_path: Path) -> None:
    path = tmp_path / "lines.parquet"
    pq.write_table(pa.Table.from_pylist(order_lines(range(1))), path)
    edit = 'table="lake.lines"', f'at=f.Parquet("{path}")'
    resources = load_path(write_project(tmp_path / "garden", edit), []).resources
    world.catalog.write([Put(each, 0) for each in resources if each.name in ("garden", "lines")])
    world.schedule(new_data=True, cool_down="1d")
    assert world.look() == 1
    run = world.catalog.get("Run", world.asked[-1].run_id)
    detail = {**run.status.detail, "table": str(path)}
    world.catalog.set_status("Run", run.resource.name, replace(run.status, detail=detail))
    world.end()
    assert world.look() == world.look(2 * DAY) == 1
    pq.write_table(pa.Table.from_pylist(order_lines(range(2))), path)
    assert world.look(MINUTE) == 2
    assert f"{path} changed" in world.asked[-1].why
    world.end()
    assert world.look(2 * DAY) == 2


def test_new_data_or_models_trigger_one_run(world: World) -> None:
    """Rows that came after the last run begin another, but not before the schedule has cooled."""
    world.schedule(new_data=True, upstream=["shop.other"], cool_down="1d")
    assert world.look() == 1
    world.end("Unchanged")
    assert world.look(2 * DAY) == 1
    assert "nothing has changed" in world.why()
    lake = world.platform.lake()
    lake.append("lake.orders", lake.scan("lake.orders").slice(0, 1))
    assert world.look(MINUTE) == 2
    assert "lake.orders changed" in world.asked[-1].why
    world.end()
    world.clock.advance(MINUTE)
    lake.append("lake.orders", lake.scan("lake.orders").slice(1, 1))
    assert world.look(HOUR) == 2
    assert "cooling down until" in world.why()
    assert world.look(DAY) == 3


def test_a_project_without_quota_left_trains_later(world: World) -> None:
    """The time is not lost: the run begins as soon as the quota allows it."""
    quota = make("Quota", "teams", {"given": "*", "trainings": 0})
    world.catalog.write([Put(quota, 0)])
    world.schedule(cron="0 3 * * *")
    world.look()
    assert world.look(16 * HOUR) == 0
    assert "0 of 0 training runs are active" in world.why()
    world.catalog.write([Delete("Quota", "teams", 1)])
    assert world.look(HOUR) == 1
    assert "the run at 2026-12-22T03:00:00Z was missed" in world.asked[0].why


@pytest.mark.parametrize("trainings", [1, 2])
def test_schedules_that_are_due_together_share_the_quota(world: World, trainings: int) -> None:
    """Each run counts for the next schedule, but not against its own start."""
    quota = make("Quota", "teams", {"given": "*", "trainings": trainings})
    others = [make("Schedule", n, {"family": FAMILY, "cron": "0 3 * * *"}) for n in ("t", "u")]
    world.catalog.write([Put(each, 0) for each in (quota, *others)])
    world.schedule(cron="0 3 * * *")
    world.look()
    assert world.look(16 * HOUR) == trainings
    assert world.look(MINUTE) == trainings
    check_training_quota(world.platform, FAMILY, world.asked[-1].run_id)


def test_a_run_that_cannot_start_is_recorded(world: World) -> None:
    """The time is not tried again and again, and the reason is there to read."""
    world.schedule(cron="0 * * * *")
    world.look()
    world.is_down = True
    world.look(HOUR)
    world.look(MINUTE)
    runs = [run for run in world.catalog.list("Run") if run.status.phase == "Failed"]
    assert len(runs) == 1
    assert "the training job failed to start: the dashboard does not answer" in world.why()


def test_a_training_that_an_outage_kept_from_starting_is_retried(world: World) -> None:
    """The retry is the schedule's own run, and a failure in the model's code gets none."""
    retry = TrainingRetries(world.platform, world.catalog, world._start)
    world.schedule(cron="0 0 1 * *", promote=True, settings={"rounds": 3})
    world.look()
    world.is_down = True
    assert (world.look(31 * DAY), retry()) == (0, False)
    world.is_down = False
    assert (world.look(2 * MINUTE), retry(), retry()) == (0, True, False)
    (request,) = world.asked
    assert (request.by, request.promote, request.settings) == ("Schedule/s", True, {"rounds": "3"})
    world.look()
    assert f"run {request.run_id} has not finished" in world.why()
    world.end("Failed")
    assert (world.look(HOUR), retry()) == (1, False)


@pytest.mark.parametrize("is_draft", [False, True])
def test_a_later_run_replaces_the_retry_unless_it_is_a_draft(world: World, is_draft: bool) -> None:
    world.schedule(cron="0 3 1 * *")
    world.is_down = True
    world.look()
    world.look(31 * DAY)
    world.is_down = False
    world.clock.advance(2 * MINUTE)
    world.catalog.write([Put(make("Run", name := f"{FAMILY}-later", {"model": FAMILY}), 0)])
    status = build_run_status("Succeeded", "", world.clock.now(), {"draft": is_draft})
    world.catalog.set_status("Run", name, status)
    assert TrainingRetries(world.platform, world.catalog, world._start)() == is_draft


def test_retries_of_a_training_back_off_and_end(world: World) -> None:
    """A change of the schedule ends them too, because its settings may differ."""
    retry = TrainingRetries(world.platform, world.catalog, world._start)
    world.schedule(cron="0 0 1 * *")
    world.look()
    world.is_down = True
    world.look(31 * DAY)
    minutes = [n for n in range(1, 150) if (world.clock.advance(MINUTE), retry())[1]]
    assert minutes == [2, 6, 14, 30, 62]
    world.look(31 * DAY)
    world.clock.advance(MINUTE)
    world.schedule(cron="0 0 2 * *")
    world.clock.advance(HOUR)
    assert not retry()


class Jobs:
    """Materializations on paper, one at a time."""

    def __init__(self) -> None:
        self.started, self.ends = list[str](), dict[str, str | None]()
        self.unreachable = set[str]()

    def start(self, view: str, *flags: str) -> bool:
        """Starts one, unless another has not ended."""
        self._reach(view)
        if None in self.ends.values():
            return False
        self.started.append(view)
        self.ends[view] = None
        return True

    def outcome(self, view: str) -> JobOutcome | None:
        """What the test has set."""
        self._reach(view)
        return None if self.ends[view] is None else JobOutcome(self.ends[view])

    def _reach(self, view: str) -> None:
        if view in self.unreachable:
            raise Unavailable("the dashboard does not answer", "Run: tondo status")


def test_views_are_materialized_in_turn_and_failures_are_shown(world: World) -> None:
    """A view that had to wait is next, and a failed one is tried again at its next time."""
    jobs = Jobs()
    look = RefreshScheduler(world.catalog, world.clock, jobs)
    world.schedule(family="", view="a", cron="0 * * * *")
    world.catalog.write([Put(make("Schedule", "t", {"view": "b", "cron": "0 * * * *"}), 0)])
    assert (look(), world.look(HOUR), look(), look()) == (False, 0, True, False)
    assert jobs.started == ["a"]
    jobs.ends["a"] = "the table is gone"
    world.clock.advance(HOUR)
    assert (look(), jobs.started) == (True, ["a", "b"])
    assert "LastRunSucceeded: the table is gone" in world.why()
    jobs.ends["b"] = ""
    assert (look(), jobs.started) == (True, ["a", "b", "a"])
    assert world.catalog.get("Schedule", "t").status.detail["lastResult"] == "Succeeded"


def test_a_view_whose_job_is_refused_says_so_and_stops_no_other(world: World) -> None:
    """Its time is not lost, and neither is the result of a job that ends during the outage."""
    jobs = Jobs()
    look = RefreshScheduler(world.catalog, world.clock, jobs)
    world.schedule(family="", view="a", cron="0 * * * *")
    world.catalog.write([Put(make("Schedule", "t", {"view": "b", "cron": "0 * * * *"}), 0)])
    look()
    world.clock.advance(HOUR)
    jobs.unreachable = {"a"}
    assert (look(), jobs.started) == (True, ["b"])
    assert world.catalog.get("Schedule", "s").status.phase == "Refused"
    assert "the dashboard does not answer" in world.why()
    jobs.unreachable, jobs.ends["b"] = {"b"}, "the table is gone"
    assert (look(), jobs.started) == (True, ["b", "a"])
    assert world.catalog.get("Schedule", "t").status.phase == "Refused"
    jobs.unreachable = set()
    look()
    status = world.catalog.get("Schedule", "t").status
    assert (status.phase, status.detail["lastResult"]) == ("Waiting", "Failed")

"""When a running platform begins its chores, such as checks of monitors."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.resources import Status, make
from tondo.app.catalog.store import Catalog
from tondo.app.errors import Unavailable
from tondo.app.models.automation.service.periodic_tasks import MonitorScheduler, PeriodicTasks
from tondo.features.durations import DAY, HOUR
from tondo.features.testing import ManualClock

NOW = 1_800_000_000_000_000


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock(NOW)


@pytest.fixture
def catalog(tmp_path: Path, clock: ManualClock) -> Iterator[Catalog]:
    with Catalog(tmp_path / "catalog.db", clock=clock) as made:
        yield made


def watch(catalog: Catalog, name: str, **spec: Any) -> None:
    """Applies a monitor."""
    catalog.write([Put(make("Monitor", name, {"family": "shop.fraud", **spec}), 0)])


def test_monitors_are_checked_at_their_intervals(catalog: Catalog, clock: ManualClock) -> None:
    """One at a time, the one that has waited longest first; never if the interval is 0."""
    watch(catalog, "daily")
    watch(catalog, "hourly", every="1h")
    watch(catalog, "never", every=0)
    checked: list[str] = []

    def check(names: Sequence[str]) -> bool:
        checked.extend(names)
        return True

    monitors = MonitorScheduler(catalog, clock, check)
    assert not monitors()
    clock.set(NOW + HOUR)
    assert (monitors(), monitors(), checked) == (True, False, ["hourly"])
    clock.set(NOW + DAY)
    assert (monitors(), monitors(), monitors()) == (True, True, False)
    assert checked == ["hourly", "hourly", "daily"]


def test_quick_checks_share_a_process(catalog: Catalog, clock: ManualClock) -> None:
    """Thousands of monitors would otherwise wait for each other for hours."""
    spec = {"family": "shop.fraud", "rows": "served", "every": "1h"}
    catalog.write([Put(make("Monitor", f"m{number:03}", spec), 0) for number in range(600)])
    watch(catalog, "slow", rows="served", segment="country", every="2h")
    started: list[int] = []

    def check(names: Sequence[str]) -> bool:
        started.append(len(names))
        return True

    monitors = MonitorScheduler(catalog, clock, check)
    clock.set(NOW + 2 * HOUR)
    assert (monitors(), monitors(), monitors(), monitors()) == (True, True, True, False)
    assert sorted(started) == [1, 100, 500]


@pytest.mark.parametrize("count", [1, 3])
def test_a_check_may_end_before_it_is_on_record(
    catalog: Catalog, clock: ManualClock, count: int
) -> None:
    """What it found stays, and a monitor that was deleted meanwhile stops no other."""
    names = [f"m{number}" for number in range(count)]
    for name in ("gone", *names):
        watch(catalog, name, rows="served", every="1h")

    def check(asked: Sequence[str]) -> bool:
        for name in names:
            catalog.set_status("Monitor", name, Status(1, "Drifted", detail={"rows": 7}))
        catalog.write([Delete("Monitor", "gone", 1)])
        return True

    clock.set(NOW + HOUR)
    monitors = MonitorScheduler(catalog, clock, check)
    assert (monitors(), monitors()) == (True, False)
    found = {each.resource.name: each.status for each in catalog.list("Monitor")}
    assert {name: (each.phase, each.detail["rows"]) for name, each in found.items()} == (
        dict.fromkeys(names, ("Drifted", 7))
    )


def test_a_check_that_could_not_start_is_still_due(catalog: Catalog, clock: ManualClock) -> None:
    """While another one is running, say."""
    watch(catalog, "daily")
    clock.set(NOW + DAY)
    assert not MonitorScheduler(catalog, clock, lambda names: False)()
    assert MonitorScheduler(catalog, clock, lambda names: True)()


def test_runs_are_found_by_name_and_phase(catalog: Catalog) -> None:
    """Without reading all others."""
    for name, phase in (("a.b-1", "Running"), ("a.b-2", "Failed"), ("a.bc-1", "Running")):
        catalog.write([Put(make("Run", name, {"model": "a.b"}), 0)])
        catalog.set_status("Run", name, Status(1, phase))
    assert [run.resource.name for run in catalog.list_by_prefix("Run", "a.b-")] == [
        "a.b-1",
        "a.b-2",
    ]
    found = catalog.list_by_phase("Run", "Running", "Pending")
    assert [run.resource.name for run in found] == ["a.b-1", "a.bc-1"]


def test_work_begins_at_intervals() -> None:
    """First after a quarter of one; a start that fails is no reason to hurry."""
    clock, started = ManualClock(0), list[int]()

    def start() -> bool:
        started.append(clock.now())
        if len(started) == 2:
            raise Unavailable("the dashboard does not answer", "")
        return True

    chores = PeriodicTasks(clock, {"MaintainLake": (100, start)})
    counts = [(chores(), clock.advance(5))[0] for _ in range(60)]
    assert started == [25, 125, 225]
    assert [count for count in counts if count] == [{"MaintainLake": 1}] * 2


def test_work_that_is_still_at_it_is_no_action() -> None:
    """What was not started is not told: the control loop counts actions, and none is no count."""
    clock = ManualClock(0)
    chores = PeriodicTasks(clock, {"MaintainLake": (100, lambda: False)})
    clock.advance(25)
    assert chores() == {}


def test_never_is_never() -> None:
    """An interval of 0 switches it off."""
    clock = ManualClock(10**15)
    assert PeriodicTasks(clock, {"MaintainLake": (0, lambda: True)})() == {}

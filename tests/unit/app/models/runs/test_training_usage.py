"""Every training counts for its project's quota, once."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from threading import Barrier

import pytest

import tondo as python_api
from tests.support.app.released_home import unpacked
from tondo.app.access.roles import Identity, Role, caller
from tondo.app.catalog.changes import Put
from tondo.app.catalog.documents import serialize_status
from tondo.app.catalog.resources import make
from tondo.app.catalog.run_status import build_run_status
from tondo.app.catalog.specs import QuotaSpec
from tondo.app.control.client import control
from tondo.app.errors import Conflict
from tondo.app.governance.quotas.policy.usage import TrainingUsage, exhausted_quota_reason
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.models.runs.service.compute_usage import (
    USAGE_FILE,
    iter_standalone_usage,
    load_usage,
    track_usage,
)
from tondo.app.models.runs.service.run_folder import hold_run_lock
from tondo.app.models.runs.service.training_quota import TrainingQuotas, training_slot
from tondo.features.system.compute_time import ComputeTime, count

FAMILY = "shop.returned"


@pytest.fixture
def platform(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Platform]:
    """An installation with data and a model, during a call of the control API."""
    monkeypatch.setenv("TONDO_HOME", str(unpacked(tmp_path) / ".tondo"))
    token = caller.set(Identity("key:bob", {"shop": Role.DEVELOPER}))
    yield open_platform()
    caller.reset(token)


def _limit(platform: Platform, **limits: float) -> None:
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(make("Quota", "teams", {"given": "*", **limits}), 0)])


def test_trainings_that_start_at_once_share_the_quota(platform: Platform) -> None:
    """None of them is on record yet when the others are checked."""
    _limit(platform, trainings=2)
    together = Barrier(6)

    def is_admitted(number: int) -> bool:
        caller.set(Identity("key:bob", {}))
        with ExitStack() as held:
            together.wait()
            try:
                held.enter_context(training_slot(platform, FAMILY, f"run-{number}"))
            except Conflict:
                return False
            finally:
                together.wait()
            return True

    with ThreadPoolExecutor(6) as threads:
        assert sum(threads.map(is_admitted, range(6))) == 2
    assert TrainingQuotas(platform).over(FAMILY) == ""


@pytest.mark.sampled
@pytest.mark.parametrize("limit", ["trainings", "cpu_hours"])
def test_quotas_hold_for_the_local_operator(platform: Platform, limit: str) -> None:
    """Also while the platform is down. The refusal is in the audit log."""
    caller.set(None)
    _limit(platform, **{limit: 0})
    store = python_api.open()
    with pytest.raises(Conflict, match="Quota/teams"):
        store.train(FAMILY)
    assert "Quota/teams" in store.audit()[-1]["reason"]
    with pytest.raises(Conflict, match="Quota/teams"), training_slot(platform, FAMILY, "rebuild"):
        pass


def test_a_killed_training_gives_up_its_place(platform: Platform) -> None:
    """Its record still says that it is running."""
    _limit(platform, trainings=1)
    folder = platform.home.training / "killed"
    folder.mkdir()
    status = serialize_status(build_run_status("Running", "training", platform.clock.now(), {}))
    with hold_run_lock(folder), control(platform, "a test") as commands:
        commands.ask("record_run", {"name": "killed", "spec": {"model": FAMILY}, "status": status})
        assert "1 of 1" in TrainingQuotas(platform).over(FAMILY)
    assert TrainingQuotas(platform).over(FAMILY) == ""


def test_a_refusal_shows_a_small_usage() -> None:
    """Rounded to 0.0 hours, it would contradict itself."""
    used, quota = TrainingUsage(cpu_hours=0.0012), QuotaSpec(given="*", cpu_hours=0.001)
    assert "0.0012 of 0.001 CPU hours" in exhausted_quota_reason(
        {"Quota/teams": quota}, "shop", used
    )


def test_overlapping_and_resumed_trainings_count_once(tmp_path: Path) -> None:
    """GPU seconds are used here, because this test adds none of its own."""
    first, second = tmp_path / "first.json", tmp_path / "second.json"
    with track_usage(first):
        count(ComputeTime(gpu=100))
        with track_usage(second):
            count(ComputeTime(gpu=10))
    count(ComputeTime(gpu=1_000))
    with track_usage(second):
        count(ComputeTime(gpu=1))
    assert [load_usage(file).gpu for file in (first, second)] == pytest.approx([105, 6])


def test_the_hours_of_a_killed_training_count(platform: Platform) -> None:
    """Its process could not record them."""
    _limit(platform, gpu_hours=1)
    folder = platform.home.training / "killed"
    folder.mkdir()
    status = serialize_status(build_run_status("Running", "training", platform.clock.now(), {}))
    with control(platform, "a test") as commands:
        commands.ask("record_run", {"name": "killed", "spec": {"model": FAMILY}, "status": status})
    with track_usage(folder / USAGE_FILE):
        count(ComputeTime(gpu=7_200))
    assert "2.0 of 1 GPU hours" in TrainingQuotas(platform).over(FAMILY)
    assert python_api.open().run("killed")["gpuSeconds"] == 7_200


@pytest.mark.thorough
@pytest.mark.usefixtures("no_plots")
@pytest.mark.parametrize("work", ["rebuild", pytest.param("compress", marks=pytest.mark.thorough)])
def test_work_without_a_run_counts_too(platform: Platform, work: str) -> None:
    """It needs a free slot, and uses up hours."""
    store = python_api.open()
    version = f"{FAMILY}:{store.train(FAMILY)['version']}"
    _limit(platform, trainings=1)
    with training_slot(platform, FAMILY, "other"), pytest.raises(Conflict, match="1 of 1"):
        getattr(store, work)(version)
    getattr(store, work)(version)
    ((family, time),) = iter_standalone_usage(platform.home, 0)
    assert family == FAMILY
    assert time.cpu > 0
    (used,) = store.resource("Quota", "teams")["status"]["used"]
    assert used["trainings"] == 0
    (file,) = platform.home.training.glob("compute/*.json")
    file.write_text('{"cpu": 36000, "gpu": 0}')
    (more,) = store.resource("Quota", "teams")["status"]["used"]
    assert more["cpuHours"] == pytest.approx(used["cpuHours"] + 10, abs=0.02)

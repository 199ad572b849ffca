"""Quotas: what projects may use at most, and who is told when it is used up."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.conftest import Tondo
from tests.support.app.released_home import unpacked
from tondo.app.access.roles import ALL_PROJECTS, Role
from tondo.app.catalog.changes import Put
from tondo.app.catalog.documents import to_resource_document
from tondo.app.catalog.resources import Resource, StoredResource, make, resource_from_definition
from tondo.app.catalog.run_status import build_run_status
from tondo.app.catalog.store import Catalog
from tondo.app.control.plan import plan
from tondo.app.errors import BadInput, Conflict, DefinitionError
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.models.runs.service.training_quota import (
    TrainingQuotas,
    check_training_quota,
    with_usage,
)
from tondo.app.monitoring.quality.policy.default_monitors import plan_monitor_changes
from tondo.app.operations.change_permissions import ChangePermissions, required_role_for_kind
from tondo.features.definitions.sources import Source
from tondo.features.durations import DAY
from tondo.features.testing import ManualClock

FAMILY, NOW = "shop.returned", 1_800_000_000_000_000


def _quota(**spec: Any) -> Resource:
    return make("Quota", "teams", {"given": "*", **spec})


def _deployments(count: int, project: str = "shop") -> list[Resource]:
    return [
        make("Deployment", f"{project}.{n}", {"family": f"{project}.{n}"}, project=project)
        for n in range(count)
    ]


def _stored(*resources: Resource) -> list[StoredResource]:
    return [StoredResource(each, 1, 1, 0, 0) for each in resources]


def test_a_project_gets_no_more_deployments_than_it_may_have() -> None:
    """Others have their own; what is there already stays, and may be changed."""
    quota = _quota(deployments=2)
    two, three = _deployments(2), _deployments(3)
    plan(_stored(quota, *two), _deployments(2, "other"))
    with pytest.raises(DefinitionError, match=r"limited to 2 deployments \(Quota/teams\).* have 3"):
        plan(_stored(quota, *two), three)
    lowered = plan(_stored(*three), [quota])
    assert "project shop has 3 deployments, more than Quota/teams allows" in map(
        str, lowered.warnings
    )
    changed = make("Deployment", "shop.0", {"family": "shop.0", "deadline": "1s"}, project="shop")
    assert plan(_stored(quota, *three), [changed]).writes


def test_resource_limits_apply_with_and_without_a_quota() -> None:
    """Each partition is an actor, so that even without a quota there is a limit."""
    schema = {"id": str, "at": "time"}
    about = {"event_time": "at", "event_id": "id", "schema": schema}
    clicks = Source("clicks", table="lake.clicks", stream="clicks", partitions=300, **about)
    made = replace(resource_from_definition(clicks), project="shop")
    with pytest.raises(DefinitionError, match="limited to 256 partitions"):
        plan([], [made])
    quota = _quota(partitions=400, sources=1)
    assert plan(_stored(quota), [made]).writes
    more = replace(
        resource_from_definition(replace(clicks, name="views", partitions=1)), project="shop"
    )
    with pytest.raises(DefinitionError, match=r"limited to 1 sources \(Quota/teams\)"):
        plan(_stored(quota, made), [more])


def test_a_quota_can_keep_projects_from_the_first_tier() -> None:
    """One that has it already keeps it, but none rises above the limit."""
    quota, first = _quota(tier=2), make("Project", "shop", {"tier": 1})
    with pytest.raises(
        DefinitionError, match=r"limited to tier 2 \(Quota/teams\), but requests tier 1"
    ):
        plan(_stored(quota), [first])
    plan(_stored(quota, first), [make("Project", "shop", {"tier": 1, "owner": "ann"})])
    plan(_stored(quota), [make("Project", "shop", {"tier": 2})])


def test_a_full_project_gets_no_more_rows(tondo: Tondo, applied: Path) -> None:
    """Others go on, and so does this one once it may have more."""
    Path("paid.csv").write_text("card,amount,paid_at\na,1.0,2013-01-01T00:00:00Z\n")
    ingest = ("features", "ingest", "payments", "paid.csv", "--again", "--allow-duplicates")
    assert tondo(*ingest).code == 0
    platform = open_platform()
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(_quota(rows_per_day=1), 0)])
    refused = tondo(*ingest)
    assert refused.code == 1
    assert "rows in the last 24 hours (Quota/teams)" in refused.err
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(_quota(stored_gb=0), 1)])
    assert "of 0 GB in the lake (Quota/teams)" in tondo(*ingest).err
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(_quota(given="others", rows_per_day=1), 2)])
    assert tondo(*ingest).code == 0


@pytest.mark.parametrize("spec", [{}, {"deployments": -1}, {"cpu_hour": 3}])
def test_an_invalid_quota_is_rejected(spec: dict[str, Any]) -> None:
    """A misspelt limit would be none."""
    with pytest.raises(BadInput):
        _quota(**spec)


def test_only_operators_change_quotas() -> None:
    """The owner of a project could otherwise raise its own."""
    assert (required_role_for_kind("Quota"), required_role_for_kind("Project")) == (
        Role.OPERATOR,
        Role.OWNER,
    )
    own = replace(_quota(deployments=9), project="shop")
    assert next(ChangePermissions([own]).needs(own)) == (Role.OPERATOR, ALL_PROJECTS), (
        "they hold for all"
    )
    assert required_role_for_kind("Run") is Role.OPERATOR, "their hours count"


@pytest.fixture
def platform(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Platform:
    """An installation with a model."""
    monkeypatch.setenv("TONDO_HOME", str(unpacked(tmp_path) / ".tondo"))
    opened = open_platform()
    return Platform(opened.settings, ManualClock(NOW))


def _trained(platform: Platform, ago: int, phase: str, cpu_s: float, *more: Resource) -> None:
    with Catalog(platform.home.catalog, ManualClock(NOW - ago)) as catalog:
        run = make("Run", f"{FAMILY}-20270115-080000-{ago:08x}", {"model": FAMILY})
        known = {stored.resource.address: stored.version for stored in catalog.list()}
        catalog.write([Put(each, known.get(each.address, 0)) for each in (run, *more)])
        status = build_run_status(phase, "", NOW, {"cpuSeconds": cpu_s, "gpuSeconds": 0})
        catalog.set_status("Run", run.name, status)


def test_trainings_wait_for_their_quota(platform: Platform) -> None:
    """Those at the same time count, and the hours of 30 days."""
    assert TrainingQuotas(platform).over(FAMILY) == ""
    limits = _quota(trainings=2, cpu_hours=3)
    _trained(platform, 1, "Running", 0, limits)
    assert TrainingQuotas(platform).over(FAMILY) == ""
    _trained(platform, 2, "Running", 0)
    assert "2 of 2 training runs are active" in TrainingQuotas(platform).over(FAMILY)
    for ago in (1, 2):
        _trained(platform, ago, "Succeeded", 3_600)
    _trained(platform, 31 * DAY, "Succeeded", 36_000)
    assert TrainingQuotas(platform).over(FAMILY) == ""
    _trained(platform, 29 * DAY, "Failed", 3_600)
    assert "has used 3.0 of 3 CPU hours in 30 days (Quota/teams)" in TrainingQuotas(platform).over(
        FAMILY
    )


def test_a_training_beyond_the_quota_does_not_start(platform: Platform) -> None:
    """Whoever asks is told by which quota, and what to do."""
    _trained(platform, 1, "Succeeded", 1, _quota(trainings=0))
    with pytest.raises(Conflict, match="0 of 0 training runs") as refused:
        check_training_quota(platform, FAMILY, "new")
    assert "operator" in refused.value.hint


@pytest.mark.parametrize("others", [0, 2])
def test_a_run_on_record_takes_no_quota_from_itself(platform: Platform, others: int) -> None:
    """A schedule records its run before the job starts; with a quota of one, it never could."""
    for ago in range(1, others + 2):
        _trained(platform, ago, "Pending", 0)
    with Catalog(platform.home.catalog, ManualClock(NOW)) as catalog:
        catalog.write([Put(_quota(trainings=others + 1), 0)])
    check_training_quota(platform, FAMILY, f"{FAMILY}-20270115-080000-{1:08x}")
    with pytest.raises(Conflict, match="training runs are active"):
        check_training_quota(platform, FAMILY, "another")


def test_a_quota_shows_what_is_used(platform: Platform) -> None:
    """Before somebody is refused."""
    _trained(platform, 1, "Succeeded", 5_400, _quota(trainings=3))
    _trained(platform, 2, "Running", 0, *_deployments(1, "books"))
    with platform.catalog() as catalog:
        shown = to_resource_document(with_usage(platform, catalog.get("Quota", "teams")))["status"][
            "used"
        ]
        project = catalog.get("ModelFamily", FAMILY).resource.project
    none = {"trainings": 0, "cpuHours": 0.0, "gpuHours": 0.0}
    assert {row["project"]: row for row in shown} == {
        "books": {"project": "books", "deployments": 1, **none},
        project: {**none, "project": project, "deployments": 1, "trainings": 1, "cpuHours": 1.5},
    }


def test_a_project_without_a_project_resource_has_the_default_tier() -> None:
    """So that leaving out project.yaml does not get around a quota."""
    with pytest.raises(
        DefinitionError, match=r"limited to tier 4 \(Quota/teams\), but requests tier 3"
    ):
        plan(_stored(_quota(tier=4)), _deployments(1))


def test_deleting_a_project_cannot_raise_its_tier(tondo: Tondo, applied: Path) -> None:
    """Its deployments would stay, with the default tier."""
    with open_platform().catalog_writer("a test") as catalog:
        project = catalog.get("Project", "shop")
        last = replace(project.resource, spec={**project.resource.spec, "tier": 4})
        catalog.write([Put(last, project.version), Put(_quota(tier=4), 0)])
    assert "limited to tier 4" in tondo("delete", "Project/shop", "--yes").err


def test_default_monitors_take_no_quota() -> None:
    """The platform adds them, and removes one when the project declares its own."""
    (deployment,) = _deployments(1)
    (default,) = (change.resource for change in plan_monitor_changes([deployment], []))  # type: ignore[union-attr]
    current = _stored(_quota(monitors=1), deployment, default)
    own = [replace(default, name=name, labels={}) for name in ("one", "two")]
    assert plan(current, own[:1]).writes
    for too_many in (own, [replace(each, labels=default.labels) for each in own]):
        with pytest.raises(DefinitionError, match="limited to 1 monitors"):
            plan(current, too_many)

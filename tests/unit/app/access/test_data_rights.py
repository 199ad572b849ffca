"""A project's resources, rules and schedules read no more than the project may."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.support.app.control_bench import FAMILY
from tests.support.app.hidden_projects import call, send, source
from tests.support.app.replay_shop import FILES, ReplayShop
from tests.support.app.rule_bench import Ruled
from tondo.app.access.roles import Identity, Role, caller
from tondo.app.catalog.changes import Put
from tondo.app.catalog.data_rights import READ_KINDS, project_identity, readable_subjects
from tondo.app.catalog.resources import make
from tondo.app.errors import Conflict
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.models.automation.service.refresh_schedules import RefreshScheduler
from tondo.app.models.runs.service.request import RunRequest, load_run_request, save_run_request
from tondo.app.models.runs.service.training import run_in_process
from tondo.app.monitoring.alerts.policy.findings import Alert
from tondo.app.operations.data_access import DataAccess
from tondo.app.operations.declaring import local_identity
from tondo.app.projects.apply import operations
from tondo.app.projects.resources import operations as resource_operations
from tondo.features import Entity, FeatureService, FeatureView, col, count, last
from tondo.features.definitions.library import Library, resolve
from tondo.features.durations import DAY
from tondo.features.offline.lake import source_table_spec
from tondo.features.system.progress import ignore_progress
from tondo.features.testing import ManualClock
from tondo.serving.errors import Forbidden

OPERATOR, CUSTOMER = local_identity(), Entity("customer", key="id")
ORDERS = source("orders", "lake.orders")
BUYING = FeatureView("buying", entity=CUSTOMER, source=ORDERS, features={"n": count()})
BORROWED = replace(BUYING, name="borrowed", source=source("purchases", "lake.orders"))
DAILY = "0 3 * * *"


def share(*names: str) -> None:
    send(operations.apply, OPERATOR, make("Project", "ann", {"shared": names}), project="ann")


def apply_for_bob(*things: Any) -> None:
    send(operations.apply, OPERATOR, *things, project="bob")


@pytest.fixture
def platform() -> Platform:
    """An operator has given Bob a model on Ann's view, which she does not share."""
    anns = [make("Project", "ann", {}), CUSTOMER, ORDERS, BUYING, FeatureService("risk", [BUYING])]
    anns += [make("ModelFamily", "returns", {"service": "risk"})]
    anns += [make("Monitor", "watch", {"family": "returns"})]
    send(operations.apply, OPERATOR, *anns, project="ann")
    apply_for_bob(
        make("Project", "bob", {}),
        FeatureService("mixed", ["ann/buying:*"]),
        make("ModelFamily", "churn", {"service": "mixed"}),
    )
    return open_platform()


@pytest.mark.parametrize(
    ("kind", "spec"),
    [
        ("Schedule", {"family": "ann/returns", "cron": DAILY}),
        ("Schedule", {"view": "ann/buying", "cron": DAILY}),
        ("Rule", {"given": "ann/returns", "when": "version", "then": "promote"}),
        ("Rule", {"given": "ann/returns", "when": "version", "then": "retrain"}),
        ("Rule", {"given": "ann/watch", "then": "retrain"}),
    ],
)
def test_automation_cannot_change_another_project(platform: Platform, kind: str, spec: Any) -> None:
    """Sharing allows only reading, and it does not matter who applies the resource."""
    share("*")
    with pytest.raises(Forbidden, match="acts as project bob"):
        apply_for_bob(make(kind, "x", spec))


@pytest.mark.parametrize(
    ("kind", "spec"),
    [
        ("Schedule", {"family": "churn", "cron": DAILY}),
        ("Rule", {"given": "churn", "when": "version", "then": "retrain"}),
        ("Rule", {"given": "ann/returns", "when": "version", "then": "alert"}),
    ],
)
def test_automation_reads_only_what_is_shared(platform: Platform, kind: str, spec: Any) -> None:
    with pytest.raises(Forbidden, match="not shared with project bob"):
        apply_for_bob(make(kind, "x", spec))
    share("buying", "returns")
    apply_for_bob(make(kind, "x", spec))
    share()
    apply_for_bob(make(kind, "x", spec), Entity("visitor", key="id"))  # it blocks no other change


def test_a_schedule_stops_with_the_sharing_and_resumes_with_it(platform: Platform) -> None:
    started, clock = list[str](), ManualClock(platform.clock.now())

    class Jobs:
        def start(self, name: str, *flags: str) -> bool:
            started.append(name)
            return True

        def outcome(self, name: str) -> None:
            return None

    def reconcile() -> str:
        with platform.catalog_writer("a test") as catalog:
            RefreshScheduler(catalog, clock, Jobs())()
            return catalog.get("Schedule", "nightly").status.phase

    share("orders")
    apply_for_bob(BORROWED, make("Schedule", "nightly", {"view": "borrowed", "cron": DAILY}))
    reconcile()
    share()
    clock.advance(DAY)
    assert (reconcile(), started) == ("Refused", [])
    share("orders")
    assert (reconcile(), started) == ("Materializing", ["borrowed"])


def test_a_rule_on_a_shared_model_stops_with_the_sharing(tmp_path: Path) -> None:
    bench = Ruled(tmp_path)
    family = make("ModelFamily", FAMILY, {"service": "s"}, project="shop")
    bench.catalog.write([Put(family, 0), Put(make("Project", "shop", {"shared": ["*"]}), 0)])
    bench.rule(project="ads", when="version", then="alert", cool_down="0s", budget=9)
    bench.register()
    assert bench.look()
    version = bench.catalog.get("Project", "shop").version
    bench.catalog.write([Put(make("Project", "shop", {}), version)])
    bench.register()
    assert not bench.look()
    assert "not shared with project ads" in bench.why("Waited")


@pytest.mark.parametrize(("project", "acts"), [("shop", True), ("ads", False)])
def test_a_rule_sees_only_its_projects_alerts(tmp_path: Path, project: str, acts: bool) -> None:
    """Their texts can quote values, and another project may watch or deploy the same model."""
    bench = Ruled(tmp_path)
    family = make("ModelFamily", FAMILY, {"service": "s"}, project="shop")
    monitor = make("Monitor", "watch", {"family": FAMILY}, project=project)
    bench.catalog.write([Put(family, 0), Put(monitor, 0)])
    bench.register()
    bench.rule(project="shop", when="alert", then="alert")
    bench.look()
    bench.alerts.tell(
        Alert("Monitor/watch", "drift", "a segment", ""), bench.clock.now(), deliver=False
    )
    assert bench.look() is acts


def test_a_projects_keys_lose_a_service_when_the_sharing_ends(platform: Platform) -> None:
    def subjects() -> dict[str, str]:
        with platform.catalog() as catalog:
            return readable_subjects(catalog.resources(*READ_KINDS))

    assert "features/mixed" not in subjects()
    share("buying")
    assert subjects()["features/mixed"] == "bob"


def test_a_plan_cannot_borrow_the_name_of_a_shared_view(platform: Platform) -> None:
    """An imported file may have any plan, and batch predictions would join it."""
    share("buying")
    batch_table = source("scores", "lake.scores")
    for each in (ORDERS, batch_table):
        platform.lake().create(source_table_spec(each))
    rights = DataAccess(platform, project_identity("bob")).rights

    def can_read(view: FeatureView) -> bool:
        service = FeatureService("imported", [view])
        return rights.can_read_plan(resolve(Library.from_definitions([service]), service))

    assert can_read(BUYING)
    assert not can_read(replace(BUYING, features={"n": last(col("id"))}))
    assert not can_read(replace(BUYING, source=batch_table))
    assert not can_read(replace(BUYING, source=source("x", "lake.orders_dead_letters")))


def test_the_name_of_a_deleted_project_stays_with_its_team(platform: Platform) -> None:
    def create(**members: str) -> None:
        send(
            operations.apply, OPERATOR, make("Project", "ann", {"members": members}), project="ann"
        )

    def delete() -> None:
        call(resource_operations.delete, OPERATOR, kind="Project", name="ann")

    delete()
    create()
    delete()
    with pytest.raises(Conflict, match="tondo undo Project/ann"):
        create(eve="owner")
    call(operations.undo, OPERATOR, kind="Project", name="ann", request={})
    create(eve="owner")


@pytest.mark.thorough
def test_a_run_cannot_use_another_projects_service_as_its_baseline(tmp_path: Path) -> None:
    """Neither for a member, whose job has only the saved request, nor for a schedule."""
    shop, other = ReplayShop(tmp_path), tmp_path / "bank"
    other.mkdir()
    (other / "project.yaml").write_text(FILES["project.yaml"].replace("shop", "bank"))
    (other / "definitions.py").write_text(FILES["definitions.py"])
    shop.store.apply(other)
    request = RunRequest("shop.returns", {"baselines": "bank.risk"}, run_id="one")
    token = caller.set(Identity("key:ann", {"shop": Role.DEVELOPER}))
    save_run_request(tmp_path / "saved", request)
    caller.reset(token)
    for each in (
        load_run_request(tmp_path / "saved"),
        replace(request, by="Schedule/weekly", run_id="two"),
    ):
        with pytest.raises(Forbidden, match="reads data of another project"):
            run_in_process(shop.platform, each, ignore_progress)
    own = RunRequest("shop.returns", {"rounds": "2"}, by="Schedule/weekly", run_id="three")
    assert run_in_process(shop.platform, own, ignore_progress)["version"]

"""No name, plan or error reveals or reserves something in another project."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import product
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.app.console_world import observe
from tests.support.app.hidden_projects import call, send, source
from tests.support.findings.texts import finding_texts
from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.names import assign_stored_names
from tondo.app.catalog.resources import Resource, make
from tondo.app.catalog.run_phases import SUCCEEDED
from tondo.app.catalog.run_status import build_run_status, save_run
from tondo.app.data.features.service.served_log import find_logged_row
from tondo.app.errors import Conflict, NotFound, TondoError
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.models.runs.service.run_ids import allocate_run_id
from tondo.app.operations.declaring import Operation, local_identity
from tondo.app.operations.permissions import require_role, strip_suggestions
from tondo.app.projects.apply import operations
from tondo.app.projects.resources import operations as resource_operations
from tondo.features import Entity, FeatureService, FeatureView, count
from tondo.features.offline.lake import source_table_spec
from tondo.features.values.naming import did_you_mean
from tondo.serving.errors import Forbidden
from tondo.serving.prediction_logs.buffer import base_table_name, table_name
from tondo.training.gallery import ModelVersion

ANN, BOB, CAROL = (Identity(f"key:{n}", {n: Role.OWNER}) for n in ("ann", "bob", "carol"))
ARMS = [{"name": "a"}, {"name": "b", "version": 2}]
CUSTOMER = Entity("customer", key="id")


ORDERS = source("orders", "lake.orders", stream="orders")
BUYING = FeatureView("buying", entity=CUSTOMER, source=ORDERS, features={"n": count()})


def starter(project: str) -> list[Any]:
    """The resources with which every team starts."""
    return [
        make("Project", project, {}),
        *(CUSTOMER, ORDERS, BUYING, FeatureService("risk", [BUYING])),
        make("ModelFamily", "returns", {"service": "risk"}),
        make("Deployment", "live", {"family": "returns"}),
        make("Monitor", "watch", {"family": "returns"}),
        make("Experiment", "trial", {"model": "returns", "arms": ARMS, "layer": "checkout"}),
    ]


def error_of(operation: Operation, who: Identity, *things: Any, **arguments: Any) -> str:
    """The type and the text of the error that a call raises."""
    with pytest.raises(TondoError) as raised:
        send(operation, who, *things) if things else call(operation, who, **arguments)
    return f"{raised.type.__name__}: {raised.value}"


def spec_of(platform: Platform, kind: str, name: str) -> Any:
    """The stored spec of a resource."""
    with platform.catalog() as catalog:
        return catalog.get(kind, name).resource.spec


@pytest.fixture
def platform() -> Platform:
    """Ann has applied the starter project."""
    send(operations.apply, ANN, *starter("ann"))
    return open_platform()


@pytest.mark.sampled
@pytest.mark.parametrize("spelling", ["{}", "ann/{}", "bob/{}", "ann.{}"])
def test_a_hidden_name_gets_the_same_answer_as_an_unused_one(
    platform: Platform, spelling: str
) -> None:
    """This holds in paths and in references, also if two other projects use the name."""
    send(operations.apply, BOB, *starter("bob"))
    parts = [{"name": "a", "model": "carol.x"}]
    references = {
        "returns": lambda name: [
            make("Deployment", "x", {"family": name}),
            make("Monitor", "x", {"family": name}),
            make("Schedule", "x", {"family": name, "new_data": True}),
            make("Schedule", "x", {"family": "carol.x", "upstream": [f"{name}@champion"]}),
            make("Rule", "x", {"given": name, "when": "version"}),
            make("Experiment", "x", {"model": name, "arms": ARMS}),
            make("Deployment", "x", {"family": "carol.x", "fallback": {"model": name}}),
            make("Chain", "x", {"parts": [*parts, {"name": "b", "model": name}]}),
        ],
        "risk": lambda name: [make("ModelFamily", "x", {"service": name})],
        "watch": lambda name: [make("Rule", "x", {"given": name})],
        "buying": lambda name: [FeatureService("x", [f"{name}:*"])],
    }
    unused = spelling.format("unused")
    for name, referring in references.items():
        hidden = spelling.format(name)
        for first, second in zip(referring(hidden), referring(unused), strict=True):
            expected = error_of(operations.plan, CAROL, second).replace(unused, hidden)
            assert error_of(operations.plan, CAROL, first) == expected
    for each in starter("ann")[1:]:
        kind = getattr(each, "kind", type(each).__name__)
        hidden = spelling.format(each.name)
        expected = error_of(resource_operations.show, CAROL, kind=kind, name=unused).replace(
            unused, hidden
        )
        assert error_of(resource_operations.show, CAROL, kind=kind, name=hidden) == expected


def test_a_table_stream_layer_or_url_of_another_project_is_neither_shared_nor_blocked(
    platform: Platform,
) -> None:
    """Bob gets his own, and keeps them when an operator applies the same files."""
    metrics = [{"name": "bought", "table": "lake.orders", "per_unit": "any"}]
    experiment = {"model": "shop", "arms": ARMS, "layer": "checkout", "metrics": metrics}
    send(
        operations.apply, ANN, make("Deployment", "second", {"family": "returns", "model": "shop"})
    )
    things = [
        make("Experiment", "test", experiment),
        source("purchases", "lake.orders", stream="orders"),
        make("ModelFamily", "shop", {"service": "bob.later"}),
        make("Deployment", "front", {"family": "shop"}),
    ]
    send(operations.apply, BOB, *things)
    purchases = platform.library().source("purchases")
    assert (purchases.table, purchases.stream) == ("lake.bob.orders", "bob.orders")
    assert spec_of(platform, "Deployment", "front")["model"] == "bob.shop"
    stored = spec_of(platform, "Experiment", "test")
    assert (stored["layer"], stored["metrics"][0]["table"]) == ("bob.checkout", "lake.bob.orders")
    again = send(operations.plan, local_identity(), *things, project="bob")
    assert again["counts"]["unchanged"] == len(things)


def test_an_operator_is_warned_before_two_projects_share_a_table(platform: Platform) -> None:
    """Each could then change the other's rows."""
    plan = send(
        operations.plan, local_identity(), source("purchases", "lake.orders"), project="bob"
    )
    assert "shares the table lake.orders with project ann" in finding_texts(plan)[0]


def test_nobody_takes_a_name_with_the_prefix_of_another_project(platform: Platform) -> None:
    """Ann can still use it."""
    for who in (BOB, ANN):
        service = "risk" if who is ANN else "bob.risk"
        send(operations.apply, who, make("ModelFamily", "ann.churn", {"service": service}))
    assert spec_of(platform, "ModelFamily", "ann.churn")["service"] == "risk"
    assert spec_of(platform, "ModelFamily", "bob.ann.churn")["service"] == "bob.risk"
    for name in ("ann.visitor", "ann/visitor"):
        refused = error_of(operations.plan, BOB, Entity(name, key="id"))
        assert 'Remove the prefix: "visitor"' in refused


def test_a_new_project_is_not_blocked_by_names_with_its_prefix(platform: Platform) -> None:
    """Bob took them before the project existed."""
    send(operations.apply, BOB, Entity("carol.customer", key="id"))
    send(operations.apply, CAROL, *starter("carol"))
    assert platform.library().view("carol.buying").entity.name == "carol__2.customer"
    assert send(operations.plan, CAROL, *starter("carol"))["counts"]["create"] == 0


def test_deleted_resources_keep_their_names_and_data_for_their_project(platform: Platform) -> None:
    """The table, the model versions and the clients of a URL do not pass to the next team."""
    platform.lake().create(source_table_spec(ORDERS))
    with platform.gallery_writer("a test") as gallery:
        gallery.create(ModelVersion("returns", "0" * 64, "risk"))
    for each in reversed(starter("ann")[1:]):
        kind = getattr(each, "kind", type(each).__name__)
        call(resource_operations.delete, ANN, kind=kind, name=each.name)
    created = send(operations.apply, BOB, *starter("bob"))["changes"]
    assert all(change["name"].startswith("bob") for change in created)
    assert platform.library().source("bob.orders").table == "lake.bob.orders"
    send(operations.apply, ANN, *starter("ann"))
    assert platform.library().source("orders").table == "lake.orders"
    assert spec_of(platform, "ModelFamily", "returns")["service"] == "risk"


@pytest.mark.parametrize(
    "table",
    [
        "lake.loaded_by_an_operator",
        "lake.orders_dead_letters",
        "lake.later_dead_letters",
        table_name("returns"),
        table_name("later"),
    ],
)
def test_a_source_cannot_adopt_a_table_that_is_not_its_projects(
    platform: Platform, table: str
) -> None:
    """The refusal does not tell whether the table exists."""
    platform.lake().create(source_table_spec(source("x", "lake.loaded_by_an_operator")))
    refused = error_of(operations.apply, BOB, source("x", table))
    assert refused.startswith("Forbidden: Source/x refers to a table or resource outside")


def test_plans_and_conflicts_do_not_name_who_uses_a_shared_view(platform: Platform) -> None:
    """Ann learns that another project is affected, but not which one, or how."""
    send(operations.apply, ANN, make("Project", "ann", {"shared": ["browsing"]}))
    view = replace(BUYING, name="browsing")
    send(operations.apply, ANN, view)
    send(
        operations.apply,
        BOB,
        FeatureService("secret_service", ["ann/browsing:n"]),
        make("ModelFamily", "secret_model", {"service": "secret_service"}),
        make("Deployment", "secret_deployment", {"family": "secret_model"}),
    )
    quota = make("Quota", "small", {"given": "bob", "deployments": 0})
    send(operations.apply, local_identity(), quota, project="bob")
    wider = replace(view, features={"n": count(), "m": count()}, deprecated="old")
    answers = [
        error_of(operations.apply, ANN, replace(view, features={"m": count()})),
        error_of(resource_operations.delete, ANN, kind="FeatureView", name="browsing"),
        str(send(operations.diff, ANN, wider)),
        str(send(operations.plan, ANN, wider)),
        str(send(operations.apply, ANN, wider)),
        str(call(operations.undo, ANN, kind="FeatureView", name="browsing", request={})),
    ]
    assert not [each for each in answers if "secret" in each or "bob" in each]
    assert "would break a resource in another project" in answers[0]
    assert "needed by a resource in another project" in answers[1]
    assert all("affects 3 resources in other projects" in each for each in answers[3:])
    assert "secret_service" in str(send(operations.plan, local_identity(), wider, project="ann"))


def test_a_mistake_in_a_teams_own_resource_is_still_explained(platform: Platform) -> None:
    """Only errors about hidden resources lose their details."""
    send(operations.apply, BOB, *starter("bob"))
    refused = error_of(operations.plan, BOB, FeatureService("x", ["buying:typo"]))
    assert "typo" in refused


PROJECTS = ["a", "b", "a-b", "a_b"]
NAMES = ["x", "a.x", "b.x", "a_x", "a_b.x", "x.served", "x_v0123abcd", "a__2.x"]
KINDS = ["ModelFamily", "Deployment", "Monitor", "Chain"]


def _used_names(resource: Resource) -> Iterator[tuple[str, str]]:
    """What a resource occupies on a running platform."""
    yield resource.kind, resource.name
    if resource.kind == "Deployment":
        yield "Monitor", f"{resource.name}.served"
        yield "URL", resource.spec["model"] or resource.spec["family"]
    if resource.kind == "Chain":
        yield "URL", resource.spec["model"]
    if resource.kind in ("Chain", "ModelFamily"):
        yield "table", base_table_name(table_name(resource.spec.get("model", resource.name)))


@pytest.mark.thorough
@given(st.lists(st.tuples(*map(st.sampled_from, (PROJECTS, KINDS, NAMES))), min_size=30))
def test_projects_never_block_or_overwrite_each_other(steps: list[tuple[str, str, str]]) -> None:
    """Whatever names they choose, in any order; applying again gives the same stored name."""
    catalog: dict[str, Resource] = {}
    for project, kind, name in steps:
        own = f"{project.replace('-', '_')}.other"
        specs = {
            "ModelFamily": {"service": own},
            "Deployment": {"family": own, "model": name},
            "Monitor": {"family": own},
            "Chain": {"parts": [{"name": part, "model": own} for part in "pq"]},
        }
        wanted = [make(kind, name, specs[kind], project=project)]
        who = Identity("key:team", {project: Role.OWNER})
        (stored,) = assign_stored_names(wanted, catalog.values(), who)
        others = [each for each in catalog.values() if each.project != project]
        assert {*_used_names(stored)}.isdisjoint(n for each in others for n in _used_names(each))
        catalog[stored.address] = stored
        assert assign_stored_names(wanted, catalog.values())[0].name == stored.name


def test_a_run_id_cannot_replace_or_imitate_a_run_of_another_project(platform: Platform) -> None:
    """Free ids stay as they are."""
    send(operations.apply, BOB, *starter("bob"))
    with platform.catalog_writer("a test") as catalog:
        save_run(
            catalog, "nightly", {"model": "returns"}, build_run_status(SUCCEEDED, "done", 1, {})
        )
    ids = [
        allocate_run_id(platform, BOB, "bob.returns", n) for n in ("free", "nightly", "returns-1")
    ]
    assert ids == ["free", "bob.returns-nightly", "bob.returns-returns-1"]
    with pytest.raises(Conflict, match="nightly"):
        allocate_run_id(platform, ANN, "returns", "nightly")


def test_a_request_id_of_a_hidden_model_is_not_found() -> None:
    """The error is that of an unknown id."""
    platform = open_platform()
    observe(platform, "text", "shop")
    assert find_logged_row(platform.lake(), "r1", lambda *version: True).num_rows == 1
    with pytest.raises(NotFound, match="request 'r1' not found"):
        find_logged_row(platform.lake(), "r1", lambda *version: False)


@pytest.mark.parametrize("kind", ["views", "Deployment", "views, services and sources", ""])
def test_every_form_of_suggestion_is_removed(kind: str) -> None:
    """They list the names of all projects."""
    for typed in ("secrt", "zzzzzz"):
        assert strip_suggestions(did_you_mean(typed, ["secret", "ann.x"], kind)) == ""


def test_a_refusal_names_the_missing_role_and_who_can_grant_it() -> None:
    """Owners grant roles in their own project, and operators all others."""
    for name, held, needed, project in product(
        ("key:ci", "eve@example.com"), Role, Role, ("shop", "hidden", ALL_PROJECTS)
    ):
        who = Identity(name, {"shop": held})
        if held is Role.OPERATOR or who.may(needed, project):
            continue
        with pytest.raises(Forbidden) as raised:
            require_role(who, needed, project)
        text = str(raised.value)
        assert needed.word in text
        assert "hidden" not in text
        is_in_project = project != ALL_PROJECTS and needed is not Role.OPERATOR
        assert raised.value.hint.startswith("Ask an owner" if is_in_project else "Ask an operator")

"""Two teams begin with the same template, and neither notices the other one."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.conftest import Tondo
from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.names import Names, assign_stored_names
from tondo.app.catalog.namespaces import full_name
from tondo.app.catalog.resources import make
from tondo.app.control.service import build_apply_arguments
from tondo.app.data.features.operations.values import read_values
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.compose import open_platform
from tondo.app.projects.apply.service.applying import open_change
from tondo.app.projects.apply.service.loading.paths import load_paths

pytestmark = pytest.mark.usefixtures("no_plots")


@pytest.fixture
def teams(tondo: Tondo, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Ann and Bob have applied their projects. Bob has changed his features."""
    for name in ("ann", "bob"):
        assert tondo("init", name).code == 0
    definitions = Path("bob/definitions.py")
    definitions.write_text(definitions.read_text().replace("f.days(30)", "f.days(2)"))
    for name in ("ann", "bob"):
        assert tondo("apply", name, "--yes").code == 0
    return Path.cwd()


@pytest.mark.thorough
def test_each_team_has_its_own_rows_features_and_models(
    teams: Path, tondo: Tondo, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In its folder, a team writes the names of its own project."""
    rows = {"ann": "lake.orders", "bob": "lake.bob.orders"}
    for name in rows:
        monkeypatch.chdir(teams / name)
        for source in ("orders", "returns"):
            assert tondo("features", "ingest", source, f"data/{source}.csv").code == 0
        view = tondo("features", "describe", "buying", "-o", "json").data
        assert view["source"]["table"] == rows[name]
        ran = tondo("train", f"{name}.returns", "--local", "-o", "json")
        assert ran.code == 0, ran.err
        shown = tondo("models", "show", f"{name}.returns", "-o", "json").data
        assert rows[name] in shown["lineage"]["snapshots"]
        assert len([table for table in shown["lineage"]["snapshots"] if "orders" in table]) == 1
    again = [tondo("apply", teams / name, "--yes").out for name in rows]
    assert set(again) == {"nothing to do: everything is already applied\n"}


def test_a_name_of_both_is_refused_elsewhere(
    teams: Path, tondo: Tondo, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Both owners are named, and what the hint says works."""
    file = teams / "bob/data/orders.csv"
    refused = tondo("features", "ingest", "orders", file)
    assert (
        refused.code,
        "'orders' is ambiguous: it matches ann/orders and bob/orders" in refused.err,
    ) == (1, True)
    assert "lake.bob.orders" in tondo("features", "ingest", "bob/orders", file).out
    deployment = tondo("describe", "Deployment/bob/returns", "-o", "json").data
    assert deployment["metadata"]["name"] == "bob.returns"
    monkeypatch.setenv("TONDO_PROJECT", "ann")
    assert "into lake.orders" in tondo("features", "ingest", "orders", file).out
    assert (
        "'ordrs' not found in project 'bob'" in tondo("features", "ingest", "bob/ordrs", file).err
    )


def test_features_of_another_team_can_be_read(
    teams: Path, tondo: Tondo, monkeypatch: pytest.MonkeyPatch
) -> None:
    """By ``project/view``, next to one's own; columns have the short name."""
    monkeypatch.chdir(teams / "bob")
    definitions = Path("definitions.py")
    both = 'both = f.FeatureService("both", ["ann/returning:*", "buying:orders_30d"])'
    definitions.write_text(f"{definitions.read_text()}\n{both}\n")
    assert tondo("apply", ".", "--yes").code == 0
    found = tondo("features", "describe", "both", "-o", "json").data
    columns = [feature["column"] for feature in found["features"]]
    assert columns == ["returning__returns_30d", "buying__orders_30d"]
    assert {"returns.customer_id", "bob.orders.order_id"} < {*found["madeOf"]}


def test_a_key_reads_the_features_of_its_team_and_what_others_share(
    teams: Path, tondo: Tondo
) -> None:
    """Both have views and a service of the same names; what is hidden does not exist."""
    about = teams / "ann/project.yaml"
    about.write_text(about.read_text() + "spec: {shared: [buying, orders]}\n")
    assert tondo("apply", "ann", "--yes").code == 0
    platform = open_platform()

    def read(project: str, features: str) -> set[str]:
        request = {} if ":" in features else {"amount": 3.0, "items": 1}
        asked = {"features": features, "keys": {"customer_id": "c"}, "request": request}
        who = Identity("key:x", {project: Role.VIEWER})
        return {*read_values.call(platform, who, request=asked)["values"]}

    for team in ("ann", "bob"):
        assert {"buying__orders_30d", "basket__items"} < read(team, "return_risk")
    assert read("bob", "ann/buying:orders_30d,returning:*") == {
        "buying__orders_30d",
        "returning__returns_30d",
    }
    for hidden in ("ann/returning:*", "ann/basket:items", "ann/return_risk", "ann/nothing:*"):
        with pytest.raises(NotFound, match=f'"{re.escape(hidden)}" not found'):
            read("bob", hidden)


def test_a_project_that_is_renamed_in_its_folder_keeps_its_names(teams: Path, tondo: Tondo) -> None:
    """Its features move with it, as they always did."""
    about = teams / "ann/project.yaml"
    about.write_text(about.read_text().replace("name: ann", "name: anna"))
    planned = tondo("plan", teams / "ann", "-o", "json").data["changes"]
    moved = {change["name"]: change["consequences"] for change in planned}
    assert "moves from project 'ann' to 'anna'" in moved["buying"]


def test_names_are_found_by_who_asks() -> None:
    """A name of one project alone needs no project before it."""
    about = {"family": "f"}
    given = [
        make("Monitor", "watch", about, project="ann"),
        make("Monitor", "x.a", about, project="x"),
    ]
    names = Names([*given, make("Monitor", "bob.watch", about, project="bob")])
    assert [names.resolve_reference("Monitor", "watch", who) for who in ("ann", "bob")] == [
        "watch",
        "bob.watch",
    ]
    assert names.resolve_reference("Monitor", "bob/watch", "ann") == "bob.watch"
    assert names.resolve_reference("Monitor", "a") == "x.a"
    assert names.resolve_reference("Monitor", "nobody") == "nobody"
    with pytest.raises(BadInput, match="ann/watch and bob/watch"):
        names.resolve_reference("Monitor", "watch", "x")
    with pytest.raises(NotFound, match="'watch' not found in project 'x'"):
        names.resolve_reference("Monitor", "x/watch")
    assert full_name("my-team", "lake.orders") == "lake.my_team.orders"
    (new,) = assign_stored_names([make("Monitor", "watch", about, project="x")], given)
    assert new.name == "x.watch"


def test_the_second_of_two_that_apply_at_once_gets_names_of_its_own(tondo: Tondo) -> None:
    """Ann's names are free when Bob's change is planned, and taken when it is applied."""
    for name in ("ann", "bob"):
        assert tondo("init", name).code == 0
    platform = open_platform()
    resources, whole, _ = load_paths([Path("bob")], ())
    with open_change(platform, resources, whole, "bob") as late:
        resources, whole, _ = load_paths([Path("ann")], ())
        late.commands.ask("apply", {**build_apply_arguments(resources, whole), "actor": "ann"})
        done = late.apply()
    named = {each["name"] for each in done["changes"] if each["kind"] == "FeatureView"}
    assert named == {"bob.buying", "bob.returning"}

"""Owners manage the keys of their project, and those keys never reach another project."""

from __future__ import annotations

from itertools import product
from pathlib import Path
from typing import Any

import pytest

from tests.conftest import Tondo
from tests.support.app.control_bench import FAMILY, ControlBench
from tests.support.app.two_projects import TwoProjects
from tests.unit.conftest import Exporter
from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.ownership import SERVED_KINDS, projects_by_subject
from tondo.app.catalog.resources import make
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.serving.models.desired import DesiredState, load_state
from tondo.serving.web.access import FileKeyValidator

SHOP, GARDEN = "owner-shop", "owner-garden"
PATHS = {
    "shop": ("/v1/models/fraud/predict", "/v1/features/fraud", "/v1/sources/payments/events"),
    "garden": (
        "/v2/models/garden.fraud/infer",
        "/v1/features/garden.fraud",
        "/v1/sources/garden.payments/events",
    ),
}


@pytest.fixture
def teams(tmp_path: Path, tondo: Tondo) -> TwoProjects:
    """Two projects with the same names."""
    return TwoProjects(tmp_path, tondo)


def create(teams: TwoProjects, who: str, **key: Any) -> bytes:
    """Creates a key, and returns its ``Authorization`` header."""
    answer = teams.ask(who, "/keys", key)
    assert answer.status_code == 200, answer.text
    return f"Bearer {answer.json()['key']}".encode()


def test_no_pattern_reaches_another_project(teams: TwoProjects) -> None:
    """On a replica, each pattern covers the project's own name of that kind and nothing else."""
    names = {"models": "fraud", "features": "fraud", "sources": "payments"}
    expected = {}
    for project, (number, kind), form in product(
        PATHS, enumerate(names), ("{}", "*", "*{}", "[fp]*")
    ):
        only = [f"{kind}/{form.format(names[kind])}"]
        header = create(teams, f"owner-{project}", name=f"k{len(expected)}", only=only)
        expected[header] = [PATHS[project][number]]
    expected[create(teams, GARDEN, name="all")] = list(PATHS["garden"])
    expected[create(teams, GARDEN, name="ci", role="owner")] = []
    with teams.platform.catalog() as catalog:
        projects = projects_by_subject(catalog.resources(*SERVED_KINDS))
    replica = create_replica(teams.platform, Exporter())
    replica.set_models(DesiredState(generation=1, projects=projects))
    keys, paths = replica.app.handler.keys, [*PATHS["shop"], *PATHS["garden"], "/v1/models"]
    for header, own in expected.items():
        assert keys.allows(header)
        assert [path for path in paths if keys.allows_path(header, path)] == own
    replica.close()


def test_a_key_loses_a_name_that_another_project_takes(teams: TwoProjects, tmp_path: Path) -> None:
    """The control plane tells the replicas, even if nothing else about the model changes."""
    header = create(teams, SHOP, name="partner", only=["models/fraud"])
    (tmp_path / "plane").mkdir()
    bench = ControlBench(tmp_path / "plane")

    def projects() -> Any:
        return load_state(bench.folder / "serving.json").projects

    keys, covered = FileKeyValidator(teams.platform.home.keys, bench.clock, projects), []
    bench.register()
    for project in ("shop", "garden"):
        spec = {"family": FAMILY, "model": "fraud"}
        bench.catalog.write([Put(make("Deployment", "d", spec, project=project), 0)])
        bench.plane.step()
        covered.append(keys.allows(header) and keys.allows_path(header, "/v1/models/fraud/predict"))
        bench.catalog.write(
            [Delete("Deployment", "d", bench.catalog.get("Deployment", "d").version)]
        )
    bench.catalog.close()
    assert covered == [True, False]


def test_key_names_are_per_project(teams: TwoProjects, tondo: Tondo) -> None:
    """The same name works for both projects and the operators, and each sees only their own."""
    for who in (SHOP, GARDEN, "operator"):
        create(teams, who, name="ci", role="developer", all_projects=who == "operator")
    create(teams, GARDEN, name="cj")
    (key,) = teams.get(SHOP, "/keys")
    assert (key["name"], key["role"], key["projects"]) == ("ci", "developer", ["shop"])
    missing = teams.ask(SHOP, "/keys/cj", method="DELETE")
    assert (missing.status_code, "garden" in missing.text) == (404, False)
    assert teams.ask(SHOP, "/keys/garden%25252Fci", method="DELETE").status_code == 403
    assert teams.ask(SHOP, f"/keys/{GARDEN}", method="DELETE").status_code == 404
    assert teams.ask(SHOP, "/keys/ci", method="DELETE").status_code == 200
    assert tondo("keys", "revoke", "garden/cj").code == 0
    names = {key["name"] for key in teams.get("operator", "/keys")}
    assert names == {SHOP, GARDEN, "operator", "ci", "garden/ci"}
    entries = teams.get(SHOP, "/audit", of="Key/ci")
    assert [(row["action"], row["outcome"]) for row in entries] == [
        ("grant", "done"),
        ("revoke", "done"),
    ]
    assert teams.get("viewer-shop", "/audit", of="Key") == []


def test_owners_cannot_grant_more_than_they_have(teams: TwoProjects) -> None:
    """Every such attempt fails, leaves no key, and is not in the audit log as done."""
    attempts = [
        (SHOP, {"role": "operator"}, 403),
        (SHOP, {"role": "viewer", "projects": ["garden"]}, 403),
        (SHOP, {"role": "viewer", "projects": ["shop", "garden"]}, 403),
        (SHOP, {"role": "viewer", "projects": ["*"]}, 403),
        (SHOP, {"name": "garden/never"}, 403),
        (SHOP, {"only": ["models/garden.fraud"]}, 404),
        (SHOP, {"only": ["models/not-yet"]}, 404),
        (SHOP, {"only": ["*"]}, 400),
        ("developer-shop", {}, 403),
        ("owner", {"role": "owner"}, 400),
        ("owner", {"role": "owner", "projects": ["*"]}, 400),
        ("owner-shop-garden", {}, 400),
        ("operator", {"role": "operator", "projects": ["shop"]}, 400),
        ("operator", {"name": "shop/never", "role": "owner", "projects": ["garden"]}, 400),
    ]
    for who, key, status in attempts:
        answer = teams.ask(who, "/keys", {"name": "never", **key})
        assert answer.status_code == status, (who, key, answer.text)
    assert not [key for key in teams.platform.keys().list() if "never" in key.name]
    outcomes = {row["outcome"] for row in teams.get("operator", "/audit", of="Key")}
    assert outcomes == {"failed", "refused"}

"""Several people change the same resources: no change is lost unseen, and any can be undone."""

from __future__ import annotations

import shutil
import sqlite3
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.conftest import Tondo
from tests.support.app.plan import edit
from tests.support.findings.texts import finding_texts
from tondo.app.catalog.store import Catalog
from tondo.app.control.service import ControlService, build_apply_arguments
from tondo.app.errors import Conflict
from tondo.app.installation.compose import open_platform
from tondo.app.projects.apply.service.loading.paths import load_path
from tondo.features.testing import ManualClock
from tondo.training.gallery import MemoryGallery

Data = dict[str, Any]


class Person:
    """Somebody with a copy of the project."""

    def __init__(self, name: str, service: ControlService, project: Path) -> None:
        self.name = name
        self.project = project
        self._service = service

    def plan(self) -> Data:
        """What they see before they answer."""
        return dict(self._service.ask("plan", self._arguments()))

    def apply(self, planned: Data) -> Data:
        """Applies what they have seen."""
        about = {"actor": self.name, "planned_at": planned["position"]}
        return dict(self._service.ask("apply", {**self._arguments(), **about}))

    def _arguments(self) -> Data:
        return build_apply_arguments(load_path(self.project).resources, ["shop"])


@pytest.fixture
def people(tmp_path: Path, shop: Path) -> Iterator[tuple[Person, Person]]:
    """Ann, who applied the project, and Bob with a copy of his own."""
    clock = ManualClock(1_000_000)
    with Catalog(tmp_path / "catalog.db", clock) as catalog:
        service = ControlService(catalog, MemoryGallery(clock), dict)
        ann = Person("ann", service, shop)
        ann.apply(ann.plan())
        bob = Person("bob", service, Path(shutil.copytree(shop, tmp_path / "bob" / "shop")))
        yield ann, bob


def test_concurrent_change_is_not_overwritten(people: tuple[Person, Person]) -> None:
    """While Ann reads her plan, Bob applies: she is told what he did, and nothing is changed."""
    ann, bob = people
    edit(ann.project / "project.yaml", "tier: 2", "tier: 1")
    planned = ann.plan()
    edit(bob.project / "project.yaml", "tier: 2", "tier: 4")
    bob.apply(bob.plan())
    with pytest.raises(Conflict) as refused:
        ann.apply(planned)
    assert "Project/shop: bob updated it on 1970-01-01 00:00:01Z" in refused.value.what
    assert "spec.tier: 2 -> 4" in refused.value.what
    assert "origin" not in refused.value.what
    ann.apply(ann.plan())


def test_what_somebody_else_added_or_removed_is_seen(people: tuple[Person, Person]) -> None:
    """Ann's plan says nothing of what is not in her files; applying it would undo Bob's work."""
    ann, bob = people
    planned = ann.plan()
    new = (bob.project / "deployment.yaml").read_text().replace("name: fraud", "name: second")
    (bob.project / "second.yaml").write_text(new)
    (bob.project / "deployment.yaml").unlink()
    bob.apply(bob.plan())
    with pytest.raises(Conflict) as refused:
        ann.apply(planned)
    assert "Deployment/fraud: bob deleted it" in refused.value.what
    assert "Deployment/second: bob created it" in refused.value.what


def test_the_same_change_twice_is_no_conflict(people: tuple[Person, Person]) -> None:
    """If both want the same, or different resources, nobody is in the other's way."""
    ann, bob = people
    for person in people:
        edit(person.project / "project.yaml", "tier: 2", "tier: 1")
    edit(ann.project / "deployment.yaml", "champion", "challenger")
    planned = ann.plan()
    edit(bob.project / "deployment.yaml", "kind: Deployment", "kind: Deployment  # as before")
    bob.apply(bob.plan())
    ann.apply(planned)


def test_old_files_are_noticed(people: tuple[Person, Person]) -> None:
    """A plan that takes back what others did says so; one's own removal is not doubted."""
    ann, bob = people
    edit(ann.project / "project.yaml", "tier: 2", "tier: 3")
    new = (ann.project / "deployment.yaml").read_text().replace("name: fraud", "name: second")
    (ann.project / "second.yaml").write_text(new.replace("spec: {", "spec: {model: second, "))
    assert finding_texts(ann.apply(ann.plan())) == []
    changed, added = finding_texts(bob.plan())
    then = "it on 1970-01-01 00:00:01Z"
    assert changed == f"Project/shop reverts to its state before ann updated {then}"
    assert added.startswith(
        f"Deployment/second will be deleted, but ann created {then} from {ann.project}"
    )
    (ann.project / "second.yaml").unlink()
    assert finding_texts(ann.plan()) == []


def test_a_plan_can_be_kept_until_it_is_applied(tondo: Tondo, shop: Path) -> None:
    """A script reviews the plan of one step and applies it in another."""
    position = tondo("plan", shop, "-o", "json").data["position"]
    assert tondo("apply", shop, "--yes", "--planned-at", position).code == 0
    edit(shop / "project.yaml", "tier: 2", "tier: 1")
    refused = tondo("apply", shop, "--yes", "--planned-at", position)
    assert refused.code == 1
    assert "Project/shop: " in refused.err
    assert "created it on" in refused.err
    position = tondo("diff", shop, "-o", "json").data["position"]
    assert tondo("apply", shop, "--yes", "--planned-at", position).code == 0


def test_an_earlier_spec_comes_back(tondo: Tondo, shop: Path) -> None:
    """Any generation can, as a new one, with its reason on the record."""
    for old, new in ((2, 2), (2, 1), (1, 3)):
        edit(shop / "project.yaml", f"tier: {old}", f"tier: {new}")
        assert tondo("apply", shop, "--yes").code == 0
    done = tondo("undo", "Project/shop", "--to", 1, "--reason", "too strict", "--yes")
    assert (done.code, done.out.splitlines()[1]) == (0, "    spec.tier: 3 -> 2")
    assert "files" in done.err
    assert "reverts to" not in done.out + done.err
    assert tondo("undo", "Project/shop", "--to", 1).out.startswith("Project/shop already matches")
    repeated = tondo("undo", "Project", "shop", "--yes")
    assert (repeated.code, "already undone" in repeated.out) == (0, True)
    assert "To redo it: tondo undo Project/shop --to 3" in repeated.err
    assert tondo("undo", "Project/shop", "--to", 3, "--yes").code == 0
    described = tondo("describe", "Project/shop", "-o", "json").data
    assert (described["spec"]["tier"], described["metadata"]["generation"]) == (3, 5)
    fourth = described["events"][3]
    assert fourth["reason"] == "undone to generation 1: too strict"
    assert fourth["fields"] == [{"field": "spec.tier", "old": 3, "new": 2}]
    assert "generation 4 by" in tondo("why", "Project/shop").out
    assert "spec.tier: 3 -> 2" in tondo("describe", "Project/shop").out
    assert "Valid generations are 1 to 5" in tondo("undo", "Project/shop", "--to", 6).err
    assert "no earlier generation" in tondo("undo", "Deployment/fraud").err


def test_what_an_earlier_release_did_not_keep_is_said(tondo: Tondo, shop: Path) -> None:
    """Only the specs that are there can come back, and the error lists them."""
    for old, new in ((2, 2), (2, 1), (1, 3)):
        edit(shop / "project.yaml", f"tier: {old}", f"tier: {new}")
        tondo("apply", shop, "--yes")
    with sqlite3.connect(open_platform().home.catalog) as db:
        forget = "UPDATE events SET data = json_remove(CAST(data AS TEXT), '$.was')"
        db.execute(f"{forget} WHERE kind = 'Project' AND generation = 2")
    db.close()
    refused = tondo("undo", "Project/shop", "--to", 1, "--yes")
    assert refused.code == 1
    assert "generation 1 of Project/shop was not retained" in refused.err
    assert "Available generations: 2, 3." in refused.err


def test_a_deleted_resource_comes_back(tondo: Tondo, applied: Path) -> None:
    """After what it needs, and as it was last."""
    wanted = tondo("get", "Deployment", "fraud", "-o", "json").data["spec"]
    gone = ("Deployment/fraud", "ModelFamily/shop.fraud", "FeatureService/fraud")
    for address in (*gone, "FeatureView/spending", "Source/payments"):
        assert tondo("delete", address, "--yes").code == 0
    assert "tondo undo Source/payments" in tondo("undo", "FeatureView/spending", "--yes").err
    for address in ("Source/payments", "FeatureView/spending", *reversed(gone)):
        assert tondo("undo", address, "--yes").code == 0, address
        assert tondo("undo", address, "-o", "json").data["nothingToDo"]
    assert tondo("get", "Deployment", "fraud", "-o", "json").data["spec"] == wanted
    assert tondo("apply", applied).out == "nothing to do: everything is already applied\n"


def test_a_spec_comes_back_without_its_file(tondo: Tondo, shop: Path) -> None:
    """Its file may have been changed or removed since; then it is named without a line."""
    file = shop / "deployment.yaml"
    edit(file, "shop.fraud", "shop.late")
    tondo("apply", shop, "--yes")
    edit(file, "shop.late", "shop.fraud")
    tondo("apply", shop, "--yes")
    for text in ("- broken: [", "- 1", ""):
        file.write_text(text)
        done = tondo("undo", "Deployment/fraud", "--to", 1, "--yes")
        assert f"{file}: Deployment/fraud references" in done.out
        assert tondo("undo", "Deployment/fraud", "--to", 2, "--yes").code == 0


def test_a_definition_comes_back_with_all_that_contain_it(tondo: Tondo, applied: Path) -> None:
    """The service that reads a view follows it, and other changes since then stay."""
    edit(applied / "definitions.py", "hours(3)), ", "hours(6)), ")
    tondo("apply", applied, "--yes")
    edit(applied / "definitions.py", "A payment card.", "A card.")
    tondo("apply", applied, "--yes")
    done = tondo("undo", "FeatureView/spending", "--yes")
    assert done.code == 0, done.err
    assert "features.mean_3h: mean(amount).over(6h) -> mean(amount).over(3h)" in done.out
    assert "~ FeatureService/fraud  behavior changed\n    through FeatureView/spending" in done.out
    edit(applied / "definitions.py", "hours(6)), ", "hours(3)), ")
    assert tondo("diff", applied).out == "no difference\n"

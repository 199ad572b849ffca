"""Plans: what applying would change, what follows from it, and what is refused."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.app.plan import edit
from tests.support.findings.texts import finding_texts
from tondo.app.catalog.dependents import direct_dependencies
from tondo.app.catalog.resources import StoredResource, make, resource_from_definition
from tondo.app.catalog.store import Catalog
from tondo.app.control.plan import plan
from tondo.app.control.service import ControlService, build_apply_arguments
from tondo.app.errors import BadInput, Conflict, DefinitionError, NotFound
from tondo.app.installation.table_size import TableSize
from tondo.app.projects.apply.service.loading.paths import LoadedPath, load_path
from tondo.features import RequestView, ref
from tondo.features.testing import ManualClock
from tondo.training.gallery import MemoryGallery, ModelVersion, to_data


@pytest.fixture
def catalog(tmp_path: Path) -> Iterator[Catalog]:
    """An empty catalog."""
    with Catalog(tmp_path / "catalog.db", ManualClock()) as opened:
        yield opened


@pytest.fixture
def service(catalog: Catalog) -> ControlService:
    """The control plane's commands over it; the lake has one table."""
    sizes = {"lake.payments": TableSize(1234, 56_700)}
    return ControlService(catalog, MemoryGallery(ManualClock()), lambda: sizes)


def apply(service: ControlService, loaded: LoadedPath) -> dict[str, str]:
    """Applies what was loaded; address → action of what changed."""
    whole = [loaded.project] if loaded.whole else []
    done = service.ask("apply", {**build_apply_arguments(loaded.resources, whole), "actor": "me"})
    return {
        f"{c['kind']}/{c['name']}": c["action"]
        for c in done["changes"]
        if c["action"] != "unchanged"
    }


def test_applying_twice_changes_nothing(service: ControlService, shop: Path) -> None:
    """The second time everything is as it was."""
    assert set(apply(service, load_path(shop)).values()) == {"create"}
    assert apply(service, load_path(shop)) == {}


def test_words_and_meaning_are_told_apart(service: ControlService, shop: Path) -> None:
    """A description changes text; a longer window changes what the view and service mean."""
    apply(service, load_path(shop))
    edit(shop / "definitions.py", "A payment card.", "A card.")
    assert set(apply(service, load_path(shop)).values()) == {"text"}
    edit(shop / "definitions.py", "hours(3)), ", "hours(6)), ")
    changed = apply(service, load_path(shop))
    assert changed["FeatureView/spending"] == "meaning"
    assert "Entity/card" not in changed


def test_consequences_list_affected_resources(service: ControlService, shop: Path) -> None:
    """A changed view must be materialized again, and says who reads it and with how many rows."""
    apply(service, load_path(shop))
    edit(shop / "definitions.py", "hours(3)), ", "hours(6)), ")
    loaded = load_path(shop)
    planned = service.ask("plan", build_apply_arguments(loaded.resources, ["shop"]))
    view = next(c for c in planned["changes"] if c["name"] == "spending")
    assert view["consequences"] == [
        "run tondo features materialize spending (lake.payments: 1,234 rows, 56.7 kB)",
        "windows can exceed their nominal length: 3h by up to 5min, 6h by up to 5min (see hop=)",
        "served by service fraud",
        "model shop.fraud consumes service fraud and must be retrained",
        "deployment fraud keeps using the old definition, which is updated until a version "
        "trained on the new one is served",
    ]


def test_an_old_meaning_ends_with_its_source(service: ControlService, shop: Path) -> None:
    """What cannot be computed any more is not promised to be kept up to date."""
    apply(service, load_path(shop))
    edit(shop / "definitions.py", 'table="lake.payments"', 'table="lake.paid"')
    planned = service.ask("plan", build_apply_arguments(load_path(shop).resources, ["shop"]))
    view = next(c for c in planned["changes"] if c["name"] == "spending")
    (told,) = (text for text in view["consequences"] if text.startswith("deployment"))
    assert "no longer updated because its source changed" in told


def test_a_deprecated_view_that_is_read_is_a_warning(service: ControlService, shop: Path) -> None:
    """As long as somebody reads it, whoever plans its project is told by whom."""
    assert _warnings(service, shop) == []
    edit(shop / "definitions.py", 'owner="risk",', 'owner="risk", deprecated="Use paying.",')
    told = "FeatureView/spending is deprecated (Use paying.) and still read by FeatureService/fraud"
    assert _warnings(service, shop) == [told]
    apply(service, load_path(shop))
    assert _warnings(service, shop) == [told]


def _warnings(service: ControlService, project: Path) -> Any:
    arguments = build_apply_arguments(load_path(project).resources, [])
    return finding_texts(service.ask("plan", arguments))


def test_planning_changes_nothing(catalog: Catalog, service: ControlService, shop: Path) -> None:
    """A plan is only looked at."""
    service.ask("plan", build_apply_arguments(load_path(shop).resources, ["shop"]))
    assert catalog.list() == ()


def test_what_a_whole_project_no_longer_has_is_deleted(
    catalog: Catalog, service: ControlService, shop: Path
) -> None:
    """A directory is everything that a project wants; a file of it is not."""
    apply(service, load_path(shop))
    (shop / "deployment.yaml").unlink()
    assert apply(service, load_path(shop / "definitions.py")) == {}
    assert apply(service, load_path(shop)) == {"Deployment/fraud": "delete"}
    assert catalog.list("Deployment") == ()


def test_runs_outlive_their_project(catalog: Catalog, service: ControlService, shop: Path) -> None:
    """What was done stays on record, whatever the project's files say."""
    apply(service, load_path(shop))
    status = {"observed_generation": 1, "phase": "Running", "conditions": [], "detail": {}}
    spec = {"model": "shop.fraud"}
    service.ask("record_run", {"name": "r", "spec": spec, "status": status, "project": "shop"})
    apply(service, load_path(shop))
    assert catalog.get("Run", "r").status.phase == "Running"


def test_what_others_need_is_not_deleted(
    catalog: Catalog, service: ControlService, shop: Path
) -> None:
    """Deleting a part of something names what it is a part of; in that order nothing is left."""
    apply(service, load_path(shop))
    needed = {
        "Source/payments": "FeatureView/spending",
        "Entity/card": "FeatureView/spending",
        "FeatureView/spending": "FeatureService/fraud",
        "FeatureService/fraud": "ModelFamily/shop.fraud",
        "ModelFamily/shop.fraud": "Deployment/fraud",
    }

    def delete(address: str) -> None:
        service.ask("delete", dict(zip(("kind", "name"), address.split("/"), strict=True)))

    for address, users in needed.items():
        with pytest.raises(Conflict, match=users):
            delete(address)
    for address in ("Deployment/fraud", *reversed(needed), "Project/shop"):
        delete(address)
    assert catalog.list() == ()


def test_a_project_cannot_take_away_what_another_needs(
    catalog: Catalog, service: ControlService, shop: Path, tmp_path: Path
) -> None:
    """A deployment of another project keeps its family from being deleted with its own."""
    apply(service, load_path(shop))
    other = tmp_path / "other"
    other.mkdir()
    (shop / "deployment.yaml").rename(other / "deployment.yaml")
    apply(service, load_path(other))
    (shop / "models/fraud/model.py").unlink()
    with pytest.raises(DefinitionError, match=r"ModelFamily/shop\.fraud .*Deployment/fraud"):
        apply(service, load_path(shop))
    assert len(catalog.list("ModelFamily")) == 1


def test_a_request_view_needs_the_views_that_it_reads() -> None:
    """A feature computed from another view's keeps that view."""
    view = RequestView("risk", {"amount": float}, {"twice": ref("spending:mean_3h") * 2.0})
    assert "FeatureView/spending" in direct_dependencies(resource_from_definition(view))


def test_definitions_that_do_not_fit_are_refused_whole(
    catalog: Catalog, service: ControlService, shop: Path
) -> None:
    """If one definition contradicts what is applied, nothing of the project is."""
    apply(service, load_path(shop))
    edit(shop / "definitions.py", 'key="card"', 'key="number"')
    edit(shop / "definitions.py", '"card": str', '"number": str')
    file = load_path(shop / "definitions.py")
    entity = next(r for r in file.resources if r.kind == "Entity")
    with pytest.raises(DefinitionError, match="two conflicting definitions"):
        apply(service, LoadedPath("shop", (entity,), whole=False))
    assert {s.version for s in catalog.list()} == {1}


def test_a_move_between_projects_is_told() -> None:
    """A resource that another project asks for says so."""
    stored = StoredResource(make("Project", "p", {}, project="a"), 1, 1, 0, 0)
    changes = plan([stored], [make("Project", "p", {}, project="b")]).changes
    assert changes[0].consequences == ("moves from project 'a' to 'b'",)


def test_gallery_is_written_through_the_service(service: ControlService) -> None:
    """Versions are numbered and aliases moved by the same front door."""
    draft = ModelVersion(family="shop.fraud", digest="a" * 64, service="fraud")
    made = service.ask("create_version", {"draft": to_data(draft)})
    assert made["version"] == 1
    move = {"family": "shop.fraud", "alias": "champion", "to": 1, "expect": None}
    assert service.ask("move_alias", move)["to"] == 1
    with pytest.raises(Conflict):
        service.ask("move_alias", move)


def test_a_version_that_does_not_exist_is_not_deployed(service: ControlService, shop: Path) -> None:
    """The first one may be trained later; then a wrong number is a mistake."""
    edit(shop / "deployment.yaml", '"@champion"', "11")
    assert apply(service, load_path(shop))["Deployment/fraud"] == "create"
    draft = ModelVersion(family="shop.fraud", digest="a" * 64, service="fraud")
    service.ask("create_version", {"draft": to_data(draft)})
    assert apply(service, load_path(shop)) == {}
    edit(shop / "deployment.yaml", "11", "2")
    with pytest.raises(DefinitionError, match="pins version 2 of shop") as caught:
        apply(service, load_path(shop))
    assert "The latest version is 1." in caught.value.hint
    edit(shop / "deployment.yaml", "2", "1")
    assert apply(service, load_path(shop)) == {"Deployment/fraud": "meaning"}


def test_an_unknown_command_is_refused(service: ControlService) -> None:
    """A command line of another version is told so; deleting nothing is NotFound."""
    with pytest.raises(BadInput, match="unknown command"):
        service.ask("explode", {})
    with pytest.raises(NotFound):
        service.ask("delete", {"kind": "Project", "name": "x"})

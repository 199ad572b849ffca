"""What a view meant before goes on for whoever reads it: deployed models, and services that pin."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.support.app.online_jobs import nothing
from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.definitions import build_library
from tondo.app.catalog.deployment_status import (
    RolloutProgress,
    VersionCandidate,
    status_from_progress,
)
from tondo.app.catalog.experiment_status import (
    RUNNING,
    ExperimentState,
    mark_stopped,
    to_experiment_status,
)
from tondo.app.catalog.resources import Status, make, resource_from_definition
from tondo.app.catalog.store import Catalog
from tondo.app.catalog.view_versions import (
    ActiveDefinitions,
    versions_in_use,
    view_version_consumers,
)
from tondo.app.data.features.service.materializing import materialize_with_older_versions
from tondo.app.errors import BadInput, DefinitionError, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.features import (
    Entity,
    FeatureService,
    FeatureView,
    RequestView,
    Source,
    col,
    count,
    hours,
    mean,
    ref,
)
from tondo.features.definitions.library import Library, resolve
from tondo.features.durations import HOUR
from tondo.features.offline.lake import source_table_spec
from tondo.features.testing import ManualClock
from tondo.training.gallery import Lineage, MemoryGallery, ModelVersion

NOON = 12 * HOUR
CARD = Entity("card", key="card")
PAID = Source(
    "payments",
    table="lake.payments",
    event_time="paid_at",
    schema={"card": str, "amount": float, "paid_at": "time"},
)


def spending(span: int = 3, source: Source = PAID) -> FeatureView:
    """A view whose meaning is its window."""
    features = {"mean": mean(col("amount")).over(hours(span)), "n": count().over(hours(span))}
    return FeatureView("spending", entity=CARD, source=source, features=features)


OLD, NOW = spending(3), spending(6)


@pytest.fixture
def catalog(tmp_path: Path) -> Iterator[Catalog]:
    """A catalog in which the view has had two meanings."""
    with Catalog(tmp_path / "catalog.db", ManualClock()) as opened:
        parts = [CARD, PAID, OLD]
        *_, view = opened.write([Put(resource_from_definition(each), 0) for each in parts])
        opened.write([Put(resource_from_definition(NOW), view.version)])
        yield opened


@pytest.fixture
def gallery() -> MemoryGallery:
    """Version 1 has learned the old meaning, version 2 that of now."""
    made = MemoryGallery(ManualClock())
    for view in (OLD, NOW):
        learned = Lineage(features={"spending": view.fingerprint})
        digest = view.fingerprint.ljust(64, "0")
        made.create(ModelVersion("shop.fraud", digest, "fraud", lineage=learned))
    return made


def deploy(catalog: Catalog, **versions: int) -> None:
    """A deployment with these versions as its target, serving or previous one."""
    held = {role: VersionCandidate(version, "d") for role, version in versions.items()}
    deployment = make("Deployment", "fraud", {"family": "shop.fraud"})
    known = {stored.resource.name: stored.version for stored in catalog.list("Deployment")}
    catalog.write([Put(deployment, known.get("fraud", 0))])
    catalog.set_status(
        "Deployment", "fraud", status_from_progress(RolloutProgress(**held), 0, Status())
    )


def kept(catalog: Catalog, gallery: MemoryGallery) -> list[FeatureView]:
    """What is brought up to date beside the views of now."""
    library = build_library((s.resource for s in catalog.list()), catalog.replaced("FeatureView"))
    return ActiveDefinitions(
        library, view_version_consumers(catalog, versions_in_use(catalog, gallery))
    ).retained_views()


@pytest.mark.parametrize("role", ["serving", "previous", "target"])
def test_a_deployed_version_keeps_what_it_has_learned(
    catalog: Catalog, gallery: MemoryGallery, role: str
) -> None:
    """Whether it answers, may be gone back to or is on its way; then the old meaning may end."""
    assert kept(catalog, gallery) == []
    deploy(catalog, **{role: 1})
    assert kept(catalog, gallery) == [OLD]
    assert view_version_consumers(catalog, versions_in_use(catalog, gallery))[OLD.fingerprint] == [
        "Deployment/fraud"
    ]
    deploy(catalog, **{role: 2})
    assert kept(catalog, gallery) == []


def test_an_experiment_keeps_what_its_versions_have_learned(
    catalog: Catalog, gallery: MemoryGallery
) -> None:
    """Their features are kept up to date until it stops."""
    arms = [{"name": "now"}, {"name": "old", "version": 1}]
    catalog.write([Put(make("Experiment", "e", {"model": "fraud", "arms": arms}), 0)])
    versions = tuple(
        VersionCandidate(each.version, each.digest) for each in gallery.list("shop.fraud")
    )
    course = ExperimentState(RUNNING, 1, versions[::-1])
    for now, views in ((course, [OLD]), (mark_stopped(course, "its end time has passed", 1), [])):
        catalog.set_status("Experiment", "e", to_experiment_status(now, Status(), 0))
        assert kept(catalog, gallery) == views


def test_a_pin_keeps_a_meaning(catalog: Catalog, gallery: MemoryGallery) -> None:
    """A service, or a request view, that names a fingerprint gets that meaning for good."""
    pin = f"spending@{OLD.fingerprint}"
    pinned = FeatureService("pinned", [f"{pin}:mean"])
    catalog.write([Put(resource_from_definition(pinned), 0)])
    assert kept(catalog, gallery) == [OLD]
    library = build_library((s.resource for s in catalog.list()), catalog.replaced("FeatureView"))
    (part,) = resolve(library, "pinned").views
    assert (part.role, part.view, part.features) == ("spending", OLD, ("mean",))
    catalog.write([Delete("FeatureService", "pinned", 1)])
    asked = RequestView("asked", {"amount": float}, {"x": col("amount") / ref(f"{pin}:mean")})
    catalog.write([Put(resource_from_definition(asked), 0)])
    assert kept(catalog, gallery) == [OLD]


def test_a_removed_view_is_kept_for_its_readers(catalog: Catalog, gallery: MemoryGallery) -> None:
    """A deployed model goes on without a definition of the view, while there is its source."""
    deploy(catalog, serving=2, previous=1)
    catalog.write([Delete("FeatureView", "spending", 2)])
    assert kept(catalog, gallery) == [OLD, NOW]
    catalog.write([Delete("Source", "payments", 1)])
    assert kept(catalog, gallery) == []


def test_going_back_and_forth_is_one_meaning(catalog: Catalog, gallery: MemoryGallery) -> None:
    """What was replaced and came back is the view of now, and nothing beside it."""
    deploy(catalog, serving=1)
    catalog.write([Put(resource_from_definition(OLD), 2)])
    assert kept(catalog, gallery) == []
    catalog.write([Put(resource_from_definition(NOW), 3)])
    assert kept(catalog, gallery) == [OLD]


def test_words_replace_nothing(catalog: Catalog) -> None:
    """Another description is no other meaning, and the history shows no definitions."""
    catalog.write([Put(resource_from_definition(replace(NOW, description="words")), 2)])
    assert len(catalog.replaced("FeatureView")) == 1
    assert [set(event.data) for event in catalog.events("FeatureView")] == [
        {"fingerprint", "project"}
    ] * 3


def remembering(*earlier: FeatureView, now: FeatureView = NOW) -> Library:
    """A library in which the view had other meanings."""
    return Library.from_definitions([now], earlier)


def test_a_source_that_grew_keeps_the_old_meaning() -> None:
    """New columns and another layout change no view; the old one reads the source of now."""
    wider = replace(PAID, schema={**(PAID.schema or {}), "shop": str}, partitions=4)
    (found,) = remembering(OLD, now=spending(6, wider)).earlier_views()
    assert (found.source, found.fingerprint) == (wider, OLD.fingerprint)


@pytest.mark.parametrize(
    "change",
    [
        {"lateness": hours(1)},
        {"table": "lake.paid"},
        {"schema": {"card": str, "sum": float, "paid_at": "time"}},
    ],
)
def test_another_source_ends_the_old_meaning(change: dict[str, Any]) -> None:
    """Where other events count, or a column is gone, the old numbers cannot be had."""
    source = replace(PAID, **change)
    features = {"n": count().over(hours(6))}
    now = FeatureView("spending", entity=CARD, source=source, features=features)
    assert remembering(OLD, now=now).earlier_views() == []


def test_a_table_s_schema_is_filled_in_for_both() -> None:
    """A source without a schema has that of its table, then as now."""
    open_source = replace(PAID, schema=None)
    library = remembering(spending(3, open_source), now=spending(6, open_source))
    filled = library.with_schemas({"payments": dict(PAID.schema or {})})
    assert [view.fingerprint for view in filled.earlier_views()] == [OLD.fingerprint]


def test_a_pin_that_nobody_knows_is_refused() -> None:
    """With the fingerprints that there are; two meanings of one name need two roles."""
    library = remembering(OLD)
    with pytest.raises(NotFound, match="spending@abc not found") as error:
        resolve(library, "spending@abc:mean")
    assert OLD.fingerprint in error.value.hint
    assert NOW.fingerprint in error.value.hint
    both = ["spending:mean", f"spending@{OLD.fingerprint}:mean"]
    with pytest.raises(DefinitionError, match="refers to both") as refused:
        resolve(library, FeatureService("both", both))
    assert "as_(" in refused.value.hint
    other = FeatureService("roles", [NOW.as_("now", key={}), both[1]])
    assert [part.view for part in resolve(library, other).views] == [NOW, OLD]


def test_one_command_brings_both_meanings_online(tondo_home: Path) -> None:
    """The view of now, and with it the one that a service pins; one alone by its fingerprint."""
    platform = Platform(load_settings(None), ManualClock(NOON))
    platform.lake().create(source_table_spec(PAID))
    pin = f"spending@{OLD.fingerprint}"
    with platform.catalog_writer("the test") as catalog:
        *_, view = catalog.write(
            [Put(resource_from_definition(each), 0) for each in (CARD, PAID, OLD)]
        )
        catalog.write([Put(resource_from_definition(NOW), view.version)])
        with pytest.raises(BadInput, match=f"{pin} is not used by any"):
            materialize_with_older_versions(platform, pin, NOON, nothing)
        assert "kept" not in materialize_with_older_versions(platform, "spending", NOON, nothing)
        catalog.write([Put(resource_from_definition(FeatureService("pinned", [f"{pin}:mean"])), 0)])
    done = materialize_with_older_versions(platform, "spending", NOON, nothing)
    assert done["view"] == f"spending@{NOW.fingerprint}"
    assert [each["view"] for each in done["kept"]] == [pin]
    again = materialize_with_older_versions(platform, pin, NOON - 1, nothing)
    assert (again["view"], again["version"], again["earlierThan"]) == (pin, 2, 1)
    assert "earlierThan" not in materialize_with_older_versions(platform, pin, NOON, nothing)
    with pytest.raises(NotFound, match="spending@abc not found"):
        materialize_with_older_versions(platform, "spending@abc", NOON, nothing)

"""The daily snapshot of what models of tier 1 read: who is in it, and when it is due."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from tests.support.app.online_jobs import PAIR, SOURCE, VIEW, nothing
from tests.support.features.online_commands import installation
from tondo.app.catalog.deployment_status import (
    STEADY,
    RolloutProgress,
    VersionCandidate,
    status_from_progress,
)
from tondo.app.catalog.resources import Status, make, resource_from_definition
from tondo.app.control.plan import plan
from tondo.app.data.features.service.outage_snapshots import is_snapshot_due, take_snapshots
from tondo.features import FeatureService, count
from tondo.features.definitions.library import Library
from tondo.features.definitions.views import Definition
from tondo.features.offline.lake import source_table_spec
from tondo.features.online.view_ids import view_id
from tondo.training.gallery import Lineage, ModelVersion


def test_a_view_without_a_table_holds_up_no_other(tmp_path: Path) -> None:
    """The others have their snapshot, and it is not taken again and again for its sake."""
    platform = installation(tmp_path, store="redis")
    coming = replace(SOURCE, name="coming", table="lake.coming", stream="coming")
    early = replace(VIEW, name="early", source=coming)
    services = [FeatureService("one", [early]), FeatureService("two", [VIEW])]
    definitions: list[Definition] = [PAIR, SOURCE, coming, VIEW, early, *services]
    resources = [resource_from_definition(each) for each in definitions]
    resources.append(make("Project", "shop", {"tier": 1}))
    for name in ("one", "two"):
        resources.append(make("ModelFamily", f"shop.{name}", {"service": name}))
        resources.append(make("Deployment", name, {"family": f"shop.{name}"}, project="shop"))
    with platform.catalog_writer("test") as catalog:
        catalog.write(plan([], resources).writes, "test")
    library = Library.from_definitions([VIEW, early, *services])
    assert is_snapshot_due(platform, library)
    assert [each["keys"] for each in take_snapshots(platform, library, nothing)] == [2]
    assert not is_snapshot_due(platform, library)


def test_a_model_of_the_first_tier_keeps_what_it_has_learned(tmp_path: Path) -> None:
    """The snapshot has what its view meant at training, beside what it means now."""
    platform = installation(tmp_path, store="redis")
    wider = replace(VIEW, features={**VIEW.features, "more": count()})
    family = make("ModelFamily", "shop.f", {"service": "s"})
    deployment = make("Deployment", "d", {"family": "shop.f"}, project="shop")
    tier = make("Project", "shop", {"tier": 1})
    with platform.catalog_writer("test") as catalog:
        for view in (VIEW, wider):
            service = FeatureService("s", [view])
            parts = [resource_from_definition(each) for each in (PAIR, SOURCE, view, service)]
            catalog.write(plan(catalog.list(), [*parts, tier, family, deployment]).writes, "test")
        serving = RolloutProgress(
            phase=STEADY, serving=VersionCandidate(1, "d"), target=VersionCandidate(1, "d")
        )
        catalog.set_status("Deployment", "d", status_from_progress(serving, 0, Status()))
    platform.lake().create(source_table_spec(SOURCE))
    learned = Lineage(features={"v": VIEW.fingerprint})
    with platform.gallery_writer("test") as gallery:
        gallery.create(ModelVersion("shop.f", "d" * 64, "s", lineage=learned))
    taken = take_snapshots(platform, platform.library(), nothing)
    assert [each["view"] for each in taken] == [view_id(wider), view_id(VIEW)]

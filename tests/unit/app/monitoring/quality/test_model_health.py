"""How well a model is looked after, from what is on record about it."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import orjson
import pytest

from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import Status, make
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.monitoring.quality.policy.model_health import (
    DeploymentFacts,
    assess_deployment,
    assess_version,
    health_score,
)
from tondo.app.monitoring.quality.service.model_health import model_health
from tondo.app.monitoring.slo.service.ledger import SloLedger
from tondo.features.durations import DAY
from tondo.training.gallery import Lineage, Metric, ModelVersion

NOW = 1_800_000_000_000_000
GOOD = ModelVersion(
    "f",
    "0" * 64,
    "s",
    metrics=(Metric("auc", 0.7),),
    primary_metric="auc",
    lineage=Lineage(commit="1234567890abcdef", training_set="t"),
    version=1,
)
USED = DeploymentFacts(2, True, True, {"m": "Steady"}, (NOW - DAY, 0), 0.25)


def lacks(**changes: Any) -> set[str]:
    """What is not good about the good version with changes."""
    return {
        f["about"]
        for f in assess_version(replace(GOOD, **changes), "eta", "", True, NOW)
        if not f["good"]
    }


def test_each_finding_has_its_evidence() -> None:
    """A version without flaws has none; each flaw shows by itself."""
    assert lacks() == set()
    assert lacks(metrics=()) == {"evaluation"}
    assert lacks(lineage=Lineage(commit="1", dirty=True)) == {"origin"}
    assert lacks(lineage=Lineage(), inputs={"bundle": "1" * 64}) == set(), "its code is stored"
    assert lacks(expires_at=NOW) == {"expiry"}
    assert lacks(lineage=Lineage(origin={"installation": "x"})) == set()
    found = list(assess_version(GOOD, "", "worse than version 3", False, NOW))
    assert [each["about"] for each in found if not each["good"]] == ["owner", "gates", "origin"]
    assert health_score(found) == 0.25


@pytest.mark.parametrize(
    ("changes", "lacking"),
    [
        ({}, set()),
        ({"monitors": {}}, {"drift"}),
        ({"monitors": {"m": "Steady", "n": "Drifted"}}, {"drift"}),
        ({"monitors": {"m": ""}}, {"drift"}),
        ({"checked": None}, {"features"}),
        ({"checked": (NOW - 40 * DAY, 0)}, {"features"}),
        ({"checked": (NOW, 3)}, {"features"}),
        ({"spent": 1.2}, {"promise"}),
        ({"spent": None}, set()),
        ({"has_fallback": False}, {"safeguards"}),
        ({"has_fallback": False, "tier": 3}, set()),
    ],
)
def test_what_a_deployment_lacks(changes: dict[str, Any], lacking: set[str]) -> None:
    """Drift, wrong features, a spent budget, or no safeguard for an important model."""
    found = assess_deployment(replace(USED, **changes), "f", "s", NOW)
    assert {each["about"] for each in found if not each["good"]} == lacking


@pytest.fixture
def platform(tondo: Any, shop: Path) -> Platform:
    """The shop, whose model is deployed and watched."""
    assert tondo("apply", shop, "--yes").code == 0
    opened = open_platform()
    with opened.gallery_writer("a test") as gallery:
        gallery.create(replace(GOOD, family="shop.fraud", service="fraud", version=0))
        gallery.create(replace(GOOD, family="alone", metrics=(), version=0))
    return opened


def test_the_evidence_is_found(platform: Platform, tondo: Any) -> None:
    """In the registry, the catalog, the ledger of requests and the last check of features."""
    now = platform.clock.now()
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(make("Monitor", "cards", {"family": "shop.fraud"}), 0)])
        catalog.set_status("Monitor", "cards", Status(1, "Drifted"))
    platform.home.checks.mkdir(parents=True)
    (platform.home.checks / "fraud.json").write_bytes(
        orjson.dumps({"at": now, "values": 10, "mismatches": 0})
    )
    SloLedger(platform.home.levels).add({"r": {"shop.fraud": (100_000, 50, 0)}}, now)
    alone, fraud = model_health(platform)
    assert (alone["model"], fraud["model"]) == ("alone:1", "shop.fraud:1")
    told = {each["about"]: (each["good"], each["what"]) for each in fraud["findings"]}
    assert told["drift"] == (False, "Monitor/cards is Drifted")
    assert told["features"] == (True, "served features are correct")
    assert told["promise"] == (True, "50% of the error budget is left")
    shown = tondo("models", "health")
    assert (shown.code, "alone:1" in shown.out.splitlines()[1]) == (0, True)
    assert "Monitor/cards is Drifted" in tondo("models", "health", "shop.fraud").out
    assert tondo("models", "health", "shop.froud").code == 2

"""The console's pages, and a platform that fills them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.app.console_world import observe
from tondo.app.catalog.changes import Put
from tondo.app.catalog.deployment_status import (
    CANARY,
    INCONCLUSIVE,
    RolloutProgress,
    VersionCandidate,
    status_from_progress,
)
from tondo.app.catalog.resources import make
from tondo.app.catalog.run_phases import FAILED
from tondo.app.catalog.run_status import build_run_status, save_run
from tondo.app.installation.compose import Platform, open_platform
from tondo.training.gallery import Metric, ModelVersion

HOSTILE = "<img src=x onerror=alert(1)>\"'{{7*7}}"
PAGES = {
    "": "2 issues to review",  # also that the platform is not running
    "/deployments": "only 3 requests came",
    "/deployments/fraud": "Version 2 takes over from version 1",
    "/deployments/night": "of all columns",
    "/models": "shop.fraud:2",
    "/models?find=auc>0.75": "shop.fraud:2",
    "/models?find=nonsense": "nonsense",
    "/models/shop.fraud:2": "Compared with the champion",
    "/features": "2 features",
    "/features?text=mean": "1 feature matching your search",
    "/features/spending": "Affected by a change",
    "/runs": "no rows",
    "/changes": "champion",
    "/automation": "watch",
    "/predictions": "?id=r1/1",
    "/predictions?model=shop.fraud": "level 2",
    "/predictions?id=nothing": "nothing",
    "/metrics": "Charts appear",
    "/streams": "Silent",
    "/streams/clicks": "Example source",
    "/drift": "2 of 2",
    "/drift/watch": "0.400",
    "/drift/watch?segment=x": "Features and score",
    "/llm": "75%",
    "/erasures": "20260101-000000-abcdef",
    "/erasures/20260101-000000-abcdef": "of 3 files still contains the key",
    "/lineage?of=feature/spending:mean_3h": "everything to its right",
}


@pytest.fixture
def platform(tondo: Any, shop: Path) -> Platform:
    """The shop in the middle of a rollout, where everything that people write is hostile."""
    assert tondo("apply", shop, "--yes").code == 0
    installation = open_platform()
    now = installation.clock.now()
    with installation.gallery_writer("a test") as gallery:
        for auc in (0.7, 0.8):
            about = {"metrics": (Metric("auc", auc, "test"),), "primary_metric": "auc"}
            gallery.create(ModelVersion("shop.fraud", "0" * 64, "fraud", owner=HOSTILE, **about))
        gallery.move_alias("shop.fraud", "champion", 1, None, actor=HOSTILE, reason=HOSTILE)
        gallery.label("shop.fraud", 2, {"note": HOSTILE}, actor="ann")
    with installation.catalog_writer("a test") as catalog:
        stored = catalog.get("Deployment", "fraud")
        about = {"owner": HOSTILE, "description": HOSTILE, "project": "shop"}
        spec = {"family": "shop.fraud", "rollout": {"shadow": "1h"}}
        catalog.write([Put(make("Deployment", "fraud", spec, **about), stored.version)], HOSTILE)
        catalog.write([Put(make("Deployment", "night", spec, **about), 0)], "ann", HOSTILE)
        course = {
            "target": VersionCandidate(2, "b"),
            "serving": VersionCandidate(1, "a"),
            "stage": 1,
        }
        for name, phase, said in (
            ("fraud", CANARY, HOSTILE),
            ("night", INCONCLUSIVE, _MAX_SORTED_MATCHES),
        ):
            progress = RolloutProgress(phase=phase, began=now, message=said, **course)
            before = catalog.get("Deployment", name).status
            catalog.set_status("Deployment", name, status_from_progress(progress, now, before))
        failed = build_run_status(FAILED, f"no rows {HOSTILE}", now, {"by": HOSTILE})
        save_run(catalog, "shop.fraud-1", {"model": "shop.fraud"}, failed)
    observe(installation, HOSTILE, "shop")
    return installation


_MAX_SORTED_MATCHES = "only 3 requests came"

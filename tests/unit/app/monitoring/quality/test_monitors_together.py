"""Several monitors that one process checks."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import make
from tondo.app.catalog.store import Catalog
from tondo.app.installation.compose import open_platform


def test_a_check_that_fails_stops_no_other(tondo: Any, applied: Path) -> None:
    """Whichever it is: the others would wait for a day, and the next time again."""
    others = ("gone", "b", "c")
    platform = open_platform()
    with Catalog(platform.home.catalog, platform.clock) as catalog:
        spec = {"family": "shop.fraud", "rows": "served"}
        there = [make("Monitor", name, spec) for name in ("a", *others) if name != "gone"]
        catalog.write([Put(each, 0) for each in there])
    found = tondo("monitor", "check", "a", "--act", *(f"--also={name}" for name in others))
    assert found.code != 0
    with platform.catalog() as catalog:
        phases = {each.resource.name: each.status.phase for each in catalog.list("Monitor")}
    assert phases == dict.fromkeys((each.name for each in there), "Unknown")

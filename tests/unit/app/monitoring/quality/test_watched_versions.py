"""Monitors look at what is served, ignore the clock, and notice new gaps."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest

import tondo.features as f
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import make
from tondo.app.errors import NotFound
from tondo.app.installation.compose import open_platform
from tondo.app.monitoring.quality.policy.default_monitors import plan_monitor_changes
from tondo.app.monitoring.quality.service.watched_version import resolve_monitored_version
from tondo.features.definitions.library import Library, resolve
from tondo.features.durations import DAY, HOUR
from tondo.serving.monitoring.calendar_columns import calendar_columns
from tondo.serving.monitoring.drift import Histogram, check


@pytest.mark.parametrize("has_champion", [True, False])
def test_each_deployed_version_is_watched(has_champion: bool, tondo_home: Path) -> None:
    """A declared monitor replaces only the champion's default, and names what it leaves out."""
    aliases = {"shadow": 3} | ({"champion": 1} if has_champion else {})

    def get(family: str, reference: int | str) -> Any:
        if isinstance(reference, str) and reference not in aliases:
            raise NotFound("no such alias", "")
        return SimpleNamespace(version=aliases.get(reference, reference))  # type: ignore[arg-type]

    gallery: Any = SimpleNamespace(get=get)
    references = {"main": "champion", "pinned": 2, "next": "shadow"}
    deployments = [
        make("Deployment", name, {"family": "p.m", "version": v}) for name, v in references.items()
    ]
    with open_platform().catalog() as catalog:
        declared = make("Monitor", "mine", {"family": "p.m", "rows": "served"})
        catalog.write([Put(each, 0) for each in (*deployments, declared)])
        catalog.write(plan_monitor_changes(deployments, catalog.list("Monitor")))
        assert not plan_monitor_changes(deployments, catalog.list("Monitor"))
        watched = {
            m.name: resolve_monitored_version(catalog, gallery, m)
            for m in catalog.resources("Monitor")
        }
    versions = {name: version.version for name, (version, _) in watched.items()}
    assert versions == {"mine": 1 if has_champion else 3, "pinned.served": 2, "next.served": 3}
    assert "excludes requests to pinned, which serves version 2" in watched["mine"][1]


@pytest.mark.parametrize(
    ("period", "names"),
    [(HOUR, "hour weekday weekend month"), (5 * DAY, "weekday weekend month"), (29 * DAY, "month")],
)
def test_calendar_features_need_several_cycles(period: int, names: str) -> None:
    """Features that also read data are always compared."""
    now = f.query_time()
    features = {
        "hour": now.hour(),
        "weekday": now.weekday(),
        "weekend": f.ref("weekday") > 4,
        "month": now.in_zone("Europe/Berlin").month(),
        "age": now.year() - f.col("born"),
    }
    view = f.RequestView("v", request={"born": int}, features=features)
    plan = resolve(Library.from_definitions([view, f.FeatureService("s", [view])]), "s")
    assert {*calendar_columns(plan, period)} == {f"v__{name}" for name in names.split()}


def has_drifted(training: tuple[int, int], window: tuple[int, int]) -> bool:
    """Whether a column drifts, given its rows and its missing values."""
    before, after = (Histogram((), (rows - gaps,), gaps) for rows, gaps in (training, window))
    return bool(check({"x": before}, {"x": after}).drifted)


def test_new_gaps_are_drift() -> None:
    """A few per cent count where training had almost none, but not where it had many."""
    assert has_drifted((3_000, 0), (1_000, 30))
    assert has_drifted((3_000, 6), (1_000, 40))
    assert not has_drifted((30_000, 0), (10_000, 50))
    assert not has_drifted((30_000, 6_000), (10_000, 2_300))


@pytest.mark.sampled
@pytest.mark.parametrize("rate", [0.001, 0.005, 0.02])
@pytest.mark.parametrize("sizes", [(100_000, 100), (200, 10_000), (1_000, 1_000)])
def test_rare_gaps_raise_few_alarms(rate: float, sizes: tuple[int, int]) -> None:
    """The false-alarm rate stays within alpha."""
    random = np.random.default_rng(0)
    draws = ([(n, int(random.binomial(n, rate))) for n in sizes] for _ in range(1_000))
    assert sum(has_drifted(*draw) for draw in draws) <= 10

"""A broken Python function blocks neither loads, erasure nor the snapshots of other views."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

import tondo.features as f
from tests.support.app.direct_erasure import erase, parse_subject
from tests.support.app.online_jobs import PAIR, SOURCE, VIEW, nothing
from tests.support.features.function_streams import Switch
from tests.support.features.online_commands import installation
from tests.support.findings.texts import finding_texts
from tests.support.logged import logged
from tests.unit.conftest import create_table
from tondo import open as open_store
from tondo.app.catalog.resources import make, resource_from_definition
from tondo.app.control.plan import plan
from tondo.app.data.features.service.outage_snapshots import take_snapshots
from tondo.app.installation.compose import open_platform
from tondo.app.monitoring.alerts.service.data_alerts import skew_alerts
from tondo.app.monitoring.quality.service.served_check import check_consistency
from tondo.features.definitions.library import resolve
from tondo.features.online.reader import FeatureReader
from tondo.features.online.view_ids import view_id
from tondo.features.user_code.failures import FunctionUnavailable
from tondo.features.user_code.process_cache import current_cache
from tondo.serving.inputs.degradation import compute_degradation
from tondo.serving.inputs.plan import request_shape
from tondo.serving.models.model import RespondingVersion, ScoreResult
from tondo.serving.prediction_logs.records import PredictionEntry

pytestmark = pytest.mark.thorough
DEFINITIONS = """
import os

import tondo.features as f

def load():
    if os.path.exists(BROKEN):
        raise RuntimeError("no model")

@f.function(load=load)
def size(model, town: str) -> int:
    return len(town)

user = f.Entity("user", key="user")
pair = f.Entity("pair", key=["user", "size"], type=[str, int])
users = f.Source("users", table="lake.users", schema={"user": str, "town": str})
orders = f.Source("orders", table="lake.orders", stream="orders", event_time="t",
                  schema={"user": str, "town": str, "t": "time"})
town = size(f.col("town"))
homes = f.FeatureView("homes", entity=user, source=users, features={"n": f.last(town)})
plain = f.FeatureView("plain", entity=user, source=orders, features={"n": f.count()})
sizes = f.FeatureView("sizes", entity=user, source=orders, features={"n": f.sum(town)})
keyed = f.FeatureView("keyed", entity=pair, source=orders, key={"size": town},
                      features={"n": f.count()})
"""


def test_loads_and_erasure_continue(tondo_home, tondo, tmp_path):
    folder, broken = tmp_path / "shop", tmp_path / "broken"
    folder.mkdir()
    (folder / "definitions.py").write_text(DEFINITIONS.replace("BROKEN", repr(str(broken))))
    store = open_store()
    store.apply(folder)

    def load(town, *options):
        path, users = tmp_path / f"{town}.csv", ("annika", "bob")
        store.ingest("users", [{"user": user, "town": town} for user in users])
        rows = (f"{user},{town},2025-01-01T00:00:00Z" for user in users)
        path.write_text("\n".join(["user,town,t", *rows]))
        result = tondo("features", "ingest", "orders", path, *options)
        assert result.code == 0, result.err
        return " ".join((result.out + result.err).split())

    def values(user):
        return [*store.get(["plain:n", "sizes:n"], {"user": user})["values"].values()]

    def erase_annika():
        platform = open_platform(None)
        subject = parse_subject(platform.library(), "user", {"user": "annika"})
        return erase(platform, platform.library(), subject, nothing)

    load("Oslo")
    for view in ("plain", "sizes", "keyed"):
        store.materialize(view)
    assert "behind" not in load("Rome", "--stream")
    assert values("bob") == [2, 8]

    broken.touch()
    current_cache().close()
    assert "no model" in load("Paris", "--stream")
    assert values("bob") == [3, 8]
    assert "no model" not in load("Ulm")
    store.materialize("plain")
    assert "view keyed could not be rebuilt" in str(erase_annika()["left"])
    assert values("annika") == [0, None]

    broken.unlink()
    assert erase_annika()["left"] == []
    assert store.get("keyed:n", {"user": "annika", "size": 4})["values"] == {"keyed__n": 0}
    store.materialize("sizes")
    assert (values("annika"), values("bob")) == ([0, None], [4, 16])


def test_other_views_get_their_daily_snapshots(tmp_path):
    platform, switch = installation(tmp_path / "home", store="redis"), Switch(tmp_path)
    doubled = replace(VIEW, name="doubled", features={"n": f.sum(switch.double(f.col("b")))})
    definitions = [PAIR, SOURCE, VIEW, doubled, f.FeatureService("s", [doubled, VIEW])]
    resources = [
        *map(resource_from_definition, definitions),
        make("Project", "shop", {"tier": 1}),
        make("ModelFamily", "shop.f", {"service": "s"}),
        make("Deployment", "d", {"family": "shop.f"}, project="shop"),
    ]
    with platform.catalog_writer("test") as catalog:
        catalog.write(plan([], resources).writes, "test")
    switch.set("unavailable")
    with pytest.raises(FunctionUnavailable, match=r"view doubled: .*no model"):
        take_snapshots(platform, platform.library(), nothing)
    assert platform.outage_store().versions(view_id(VIEW))
    switch.set("")
    assert [s["keys"] for s in take_snapshots(platform, platform.library(), nothing)] == [2, 2]


def test_the_check_and_its_alert_name_the_function(tmp_path):
    platform, rate_path = installation(tmp_path / "home"), str(tmp_path / "rate")

    def read_rate() -> int:
        return int(Path(rate_path).read_text())

    @f.function(load=read_rate)
    def convert(rate: int, n: int) -> int:
        return rate * n

    features = {"plain": f.col("n") + 1, "price": convert(f.col("n"))}
    view = f.RequestView("r", request={"n": int}, features=features)
    resources = [*map(resource_from_definition, [view, f.FeatureService("s", [view])])]
    with platform.catalog_writer("test") as catalog:
        catalog.write(plan([], resources).writes, "test")
    Path(rate_path).write_text("2")
    service, rows, now = resolve(platform.library(), "s"), [{"n": 5}], platform.clock.now()
    reader = FeatureReader(service, platform.online(), cache_us=0, clock=platform.clock)
    shape, served = request_shape(service), reader.read(rows, [now])
    scored = ScoreResult([0.5], served, compute_degradation(shape.outputs, served))
    entry = PredictionEntry("r", RespondingVersion("f", 1), shape, rows, now, scored, 7)
    create_table(platform.lake(), "lake.predictions_f", logged(entry))

    Path(rate_path).write_text("3")
    result = check_consistency(platform, platform.library(), "s", nothing)
    assert (result["values"], result["mismatches"]) == (2, 1)
    assert "function 'convert'" in finding_texts(result)[0]
    assert "function 'convert'" in next(skew_alerts(platform)).text

    Path(rate_path).unlink()
    result = check_consistency(platform, platform.library(), "s", nothing)
    assert (result["values"], result["mismatches"], result["unchecked"]) == (1, 0, ["r__price"])
    assert "r__price" in next(skew_alerts(platform)).why

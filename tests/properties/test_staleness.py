"""Level 0 means the offline result, and complete data is never degraded, on every path."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import numpy as np
import pyarrow as pa
import pytest

import tondo.features as f
from tests.support.app.edge_shop import ROWS, EdgeShop
from tests.support.app.follower_world import World
from tests.support.app.installation import assert_eventually
from tests.support.app.replay_shop import FAMILY, START, orders
from tests.support.findings.acknowledging import acknowledge
from tondo.app.client.local import local_store
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.data.features.service.view_freshness import publish_freshness
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.models.automation.service.freshness_watch import FreshnessWatch
from tondo.app.serving.edge.service.embedded import LocalModel
from tondo.app.serving.edge.service.model_file import ModelFile
from tondo.features.durations import DAY, HOUR, MINUTE, SECOND
from tondo.features.offline.silences import usual_silence
from tondo.features.testing import ManualClock
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.monitoring.metrics import NullExporter
from tondo.training import CanvasModel, RollingSplit, Spine

pytestmark = pytest.mark.usefixtures("reported")
TRAINED_AT, END = START + 120 * DAY, START + 400 * DAY
CALENDARS = {  # the number of events, and the times at which they happen
    "always": (8_000, lambda t: t),
    "office hours": (24_000, lambda t: t[(t // DAY % 7 < 5) & (t % DAY < 8 * HOUR)]),
    "weekly load": (4_000, lambda t: t // (7 * DAY) * 7 * DAY),
    "rare": (150, lambda t: t),
}
KEYS = [{"k": key} for key in range(3)]


def as_times(times):
    return pa.array(times, pa.timestamp("us", "UTC"))


class Shop:
    """A model with features of ``times``, whose own rows come evenly until it is trained."""

    def __init__(self, folder, times, window):
        self.folder, self.times, self.loaded = folder, times, 0
        self.clock = ManualClock(TRAINED_AT)
        self.platform = Platform(load_settings(environ={"TONDO_HOME": str(folder)}), self.clock)
        self.store = store = local_store(replace(self.platform, project="p"))
        schema = {"k": int, "t": datetime, "y": float}
        events, visits = (
            f.Source(name, table=f"lake.{name}", event_time="t", schema=schema)
            for name in ("events", "visits")
        )
        features = {"n": f.count().over(window), "total": f.count()}
        view = f.FeatureView(
            "v", entity=f.Entity("c", key="k", type=int), source=events, features=features
        )
        model = CanvasModel(
            family="p.m",
            service=f.FeatureService("svc", [view]),
            spine=Spine(visits, label="y", label_delay=0),
            answer="value",
            rounds=3,
            split=RollingSplit(train=f.days(60), validate=f.days(10), test=f.days(10)),
        )
        store.apply(model)
        store.ingest("visits", self.rows(np.arange(START, TRAINED_AT, 5 * HOUR + SECOND)))
        self.load()
        store.train(model, local=True)
        store.promote("p.m:1", reason="a test", force=True)
        store.materialize("v")
        digest = store.model("p.m:1")["digest"]
        path = str(self.platform.artifacts().path(digest))
        self.replica = create_replica(self.platform, NullExporter())
        self.replica.set_models(DesiredState((DesiredModel("m", 1, path, digest),)))

    @staticmethod
    def rows(times):
        numbers = times // SECOND
        return pa.table({"k": numbers % 3, "t": as_times(times), "y": numbers % 7 * 1.0})

    def load(self):
        """Loads the events that have happened since the last load."""
        end = int(np.searchsorted(self.times, self.clock.now()))
        if end > self.loaded:
            self.store.ingest("events", self.rows(self.times[self.loaded : end]))
        self.loaded = end

    def export(self):
        self.store.export_model("p.m:1", self.folder / "m.tondo", features="all")
        return LocalModel(ModelFile(self.folder / "m.tondo"), 999 * DAY, "", self.clock)

    def answers(self):
        """Returns the first key's total and the degradation on each online path."""
        self.replica.refresh_freshness(), self.replica.clear_caches()
        body = {"entities": KEYS[0]}
        with self.export() as file:
            responses = {
                "replica": self.replica.predictor.predict("m", body, "r", explain=True),
                "file": file.predict_raw(body, explain=True),
            }
        answers = {
            path: (each["provenance"][0]["v__total"]["value"], each["degradation"])
            for path, each in responses.items()
        }
        values = self.store.get("svc", KEYS[0])
        degradation = values.get("degradation", {"level": 0})
        return answers | {"get": (values["values"]["v__total"], degradation)}

    def batch_levels(self, *times):
        rows = pa.table({"k": [0] * len(times), "event_time": as_times(times)})
        result = self.store.predict_rows("p.m:1", rows).to_pylist()
        return [row.get("degradation_level", 0) for row in result]


def generate(calendar, rng):
    count, shape = CALENDARS[calendar]
    times = np.sort(shape(rng.integers(START // SECOND, END // SECOND, count) * SECOND))
    return times + np.arange(len(times)) % 3 * SECOND * (calendar == "weekly load")


@pytest.mark.thorough
@pytest.mark.parametrize(("seed", "calendar"), [*enumerate(CALENDARS)])
def test_level_0_is_the_offline_result_and_complete_data_is_not_degraded(tmp_path, seed, calendar):
    rng = np.random.default_rng(seed)
    times = np.sort(generate(calendar, rng))
    shop = Shop(tmp_path, times, f.hours(int(rng.choice([2, 24, 720]))))
    longest_gap, online, seen = int(np.diff(times).max()), shop.loaded, set()
    for step in rng.permutation(["load", "refresh", "refresh", "wait", "wait", "outage"] * 2):
        pause = 3 * longest_gap + 2 * DAY if step == "outage" else rng.integers(longest_gap)
        now = shop.clock.advance(int(pause) // SECOND * SECOND + SECOND // 2 + 1)
        if now > END:
            break
        if step in ("load", "refresh"):
            shop.load()
        if step == "refresh":
            shop.store.materialize("v")
            online = shop.loaded
            now = shop.clock.advance(1)
        is_whole = shop.loaded == np.searchsorted(times, now)
        is_old = now - times[shop.loaded - 1] > 3 * longest_gap + 2 * DAY
        for path, (total, degradation) in shop.answers().items():
            level, context = degradation["level"], (step, path, degradation)
            assert level or total == np.sum(times[: shop.loaded] // SECOND % 3 == 0), context
            assert not (level and is_whole and online == shop.loaded), context
            assert not (is_old or online < shop.loaded) or degradation["reason"], context
            seen.add(level)
        if is_whole or is_old:
            assert shop.batch_levels(TRAINED_AT, now) == [0, is_old]
    assert seen == {0, 1}
    shop.replica.close()


@pytest.mark.thorough
@pytest.mark.parametrize(("days", "level"), [(5, 0), (90, 1)])
def test_a_source_may_be_as_quiet_as_it_was_in_training(tmp_path, days, level):
    times = np.arange(START, TRAINED_AT - 30 * DAY, HOUR + SECOND)
    shop = Shop(tmp_path, times, f.days(7))
    shop.clock.advance(days * DAY)
    answers = shop.answers()
    assert [answers[path][1]["level"] for path in ("replica", "file")] == [level] * 2
    assert shop.batch_levels(shop.clock.now()) == [level]
    shop.replica.close()


@pytest.mark.parametrize("count", [3, 10, 30, 300])
def test_a_source_with_random_arrivals_is_rarely_called_silent(count):
    gaps = np.random.default_rng(count).exponential(12 * HOUR, (4_000, count + 2)).astype(np.int64)
    exceeded = [each[-1] > usual_silence(START + each[:-1].cumsum()) for each in gaps]
    assert np.mean(exceeded) < 1 / 100


@pytest.fixture
def shop(tmp_path):
    return EdgeShop(tmp_path)


@pytest.fixture
def world(shop):
    with ExitStack() as stack:
        yield World(shop, stack)


def load(shop):
    shop.store.export_model(f"{FAMILY}:1", shop.folder / "m.tondo", features="all")
    return LocalModel(ModelFile(shop.folder / "m.tondo"), DAY, "", shop.clock)


@pytest.mark.thorough
def test_a_file_is_stale_once_its_source_has_surely_had_events(shop):
    with load(shop) as model:
        shop.clock.advance(HOUR)  # 40 orders a day leave gaps of some hours
        assert model.predict_raw({"rows": ROWS})["degradation"]["level"] == 0
        shop.clock.advance(15 * HOUR)
        assert "last current" in model.predict_raw({"rows": ROWS})["degradation"]["reason"]


@pytest.mark.thorough
def test_a_frame_with_past_times_is_degraded(shop):
    rows = orders(58, 59)
    now = datetime.fromtimestamp(shop.clock.now() / SECOND, UTC) - timedelta(seconds=30)
    with load(shop) as model:
        with pytest.warns(UserWarning, match="40 of the rows have another time in 'at'"):
            assert {*model.predict_frame(rows)["degradation_level"].to_pylist()} == {1}
        current = rows.set_column(1, "at", as_times([now] * len(rows)))
        assert model.predict_frame(current).column_names == [*rows.column_names, "prediction"]
        naive = rows.set_column(1, "at", rows["at"].cast(pa.timestamp("us")))
        with pytest.warns(UserWarning, match="another time"):
            model.predict_frame(naive, times="UTC")


@pytest.mark.thorough
def test_a_version_whose_source_was_redefined_is_stale(shop):
    shop.store.promote(f"{FAMILY}:1", reason="a test", force=True)
    project = shop.changed(('table="lake.orders"', 'table="lake.orders_2"'))
    acknowledge(project, "shop", f"frozen-features:{FAMILY}")
    shop.store.apply(project)
    publish_freshness(shop.platform, bool)  # as the control loop does
    with load(shop) as model:
        for degradation in (model.predict_raw({"rows": ROWS})["degradation"], shop.answers()[2]):
            assert "redefined" in degradation["reason"]
    rows = orders(59, 61).select(["customer_id", "at", "amount", "country"])
    levels = shop.store.predict_rows(f"{FAMILY}:1", rows, time="at")["degradation_level"]
    assert levels.to_pylist() == [0] * 40 + [1] * 40


@pytest.mark.thorough
def test_a_stream_is_behind_if_it_is_not_read_or_was_bypassed(tmp_path):
    shop = EdgeShop(tmp_path, ('table="lake.orders"', 'table="lake.orders", stream="orders"'))
    watch, start = FreshnessWatch(shop.platform), shop.clock.now()
    shop.clock.advance(DAY)
    publish_freshness(shop.platform, bool)  # without a platform, no event can have arrived
    assert shop.answers()[2]["level"] == 0
    assert_eventually(lambda: watch() or shop.answers()[2]["level"], 60, "the stream is behind")
    assert "has not been read" in shop.answers()[2]["reason"]
    shop.store.ingest("orders", orders(60, 61))
    shop.clock.advance(SECOND)
    publish_freshness(shop.platform, bool, running_since=start)
    assert "lacks rows" in shop.answers()[2]["reason"]
    shop.store.materialize("buying")
    shop.clock.advance(SECOND)
    assert shop.answers()[2]["level"] == 0


@pytest.mark.thorough
def test_an_erasure_leaves_a_view_current(shop, world):
    world.erase(1)
    publish_freshness(shop.platform, bool)
    assert shop.answers()[2]["level"] == 0


@pytest.mark.thorough
def test_a_follower_is_stale_while_its_platform_is(shop, world):
    follower = world.started()
    shop.clock.advance(DAY)
    shop.store.ingest("orders", orders(60, 61))
    follower.step()
    assert "lacks rows" in follower.predict()["degradation"]["reason"]
    shop.store.materialize("buying")
    follower.step()
    assert follower.answers()[2]["level"] == 0
    shop.clock.advance(61 * MINUTE)
    assert "last current" in follower.predict()["degradation"]["reason"]

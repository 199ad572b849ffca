"""A level 0 response has the oracle's values, and complete data is never degraded.

Each seed generates a definition, a calendar with gaps, delays, and a history of loads and outages.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from random import Random
from zoneinfo import ZoneInfo

import pyarrow as pa
import pytest

import tondo.features as f
from tondo.app.client.local import local_store
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.data.features.service.view_freshness import publish_freshness
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.serving.edge.service.embedded import LocalModel
from tondo.app.serving.edge.service.model_file import ModelFile
from tondo.features.testing import ManualClock
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.monitoring.metrics import NullExporter
from tondo.training import CanvasModel, RollingSplit, Spine

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("reported")]
HOUR, DAY = timedelta(hours=1), timedelta(days=1)
EPOCH, START = datetime(1970, 1, 1, tzinfo=UTC), datetime(2025, 11, 20, tzinfo=UTC)
TRAINED_AT, SHOPS = START + 115 * DAY + 9 * HOUR, (0, 1, 2)


def micros(time):
    return (time - EPOCH) // timedelta(microseconds=1)


@dataclass(frozen=True)
class Event:
    shop: int
    at: datetime
    known: datetime
    y: float | None


class Case:
    """A generated definition, with its events and a slow computation of its features."""

    def __init__(self, seed):
        self.random = random = Random(seed)
        self.is_forecast, self.lag = seed % 3 == 0, (seed % 3 == 1) * random.choice([5, 48]) * HOUR
        self.zone = ZoneInfo(random.choice(["UTC", "Europe/Berlin", "America/New_York"]))
        self.ahead, self.days, self.last_n = (random.randint(2, 9) for _ in range(3))
        self.events, closed = [], random.sample(range(7), seed // 3 % 3)
        for day in (self.midnight(START, number) for number in range(260)):
            for shop in SHOPS if day.astimezone(self.zone).weekday() not in closed else ():
                at = day if self.is_forecast else day + random.uniform(8, 20) * HOUR
                known = at if self.is_forecast else at + random.choice([0, 0, 1, 7]) * HOUR
                if shop == 0 or random.random() < 0.8:
                    self.events.append(Event(shop, at, known, float(random.randrange(100))))
        open_days = sorted({each.at.astimezone(self.zone).date() for each in self.events})
        self.longest_gap = max(b - a for a, b in pairwise(open_days))

    def midnight(self, time, days=0):
        date = time.astimezone(self.zone).date() + days * DAY
        return datetime(date.year, date.month, date.day, tzinfo=self.zone).astimezone(UTC)

    def model(self):
        schema = {"shop": int, "at": datetime, "known": datetime, "y": float}
        sales = f.Source(
            "sales", table="lake.sales", event_time="at", available_at="known", schema=schema
        )
        y, is_known = f.col("y"), f.col("y").is_not_null()
        features = {
            "n": f.count(y).over(f.days(self.days)),
            "recent": f.sum(y).where(is_known).over(f.events(self.last_n)),
            "idle": (f.query_time() - f.last(f.col("at")).where(is_known)) / f.hours(1),
        }
        entity, horizon = f.Entity("store", key="shop", type=int), None
        views = [f.FeatureView("v", entity=entity, source=sales, features=features, hop=f.hours(1))]
        if self.is_forecast:
            options = {"step": f.days(1), "shortest": f.days(1), "zone": self.zone.key}
            horizon = f.Horizon(f.days(self.ahead), **options)
            past = {"y": f.mean(y).by(horizon.period(f.col("at"))).over(f.days(10))}
            week_ago = f.ref("past:y").get(horizon.period(f.forecast_time()) - 7)
            weekday = f.forecast_time().in_zone(self.zone.key).weekday()
            views.append(f.FeatureView("past", entity=entity, source=sales, features=past))
            views.append(f.RequestView("t", {}, {"weekday": weekday, "week_ago": week_ago}))
        return CanvasModel(
            family="p.m",
            service=f.FeatureService("svc", views, lag=self.lag),
            spine=Spine(sales, label="y", label_delay=0, horizon=horizon),
            answer="value",
            rounds=5,
            early_stopping=0,
            split=RollingSplit(train=f.days(60), validate=f.days(15), test=f.days(15)),
        )

    def has_arrived(self, event, now):
        """Whether a punctual load has the event. A day's total exists once the day is over."""
        return (self.midnight(event.at, 1) if self.is_forecast else event.known + self.lag) < now

    def oracle(self, lake, shop, now, steps):
        time = self.midnight(now) if self.is_forecast else now
        counted = [e for e in lake if e.shop == shop and e.known + self.lag < time]
        counted = sorted((each for each in counted if each.y is not None), key=lambda e: e.at)
        start = (time - self.days * DAY).replace(minute=0, second=0, microsecond=0)
        values = {
            "v__n": sum(each.at >= start for each in counted),
            "v__recent": sum(each.y for each in counted[-self.last_n :]),
            "v__idle": (time - counted[-1].at) / HOUR,
        }
        if self.is_forecast:
            day, week_ago = self.midnight(now, steps - 1), self.midnight(now, steps - 8)
            values["t__weekday"] = day.astimezone(self.zone).weekday()
            values["t__week_ago"] = next((each.y for each in counted if each.at == week_ago), None)
        return values


class World:
    """A platform whose replica stays up, with its caches, for the whole history."""

    def __init__(self, folder, case):
        self.folder, self.case, self.now, self.lake = folder, case, TRAINED_AT, []
        self.clock = ManualClock(micros(self.now))
        self.platform = Platform(load_settings(environ={"TONDO_HOME": str(folder)}), self.clock)
        self.store, model = local_store(replace(self.platform, project="p")), case.model()
        self.store.apply(model)
        self.load()
        self.store.train(model, local=True)
        self.store.promote("p.m:1", reason="the labels are noise", force=True)
        self.materialize()
        digest = self.store.model("p.m:1")["digest"]
        path = str(self.platform.artifacts().path(digest))
        self.replica = create_replica(self.platform, NullExporter())
        self.replica.set_models(DesiredState((DesiredModel("m", 1, path, digest),)))

    def wait(self, length):
        self.now += length
        self.clock.advance(micros(self.now) - self.clock.now())

    def missing(self, time=None):
        loaded, time = {*self.lake}, time or self.now
        return [e for e in self.case.events if self.case.has_arrived(e, time) and e not in loaded]

    def load(self, events=None):
        if events := self.missing() if events is None else events:
            self.store.ingest("sales", [vars(each) for each in events])
            self.lake += events

    def materialize(self):
        for view in ("v", "past") if self.case.is_forecast else ("v",):
            self.store.materialize(view)
        self.wait(timedelta(microseconds=1))

    def responses(self, body):
        publish_freshness(self.platform, bool)  # as the control loop does
        self.replica.refresh_freshness()
        self.wait(timedelta(seconds=2))
        self.replica.changes.poll()
        yield "replica", self.replica.predictor.predict("m", body, "r", explain=True)
        self.store.export_model("p.m:1", self.folder / "m.tondo", features="all")
        with LocalModel(ModelFile(self.folder / "m.tondo"), 10**15, "", self.clock) as file:
            yield "file", file.predict_raw(body, explain=True)

    def batch(self, shop, steps):
        time = self.case.midnight(self.now, steps - 1) if self.case.is_forecast else self.now
        rows = pa.table({"shop": [shop], "event_time": [time]})
        return self.store.predict_rows("p.m:1", rows).to_pylist()[0]


@pytest.mark.parametrize("seed", range(9))
def test_level_0_equals_the_oracle_and_complete_data_is_not_degraded(tmp_path, seed):
    case = Case(seed)
    world, random, levels = World(tmp_path, case), case.random, set()
    actions = ["refresh"] * 5 + ["load", "load", "wait", "wait", "outage", "early"]
    for action in random.sample(actions, len(actions)):
        outage = 3 * case.longest_gap + 2 * DAY + case.lag
        world.wait(outage if action == "outage" else random.uniform(0.01, 1.9) * DAY)
        if action == "early" and case.is_forecast:  # a planned row, which has no label yet
            world.load([Event(0, case.midnight(world.now), case.midnight(world.now), None)])
        elif action == "early":  # events come sooner than the lag says
            world.load(world.missing(world.now + case.lag))
        elif action in ("load", "refresh"):
            world.load()
        if action in ("refresh", "early"):
            world.materialize()
        shop, steps = random.choice(SHOPS), random.randint(1, case.ahead)
        body = {"entities": {"shop": shop}}
        body |= {"horizons": [f"{steps}d"]} if case.is_forecast else {}
        for path, response in world.responses(body):
            level, context = response["degradation"]["level"], (action, path, response)
            labeled = [each for each in world.lake if each.y is not None]
            is_punctual = all(case.has_arrived(each, world.now) for each in labeled)
            is_complete = action == "refresh" and is_punctual and not world.missing()
            assert not (level and is_complete), context
            assert level or action != "outage", context
            if case.is_forecast:
                newest = max(each.at for each in labeled).astimezone(case.zone).date()
                assert level or world.now.astimezone(case.zone).date() - newest <= case.longest_gap
                day = case.midnight(world.now, steps - 1)
                assert response["forecast_times"] == [day.isoformat()]
            levels.add(level)
            if level:
                assert response["degradation"]["reason"], context
                continue
            expected = case.oracle(world.lake, shop, world.now, steps)
            values = {name: response["provenance"][0][name]["value"] for name in expected}
            assert values == pytest.approx(expected), context
            assert response["predictions"] == pytest.approx(
                [world.batch(shop, steps)["prediction"]]
            )
    assert levels == {0, 1}
    world.replica.close()

"""A forecast names its time, and is the same in requests, frames and batches."""

from functools import partial
from itertools import product

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest

import tondo
from tondo.app.errors import TondoError
from tondo.app.monitoring.quality.service.outcomes import (
    REQUEST_ID_COLUMN,
    join_outcomes,
    load_live_model,
)
from tondo.app.operations.declaring import local_identity
from tondo.app.serving.deployments.service.examples import build_example_request
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN
from tondo.training.package import load_package

pytestmark = [pytest.mark.thorough, pytest.mark.filterwarnings("ignore::UserWarning")]
DAY = pd.Timedelta(days=1)
TOMORROW = pd.Timestamp.now("UTC") + DAY
DEFINITIONS = """from datetime import datetime
import tondo.features as f
sales = f.Source("sales", table="lake.sales", event_time="day",
    schema={"shop": str, "day": datetime, "units": float})
plans = f.Source("plans", table="lake.plans", schema={"shop": str, "date": str, "promo": bool})
past = f.FeatureView("past", entity=f.Entity("shop", key="shop"), source=sales,
    features={"mean": f.mean(f.col("units")).over(f.days(14))})
plan = f.FeatureView("plan", entity=f.Entity("shop_day", key=("shop", "date")), source=plans,
    features={"promo": f.last(f.col("promo"))})
when = f.RequestView("when", request={}, features={"weekday": f.forecast_time().weekday()})
planned = plan.as_("planned", key={"date": f.forecast_time().strftime("%Y-%m-%d")})
svc = f.FeatureService("svc", [past, planned, when])
"""
MODEL = """from definitions import *
from tondo.training import *
horizon = f.Horizon(f.days({ahead}), step=f.days(1), shortest=f.days({shortest}))
MODEL = CanvasModel(family="p.m", service="svc", answer="value", rounds=60,
    spine=Spine(sales, label="units", label_delay=0, horizon=horizon),
    gates=Gates(max_loss=5, naive=NaiveRules()),
    split=RollingSplit(train=f.days(140), validate=f.days(28), test=f.days(28)))
"""


class Shop:
    """Sales follow the weekday and a promotion. The shop was closed yesterday, as every week."""

    def __init__(self, folder, without_days=0):
        self.folder, self.today = folder, pd.Timestamp.now("UTC").normalize()
        (folder / "p/models/m").mkdir(parents=True)
        (folder / "p/definitions.py").write_text(DEFINITIONS)
        (folder / "p/project.yaml").write_text(
            "apiVersion: tondo/v1\nkind: Project\nmetadata: {name: p, owner: me}\n"
        )
        self.store = tondo.open(folder / "home", project="p")
        self.apply()
        rows = pd.DataFrame({"shop": "a", "day": self.today + np.arange(-210, 9) * DAY})
        rows["promo"] = np.random.default_rng(0).random(len(rows)) < 0.5
        rows["units"] = 100.0 * rows.day.dt.day_of_week + 40 * rows.promo
        self.truth = rows.set_index("day").units
        self.store.ingest(
            "plans", rows.assign(date=rows.day.dt.strftime("%F"))[["shop", "date", "promo"]]
        )
        is_open = (rows.day - self.today).dt.days % 7 != 6
        sales = rows[is_open & (rows.day < self.today)].drop(columns="promo")
        self.newest_rows = sales[sales.day >= self.today - without_days * DAY]
        self.store.ingest("sales", sales.drop(self.newest_rows.index))

    def apply(self, ahead=5, shortest=1):
        (self.folder / "p/models/m/model.py").write_text(MODEL.format(**locals()))
        self.store.apply(self.folder / "p")

    def train(self):
        return self.store.train("p.m", local=True, promote=True)


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    shop = Shop(tmp_path_factory.mktemp("shop"))
    shop.train()
    shop.store.materialize("past"), shop.store.materialize("plan")
    shop.store.export_model("p.m@champion", shop.folder / "m.tondo", features="all")
    with tondo.load(shop.folder / "m.tondo") as shop.model:
        yield shop


def test_each_horizon_is_for_its_own_day(shop):
    response = shop.model.predict({"shop": "a"}, horizons=["1d", 2 * DAY, "5d"])
    days = [shop.today + n * DAY for n in (0, 1, 4)]
    assert response["degradation"]["level"] == 0
    assert response["made_at"] == shop.today.isoformat()
    assert response["forecast_times"] == [day.isoformat() for day in days]
    assert response["predictions"] == pytest.approx([*shop.truth[days]], abs=5)
    default = shop.model.predict({"shop": "a"})
    by_time = shop.model.predict({"shop": "a"}, request={"forecast_time": days[1] + DAY / 2})
    assert by_time["predictions"] + default["predictions"] == response["predictions"][1:]
    assert shop.model.describe()["entities"] == {"shop": "str"}


def test_frames_and_batches_agree_with_requests(shop):
    names = ["1d", "2d", "5d"]
    expected = shop.model.predict({"shop": "a"}, horizons=names)
    frame = shop.model.predict_frame(pd.DataFrame({"shop": "a", "horizon": names}))
    assert [*frame.prediction] == expected["predictions"]
    assert [each.isoformat() for each in frame.forecast_time] == expected["forecast_times"]
    rows = frame[["shop"]].assign(day=frame.forecast_time)
    assert [*shop.model.predict_frame(rows).prediction] == expected["predictions"]
    for name in ("day", "event_time"):
        naive = frame.forecast_time.dt.tz_localize(None)
        for days in (naive, naive.dt.date, naive.dt.strftime("%F")):
            by_date = shop.model.predict_frame(pd.DataFrame({"shop": "a", name: days}))
            assert [*by_date.prediction] == expected["predictions"]
    naive = frame.forecast_time.dt.tz_localize(None)
    for days, times in product(
        (naive, naive.dt.date, naive.dt.strftime("%F")), ({}, {"times": "Europe/Berlin"})
    ):  # a date names the model's own day in any zone
        dated = pd.DataFrame({"shop": "a", "day": days})
        batch = shop.store.predict_rows("p.m@champion", dated, time="day", **times).to_pandas()
        for result in (batch, shop.model.predict_frame(dated, **times)):
            assert [*result.forecast_time] == [*frame.forecast_time]
    local = pd.DataFrame({"shop": "a", "day": naive + DAY + pd.Timedelta(minutes=30)})
    for predict in (
        shop.model.predict_frame,
        partial(shop.store.predict_rows, "p.m@champion", time="day"),
    ):
        with pytest.raises(TondoError, match='times="Europe/Berlin"') as refusal:
            predict(local)
        assert "source" not in refusal.value.hint
        result = pa.table(predict(local, times="Europe/Berlin"))
        assert result["forecast_time"].to_pylist() == [*frame.forecast_time]
    batch = shop.store.predict_rows("p.m@champion", rows, time="day").to_pandas()
    assert [*batch.prediction] == pytest.approx(expected["predictions"])
    assert {*batch.made_at} == {shop.today}
    past = pd.DataFrame({"shop": "a", "day": shop.today - 20 * DAY, "horizon": ["3d", None]})
    batch = shop.store.predict_rows("p.m@champion", past, time="day").to_pandas()
    assert [*batch.made_at] == [shop.today - 22 * DAY, shop.today - 20 * DAY]


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ({"horizons": ["6d"]}, "forecasts 1d to 5d ahead, not '6d'"),
        ({"horizons": ["soon"]}, "cannot read the horizon 'soon'"),
        ({"horizons": ["1d"], "request": {"horizon": "2d"}}, "has both"),
        ({"horizons": "1d"}, "must be a non-empty list"),
        ({"request": {"forecast_time": "2020-01-01T00:00:00Z"}}, "not for 2020-01-01"),
        ({"request": {"forecast_time": TOMORROW.isoformat()}, "horizons": ["5d"]}, "disagree"),
    ],
)
def test_a_horizon_that_was_not_learned_is_refused(shop, body, message):
    with pytest.raises(TondoError, match=message):
        shop.model.predict_raw({"entities": {"shop": "a"}, **body})


def test_the_example_request_is_accepted(shop):
    platform = shop.store._transport.platform
    with platform.gallery() as gallery:
        version = gallery.get("p.m", 1)
    request = build_example_request(platform, local_identity(platform.project), version, "")
    assert shop.model.predict_raw(request)["degradation"]["level"] == 0


def test_an_export_has_the_rows_that_were_loaded_after_materializing(shop, tmp_path):
    late = Shop(tmp_path, without_days=4)
    late.train(), late.store.materialize("past"), late.store.materialize("plan")
    late.store.ingest("sales", late.newest_rows)
    result = late.store.export_model("p.m@champion", tmp_path / "m.tondo", features="all")
    assert "lacks the rows" not in str(result)
    with tondo.load(tmp_path / "m.tondo") as model:
        ours, theirs = (each.predict({"shop": "a"}, explain=True) for each in (model, shop.model))
    assert ours["degradation"]["level"] == 0
    assert (
        ours["provenance"][0]["past__mean"]["value"]
        == theirs["provenance"][0]["past__mean"]["value"]
    )


def test_an_outcome_is_the_row_of_the_day_that_was_forecast(shop):
    platform, version = shop.store._transport.platform, shop.store.model("p.m@champion")
    plan = load_package(platform.artifacts().path(version["digest"]), version["digest"]).plan
    days = [shop.today - n * DAY for n in (9, 8, 7)]  # it was closed on the second
    requests = pd.DataFrame({"shop": "a", "forecast_time": days, REQUEST_ID_COLUMN: [*"abc"]})
    requests[REQUEST_TIME_COLUMN] = shop.today - 11.5 * DAY
    requests = pa.table(requests).cast(
        pa.schema(
            (name, pa.timestamp("us", "UTC") if requests[name].dtype.kind == "M" else pa.string())
            for name in requests
        )
    )
    (outcomes,) = join_outcomes(platform, load_live_model(platform, "p.m"), plan, [requests])
    assert outcomes.labels.to_pylist() == [shop.truth[days[0]], None, shop.truth[days[2]]]


def test_a_backtest_joins_as_of_when_a_forecast_is_made(shop):
    result = shop.store.backtest("p.m", every="14d", local=True)
    assert result["summary"]["retrained"]["value"] < 10 < result["periods"][0]["rows"]


def test_a_version_that_changes_its_callers_days_is_held(tmp_path):
    shop = Shop(tmp_path)
    shop.apply(shortest=2), shop.train()
    shop.apply(shortest=1)
    assert shop.train()["result"]["promotable"]
    shop.apply(ahead=3)
    assert "forecasts 1d to 3d ahead" in shop.train()["held"]

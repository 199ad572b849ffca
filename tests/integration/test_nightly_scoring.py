"""Nights of loading, deriving, training and scoring, with what goes wrong in them."""

from __future__ import annotations

from unittest.mock import patch

import pandas as pd
import pyarrow as pa
import pytest
from sklearn.metrics import roc_auc_score

import tondo.features as f
from tests.support.app.nightly_shop import (
    FAMILY,
    HISTORY,
    NIGHTLY,
    START,
    Killed,
    NightlyShop,
    rows_of,
)
from tondo import open as open_store
from tondo.app.errors import BadInput, Conflict, DefinitionError
from tondo.app.models.batch.service.to_table import _TableRun
from tondo.app.monitoring.alerts.service.automation_alerts import refresh_alerts
from tondo.app.monitoring.quality import PeriodicChecks
from tondo.features.durations import DAY, HOUR
from tondo.features.offline.lake import TableSpec
from tondo.training import CanvasModel, RollingSplit, Spine

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("tondo_home")]
DERIVE = 'source: visits, cron: "0 2 * * *"'
STEP = "def export(due):\n    print(due)\n"


def stamp(time):
    return pd.Timestamp(time, unit="us", tz="UTC")


@pytest.mark.timeout(1200)
def test_two_weeks_score_each_row_once_with_the_version_of_its_day(tmp_path, tondo):
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / "steps.py").write_text(STEP)
    shop = NightlyShop(
        tmp_path,
        Schedule_visits=DERIVE,
        Schedule_retrain=f'family: {FAMILY}, promote: true, cron: "0 2 * * MON,THU"',
        Schedule_nightly=NIGHTLY,
        Schedule_export="run: steps.py:export, after: [nightly]",
    )
    shop.run_at(HISTORY, 5)
    assert shop.run_at(HISTORY, 120) == ["derive", "predict", "run"]
    expected = dict.fromkeys(shop.table("lake.orders").order_id, 1)
    late_clicks, straggler, killed, down = (HISTORY + day for day in (3, 5, 8, 12))
    held_back = None
    for day in range(HISTORY + 1, HISTORY + 15):
        rows, champion = rows_of(day - 1), shop.store.model(FAMILY)["version"]
        orders = pd.concat([held_back, rows["orders"]], ignore_index=True)
        orders, held_back = (orders[7:], orders[:7]) if day == straggler else (orders, None)
        shop.clock.advance(START + day * DAY + HOUR - shop.clock.now())
        shop.store.ingest("orders", orders.reset_index(drop=True))
        if day != late_clicks:
            shop.load(day - 1, "clicks")
        if day == down:
            expected |= dict.fromkeys(orders.order_id, champion)
            shop.restart()
            continue
        trains = ["train"] * (stamp(START + day * DAY).day_name() in ("Monday", "Thursday"))
        jobs = ["derive", *trains, "predict", "run"]
        if day == late_clicks:
            assert "predict" not in shop.run_at(day, 120) + shop.run_at(day, 200)
            assert [(each.kind, each.hint) for each in shop.alerts] == [
                ("waiting", "Run: tondo features ingest clicks FILE")
            ]
            assert "Source/clicks" in tondo("get", "Schedule").out
            shop.load(day - 1, "clicks")
            jobs = ["derive", "predict", "run"]
        if day == down + 1:  # the missed period does not wait for today's training
            jobs.insert(1, "predict")
        if day == killed:
            with patch.object(_TableRun, "_check_not_erased", side_effect=Killed):
                assert "run" not in shop.run_at(day, 120)
            assert len(shop.table()) == len(expected)
            assert [each.kind for each in shop.alerts] == ["prediction"]
            jobs = ["predict", "run"]
        assert shop.run_at(day, 240 if day in (late_clicks, killed) else 120) == jobs, day
        assert not shop.alerts
        expected |= dict.fromkeys(orders.order_id, shop.store.model(FAMILY)["version"])
        if day == down + 1:
            missed = orders[orders.ts < stamp(START + down * DAY + 2 * HOUR)]
            expected |= dict.fromkeys(missed.order_id, champion)

    scores = shop.table()
    assert scores.order_id.is_unique
    assert scores.set_index("order_id").model_version.to_dict() == expected
    assert len(set(expected.values())) >= 4
    orders = shop.table("lake.orders")[["order_id", "customer_id", "amount", "ts"]]
    for version, rows in scores.groupby("model_version"):
        own = orders.set_index("order_id").loc[rows.order_id]
        offline = shop.store.predict_rows(f"{FAMILY}:{version}", own, time="ts")
        assert offline["prediction"].to_pylist() == rows.prediction.tolist()
    assert len(shop.steps) == 14
    assert shop.status("nightly").detail["after"] == ["retrain", "visits"]

    retry = shop.store.backfill("nightly", "2026-02-10/2026-03-01", dry_run=False)
    assert [run["why"].partition(" ")[0] for run in retry["runs"]] == ["0"] * 15
    _check_monitoring(shop, scores)
    assert tondo("features", "erase", "customer", "--key", "customer_id=c3", "--yes").code == 0
    assert {*shop.table().order_id} == {*scores.order_id[scores.customer_id != "c3"]}
    assert shop.store.write_predictions(FAMILY, "lake.orders", "lake.scores")["rows"] == 0


def _check_monitoring(shop, scores):
    with shop.platform.catalog_writer("a test") as catalog:
        PeriodicChecks(shop.platform, catalog, lambda service: False)()
    check, latest = shop.store.check_monitor(f"{FAMILY}.scored"), scores.model_version.max()
    assert (check["version"], check["rows"]) == (latest, (scores.model_version == latest).sum())
    quality = {row["version"]: row for row in shop.store.quality(FAMILY)["versions"]}
    rows = scores[scores.model_version == 3]
    assert (quality[3]["table"], quality[3]["labelled"]) == ("lake.scores", len(rows))
    assert quality[3]["metrics"]["auc"] == pytest.approx(
        roc_auc_score(rows.returned, rows.prediction)
    )
    assert quality[1]["predictions"] < (scores.model_version == 1).sum() - 30 * 60


def test_all_entities_are_scored_for_every_missed_period(tmp_path):
    shop = NightlyShop(tmp_path)
    shop.store.train("shop.churn", promote=True, local=True)
    shop.apply(
        Schedule_visits=DERIVE,
        Schedule_all='predict: shop.churn, out: lake.churn, cron: "0 2 * * *"',
        Schedule_skips='predict: shop.churn, out: lake.some, cron: "0 2 * * *", missed: skip',
    )
    shop.run_at(HISTORY, 5)
    shop.clock.advance(3 * DAY)
    for day in range(HISTORY, HISTORY + 3):
        shop.load(day)
    shop.run_at(HISTORY + 3, 120)
    shop.store.backfill("all", "2026-01-20", dry_run=False)
    times = [stamp(START + day * DAY + 2 * HOUR) for day in (19, *range(HISTORY, HISTORY + 4))]
    scores = shop.table("lake.churn")
    assert scores.groupby("event_time").customer_id.nunique().to_dict() == dict.fromkeys(times, 20)
    offline = shop.store.predict_rows("shop.churn", scores[["customer_id", "event_time"]])
    assert offline["prediction"].to_pylist() == scores.prediction.tolist()
    assert shop.table("lake.some").event_time.tolist() == times[-1:] * 20


def test_rows_beyond_a_partial_load_wait_for_the_next_run(tmp_path):
    shop = NightlyShop(tmp_path, Schedule_visits=DERIVE, Schedule_nightly=f"{NIGHTLY}, window: 3d")
    shop.run_at(HISTORY, 5), shop.run_at(HISTORY, 120)
    assert shop.table().ts.min() >= stamp(START + (HISTORY - 3) * DAY + 2 * HOUR)
    shop.clock.advance(DAY - HOUR)
    clicks, noon = rows_of(HISTORY)["clicks"], stamp(START + HISTORY * DAY + 12 * HOUR)
    shop.load(HISTORY, "orders")
    shop.store.ingest("clicks", clicks[clicks.ts < noon])
    shop.run_at(HISTORY + 1, 120)
    assert noon - pd.Timedelta(hours=2) < shop.table().ts.max() < noon + pd.Timedelta(hours=2)
    shop.clock.advance(DAY - HOUR)
    shop.store.ingest("clicks", clicks[clicks.ts >= noon].reset_index(drop=True))
    shop.load(HISTORY + 1)
    shop.run_at(HISTORY + 2, 120)
    assert {*rows_of(HISTORY)["orders"].order_id} < {*shop.table().order_id}


def test_a_run_with_max_wait_starts_without_its_inputs(tmp_path):
    shop = NightlyShop(tmp_path)
    shop.clock.advance(DAY)
    shop.apply(Schedule_nightly=f"{NIGHTLY}, max_wait: 3h, late_after: 10min")
    shop.load(HISTORY, "orders")
    assert shop.run_at(HISTORY + 1, 120) == shop.run_at(HISTORY + 1, 150) == []
    assert "Source/clicks" in shop.alerts[0].text
    (run,) = shop.store.backfill("nightly", "2026-02-11", dry_run=False)["runs"]
    assert run["why"].startswith("source clicks has had no events since 2026-02-09")
    assert (shop.run_at(HISTORY + 1, 300), shop.alerts) == (["predict"], [])
    assert len(shop.table()) == 60 * (HISTORY + 1)
    for specs, message in (
        (("after: [b]", "after: [a]"), "would wait for each other"),
        (("after: [c]", "new_data: true"), "Schedule/c, which does not exist"),
    ):
        with pytest.raises(DefinitionError, match=message):
            shop.apply(
                **{
                    f"Schedule_{n}": f"view: browsing, {s}"
                    for n, s in zip("ab", specs, strict=True)
                }
            )


def test_a_forecast_of_all_entities_has_every_horizon_once():
    today = pd.Timestamp.now("UTC").normalize()
    days = pd.date_range(end=today - pd.Timedelta(days=9), periods=200)
    rows = pd.concat(
        pd.DataFrame({"day": days, "shop": name, "sold": days.day_of_week * 10.0 + len(name)})
        for name in ("a", "bb")
    ).reset_index(drop=True)
    sales, horizon = (
        f.Source.from_frame("sales", rows, event_time="day"),
        f.Horizon(f.days(3), step=f.days(1), shortest=f.days(1)),
    )
    features = {"weekday": f.last(f.col("sold")).over(f.days(7))}
    view = f.FeatureView(
        "selling", entity=f.Entity("shop", key="shop"), source=sales, features=features
    )
    spine = Spine(sales, label="sold", label_delay=0, horizon=horizon)
    split = RollingSplit(train=f.days(100), validate=f.days(30), test=f.days(30))
    store = open_store()
    store.ingest(sales, rows)
    run = store.train(CanvasModel("shop.sold", [view], spine, split, answer="value"), local=True)
    assert [store.write_predictions(run, None, "lake.plan")["rows"] for _ in range(2)] == [6, 0]
    plan, start = store.predict_rows(run).to_pandas(), days[-1] + pd.Timedelta(days=1)
    assert {*plan.made_at} == {start}
    assert sorted(plan.forecast_time[plan.shop == "a"]) == [*pd.date_range(start, periods=3)]


def test_a_failed_function_holds_back_what_follows_it(tmp_path, tondo):
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / "steps.py").write_text(STEP)
    shop = NightlyShop(
        tmp_path,
        Schedule_first='run: steps.py:export, cron: "0 2 * * *"',
        Schedule_second='run: steps.py:export, cron: "0 2 * * *", after: [first]',
        Schedule_third="run: steps.py:export, after: [second]",
    )
    shop.run_at(HISTORY, 5)
    assert "after the next success of second" in tondo("why", "Schedule/third").out
    with patch.object(shop.jobs["run"], "run", side_effect=BadInput("no such bucket")):
        assert shop.run_at(HISTORY, 120) == ["run"]
    assert shop.status("second").detail["waitsFor"] == ["Schedule/first"]
    with shop.platform.catalog() as catalog:
        (alert,) = refresh_alerts(catalog, "step", shop.clock.now())
    assert "no such bucket" in alert.text
    shop.run_at(HISTORY + 1, 120)
    assert [name for name, _ in shop.steps] == ["first", "second", "third"]


def test_equal_rows_get_the_outcomes_of_their_own_events(tmp_path):
    shop = NightlyShop(tmp_path)
    shop.clock.advance(DAY)
    orders = rows_of(HISTORY)["orders"]
    twins = orders.assign(order_id=orders.order_id + "b", returned=~orders.returned)
    shop.store.ingest("orders", pd.concat([orders, twins], ignore_index=True))
    shop.load(HISTORY, "clicks")
    shop.derive("visits")
    shop.store.write_predictions(FAMILY, "lake.orders", "lake.scores", since="2026-02-10")
    (row,) = shop.store.quality(FAMILY)["versions"]
    assert (row["labelled"], row["metrics"]["auc"]) == (120, 0.5)
    assert len(shop.store.read_table("lake.scores", columns="prediction")) == 120


def test_ids_of_another_table_find_no_outcomes(tmp_path):
    shop = NightlyShop(tmp_path)
    shop.clock.advance(DAY)
    shop.load(HISTORY)
    shop.derive("visits")
    quotes = shop.table("lake.orders")[-60:].assign(customer_id="stranger")
    quotes = pa.Table.from_pandas(
        quotes[["order_id", "customer_id", "amount", "ts"]], preserve_index=False
    )
    quotes = quotes.cast(
        pa.schema(
            map(shop.platform.lake().describe("lake.orders").schema.field, quotes.column_names)
        )
    )
    shop.platform.lake().create(TableSpec("lake.quotes", quotes.schema))
    shop.platform.lake().append("lake.quotes", quotes)
    shop.store.write_predictions(FAMILY, "lake.quotes", "lake.scores", time="ts")
    (row,) = shop.store.quality(FAMILY)["versions"]
    assert row["predictions"] > 0 == row["labelled"]


def test_a_command_stores_stale_predictions_only_on_request(tmp_path):
    shop = NightlyShop(tmp_path)
    shop.store.write_predictions(FAMILY, "lake.orders", "lake.scores")
    scored, days = len(shop.table("lake.scores")), range(HISTORY, HISTORY + 4)
    shop.clock.advance(len(days) * DAY)
    for day in days:
        shop.load(day, "orders")
    with pytest.raises(Conflict, match="features are stale") as error:
        shop.store.write_predictions(FAMILY, "lake.orders", "lake.scores")
    assert "allow_stale=True" in error.value.hint
    assert len(shop.table("lake.scores")) == scored
    shop.store.write_predictions(FAMILY, "lake.orders", "lake.early", allow_stale=True)
    assert shop.table("lake.early").degradation_level.max() == 1
    for day in days:
        shop.load(day, "clicks")
    shop.derive("visits")
    shop.store.write_predictions(FAMILY, "lake.orders", "lake.scores")
    scores = shop.table("lake.scores")
    assert sorted(scores.order_id) == sorted(shop.table("lake.orders").order_id)
    assert "degradation_level" not in scores

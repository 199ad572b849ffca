"""Freshness, lineage, kept definitions, grids and repairs, as a user meets them."""

import gc
from dataclasses import replace
from datetime import UTC, datetime
from itertools import product
from random import Random

import duckdb
import pytest

from tests.support.app.lineage_shop import DAY, KEYS, TODAY, LineageShop, is_returned
from tests.support.findings.cases import Lab, day, row
from tondo.app.client.local import local_store
from tondo.app.data.features.service.repairs import find_repairs
from tondo.app.errors import TondoError
from tondo.app.models.automation.service.backlogs import Backlogs
from tondo.app.models.automation.service.external_changes import ExternalChanges
from tondo.app.models.automation.service.repair_scheduler import RepairScheduler
from tondo.app.monitoring.alerts.service.background_check import refresh
from tondo.app.times import parse_time
from tondo.features.findings import FindingError
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.latest_events import LatestEvents
from tondo.features.testing import ManualClock

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("reported")]
FORECAST = (
    'Spine(orders, every=days(1), {}label=Label(orders, count(), within=days(1), on="cid")), '
    'answer="value"'
)


def effects(plan) -> str:
    return " ".join(text for change in plan["changes"] for text in change["consequences"])


def test_only_a_change_to_columns_in_use_needs_a_side_table_and_a_new_model(tmp_path):
    shop = LineageShop(tmp_path)
    shop.train()
    assert not shop.edit(('FROM orders"', '/* all */ FROM orders"'))["counts"]["meaning"]
    assert "retrained" not in effects(shop.edit(("int}", 'int, "note": str}, optional=["note"]')))
    assert shop.derive()["mode"] == "unchanged"
    assert "retrained" not in effects(shop.edit((" AS x", " AS x, 1 AS one")))
    assert shop.derive()["kept"] == []

    assert "retrained" in effects(shop.edit(("amount * 1", "amount / 2")))
    (kept,) = shop.derive()["kept"]
    shop.load(30, 29)
    assert [(each["mode"], each["rows"]) for each in shop.derive()["kept"]] == [
        ("incremental", len(shop.orders))
    ]

    shop.train()
    assert shop.derive()["kept"] == []
    assert shop.platform.lake().describe(kept["table"]).rows == 0


def test_a_change_further_upstream_keeps_the_whole_chain(tmp_path):
    second = (
        'last = Source("last", table="lake.last", event_time="ts", derived=Select("FROM clean", '
        "inputs=[clean]))\nv = F"
    )
    shop = LineageShop(tmp_path, ("v = F", second), ("source=clean", "source=last"))
    shop.derive("last"), shop.train()
    shop.edit(("amount * 1", "amount * 5"))
    shop.load(30, 29)
    assert len(shop.derive("last")["kept"]) == 2
    shop.store.materialize("v")
    assert sum(each.values[0] for each in shop.online()) == sum(
        each["amount"] for each in shop.orders
    )


def test_a_champion_keeps_the_options_of_its_source(tmp_path):
    shop = LineageShop(tmp_path, ("source=clean", "source=orders"), ('col("x")', 'col("amount")'))
    shop.train()
    shop.load(30, 29)
    shop.edit(('table="lake.orders",', 'table="lake.orders", event_id="cid",'))
    shop.store.materialize("v")
    assert sum(each.values[0] for each in shop.online()) == sum(
        each["amount"] for each in shop.orders
    )


@pytest.mark.parametrize(
    ("since", "by_limit"), [(30, "stale"), (60, "none")], ids=["stalled", "late row"]
)
def test_values_are_as_old_as_the_rows_that_their_table_lacks(tmp_path, since, by_limit):
    shop = LineageShop(tmp_path, ("[v])", "[v], max_staleness=days(2))"))
    shop.train()
    shop.load(since, since - 1)
    shop.store.materialize("v")
    assert shop.online()[0].substitutes == [by_limit]
    model = shop.export()
    assert "lacks rows" in model.predict({"cid": KEYS[0]})["degradation"]["reason"]
    folder = model._file.folder
    del model
    gc.collect()
    assert not folder.exists()


def test_a_derived_label_without_a_declared_delay_is_complete(tmp_path):
    shop = LineageShop(tmp_path, spine='Spine(examples, label="y")')
    shop.train()
    assert {each["__label"] == is_returned(each["ts"]) for each in shop.training_rows()} == {True}


def test_training_refuses_to_ignore_an_edit(tmp_path):
    shop = LineageShop(tmp_path)
    assert "unapplied-features" not in str({**shop.train()})
    shop.edit(("sum(col", "max(col"), ("3 DAY", "4 DAY"), apply=False)
    with pytest.raises(FindingError, match=r"(?s)unapplied-features.*v:x.*source examples"):
        shop.train()
    assert len(shop.store.models("p.m")) == 1


def test_a_local_run_that_cannot_start_leaves_nothing(tmp_path):
    shop = LineageShop(tmp_path)
    with pytest.raises(TondoError, match="rounds"):
        shop.store.train("p.m", local=True, rounds="many")
    assert [*shop.platform.home.training.glob("*/")] == []


@pytest.mark.parametrize("on_grid", [True, False])
def test_a_forecast_ignores_the_events_since_its_last_regular_time(tmp_path, on_grid):
    shop = LineageShop(tmp_path, spine=FORECAST.format("" if on_grid else "on_grid=False, "))
    shop.load(30, 0)
    shop.train()
    now = datetime.now(UTC)
    shop.store.ingest("orders", [{"cid": KEYS[0], "ts": now, "amount": -(10**6)}])
    shop.derive(), shop.store.materialize("v")
    with shop.export() as model:
        answer = model.predict({"cid": KEYS[0]}, explain=True)
    total = sum(each["amount"] for each in shop.orders if each["cid"] == KEYS[0])
    assert answer["provenance"][0]["v__x"]["value"] == total - (0 if on_grid else 10**6)
    assert answer["degradation"]["level"] == 0
    rows = [{"cid": KEYS[0], "event_time": datetime.now(UTC)}]
    (scored,) = shop.store.predict_rows("p.m@champion", rows).to_pylist()
    assert scored["event_time"] == rows[0]["event_time"]
    assert [scored["prediction"]] == pytest.approx(answer["predictions"])

    assert find_repairs(shop.platform) == []
    tomorrow = replace(shop.platform, clock=ManualClock(int((now + DAY).timestamp() * 1e6)))
    assert [each.problem for each in find_repairs(tomorrow)] == [""] * on_grid
    assert len(local_store(tomorrow).repair()) == on_grid
    assert find_repairs(tomorrow) == []


def test_an_undo_of_a_query_is_repaired(tmp_path):
    shop = LineageShop(tmp_path)
    shop.derive(), shop.store.materialize("v")
    shop.edit(("amount * 1", "amount * 2"))
    assert find_repairs(shop.platform) == []
    shop.load(30, 29), shop.derive(), shop.store.materialize("v")
    shop.store.undo("Source", "clean")
    assert len(shop.store.repair()) == 1
    total = sum(each["amount"] for each in shop.orders if each["cid"] == KEYS[0])
    assert shop.store.get("svc", {"cid": KEYS[0]})["values"] == {"v__x": total}


def test_the_control_loop_reports_and_repairs_a_view_after_an_undo(tmp_path):
    lab = Lab(tmp_path).apply().load(row())
    lab.store.materialize("v")
    lab.apply("sum(col('x'))").load(row(2)).store.materialize("v")
    lab.store.undo("FeatureView", "v")
    alerts = []
    scheduler = RepairScheduler(
        lab.store._transport.platform, lambda: bool(lab.store.repair()), alerts.extend
    )
    refresh(scheduler.check, wait=60_000_000)
    assert scheduler()
    assert not scheduler()
    assert (alerts[0].resource, alerts[0].kind) == ("FeatureView/v", "repair")
    assert lab.store.get("svc", {"k": "a"})["values"] == {"v__y": 2}
    assert find_repairs(lab.store._transport.platform) == []


def test_a_refresh_that_would_empty_a_view_waits_for_force(tmp_path):
    lab = Lab(tmp_path).apply().load(row())
    lab.store.materialize("v")
    lab.store._transport.platform.lake().replace("lake.events", [], [])
    with pytest.raises(TondoError, match="--force"):
        lab.store.materialize("v", full=True)
    assert lab.store.get("svc", {"k": "a"})["values"] == {"v__y": 1}
    assert lab.store.materialize("v", force=True)["keys"] == 0


@pytest.mark.parametrize("feature", ["count()", "sum(col('x'))", "mean(col('x')).over(days(9000))"])
def test_more_before_images_than_rows_are_an_error(tmp_path, feature):
    lab = Lab(tmp_path).apply(feature, source="before_image='flag', available_at='known'")
    lab.load(row(), row(flag=True), row(flag=True, known=day(2))).store.materialize("v")
    assert lab.store.get("svc", {"k": "a"})["states"] == {"v__y": "error"}
    assert lab.store.join([{"k": "a", "t": day(9)}], "svc", time="t")["v__y"].to_pylist() == [None]


def test_a_request_does_not_revive_expired_events(tmp_path):
    lab = Lab(tmp_path).apply("count().including_request()", view="ttl=days(1)")
    lab.load(row(), row(2)).store.materialize("v")
    assert lab.store.get("svc", {"k": "a"})["values"] == {"v__y": 1}
    rows = [{"k": "a", "t": day(number)} for number in (3, 9)]
    assert lab.store.join(rows, "svc", time="t")["v__y"].to_pylist() == [3, 1]


def test_retention_deletes_a_duplicate_with_its_original(tmp_path):
    lab = Lab(tmp_path).apply("count().over(days(5))", source="event_id='s', keep=days(10)")
    recent = (TODAY - DAY).isoformat()
    lab.load(row(), row(t=recent), row(t=recent, s="b")).store.maintain()
    assert lab.store._transport.platform.lake().scan("lake.events")["s"].to_pylist() == ["b"]


def test_a_correction_in_a_database_reaches_a_derived_table(tmp_path):
    def run(sql):
        with duckdb.connect(tmp_path / "shop.db") as db:
            db.execute(sql)

    run("CREATE TABLE o AS SELECT TIMESTAMPTZ '2025-01-01 00:00:00Z' AS t, 10 AS x")
    more = (
        f"o = Source('o', at=Query('duckdb://{tmp_path}/shop.db', 'o'), event_time='t', "
        "schema=dict(t='time', x=int))\nd = Source('d', table='lake.d', event_time='t', "
        "derived=Select('FROM o', inputs=[o]))"
    )
    store = Lab(tmp_path).apply(more=more).store
    assert [store.derive("d", skip_check=True)["mode"] for _ in "12"] == ["full", "unchanged"]
    run("UPDATE o SET x = 1")
    store.derive("d", skip_check=True)
    assert store._transport.platform.lake().scan("lake.d")["x"].to_pylist() == [1]


@pytest.mark.parametrize("seed", range(3))
def test_a_before_image_counts_only_once_its_row_has_arrived(tmp_path, seed):
    random = Random(seed)
    lab = Lab(tmp_path).apply("sum(col('x'))", source="before_image='flag', available_at='known'")
    rows = [
        row(number, k=key, x=2.0**number, flag=flag, known=day(random.randrange(10, 20)))
        for key, number, flag in product("abc", range(1, 9), (False, True))
        if random.random() < 0.6
    ]
    for today in range(10, 20):
        if arrived := [each for each in rows if each["known"] == day(today)]:
            lab.load(*arrived).store.materialize("v", until=day(today + 1))
    for key, today in product("abc", (13, 16, 20)):
        known = [each for each in rows if each["k"] == key and each["known"] < day(today)]
        left = {each["x"] for each in known} - {each["x"] for each in known if each["flag"]}
        joined = lab.store.join([{"k": key, "t": day(today)}], "svc", time="t")
        assert joined["v__y"].to_pylist() == [sum(left) or None]
        if today == 20:
            assert lab.store.get("svc", {"k": key})["values"] == {"v__y": sum(left) or None}


@pytest.mark.parametrize(("date", "left"), [("2025-01-02", "evening"), ("2025-01-02Z", "night")])
def test_a_replaced_day_is_in_the_zone_of_its_source(tmp_path, date, left):
    lab = Lab(tmp_path).apply(source="times='America/New_York'")
    lab.load(row(t="2025-01-01 22:00", s="evening"), row(t="2025-01-02 22:00", s="night"))
    lab.load(row(t="2025-01-02 12:00", s="noon"), replace=date)
    assert {*lab.store._transport.platform.lake().scan("lake.events")["s"].to_pylist()} == {
        left,
        "noon",
    }


def test_a_schedule_renews_a_quiet_view_before_it_turns_stale(tmp_path):
    lab, clock = Lab(tmp_path).apply("count().over(days(4))").load(row()), ManualClock(0)
    platform, backlogs = replace(lab.store._transport.platform, clock=clock), []
    with platform.catalog() as catalog:
        for _ in range(3):
            backlogs.append(Backlogs(platform, catalog, ExternalChanges(platform)).for_view("v"))
            clock.advance(86_400_000_000)
    assert backlogs[0] == backlogs[1] != backlogs[2]


@pytest.mark.parametrize(("lateness", "chains"), [("days(1)", 3), ("None", 9)])
def test_previous_forgets_the_events_that_no_new_one_can_reach(tmp_path, lateness, chains):
    feature = "sum(previous(col('x'), by='s', within=days(2)))"
    lab = Lab(tmp_path).apply(feature, source=f"available_at='known', lateness={lateness}")
    platform = lab.load(*(row(n, s=str(n)) for n in range(1, 10))).store._transport.platform
    with Checkpoint(tmp_path / "checkpoint") as checkpoint:
        latest = LatestEvents(platform.library().view("v"), checkpoint, "v")
        latest.save_history(platform.lake().scan("lake.events"), parse_time(day(10)))
        assert len([*checkpoint.scan(latest.space)]) == chains


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("AS x FROM (SELECT * FROM orders)", "+ 1 AS x FROM (SELECT * FROM orders)"),
        ("AS x, note FROM orders", "AS x FROM orders"),
    ],
)
def test_dropping_an_input_column_that_a_model_ignores_keeps_it_current(tmp_path, old, new):
    schema = 'int, "note": str}, optional=["note"]'
    shop = LineageShop(tmp_path, ("int}", schema), ("AS x FROM orders", old))
    shop.train()
    assert "frozen" not in str({**shop.edit((schema, "int}"), (old, new))})
    shop.load(30, 28)
    shop.derive()
    shop.store.materialize("v")
    assert sum(each.values[0] for each in shop.online()) == sum(o["amount"] for o in shop.orders)


def test_the_gaps_between_splits_are_no_lost_rows(tmp_path):
    spine = 'Spine(orders, label=col("amount") > 500, label_delay=days(2))'
    shop = LineageShop(tmp_path, spine=spine)
    shop.train()
    shop.load(30, 27)
    assert "that the champion used" not in str({**shop.train()})

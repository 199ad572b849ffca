"""A project that uses ``previous()``, from its warnings to an erasure."""

from contextlib import closing

import orjson
import pytest

import tondo
from tests.support.app.direct_erasure import erase, parse_subject
from tondo.app.data.streams.service.event_intake import EventIntake
from tondo.app.data.streams.service.processors import open_processor
from tondo.app.installation.compose import open_platform

DEFINITIONS = """
import tondo.features as f

customer, shop = f.Entity("customer", key="customer"), f.Entity("shop", key="shop")
orders = f.Source("orders", table="lake.orders", stream="orders", event_time="t", partitions=2,
                  schema={"customer": str, "shop": str, "x": int, "t": "time"})
x = f.col("x")
buying = f.FeatureView("buying", entity=customer, source=orders, features={
    "old": f.last(f.previous(x, by="shop")),
    "moves": f.count().where(f.previous(f.col("shop")) == "s1"),
})
selling = f.FeatureView("selling", entity=shop, source=orders, features={
    "old": f.last(f.previous(x)), "returns": f.count(f.previous(x, by="customer")),
})
tiers = f.Source("tiers", table="lake.tiers", schema={"shop": str, "x": int})
tier = f.FeatureView("tier", entity=shop, source=tiers, features={"old": f.last(f.previous(x))})
"""
LEAVER = "the leaving customer"


def order(customer, x, day):
    return {"customer": customer, "shop": "s1", "x": x, "t": f"2025-01-0{day}T00:00:00Z"}


@pytest.fixture
def project(tondo_home, tmp_path):
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / "definitions.py").write_text(DEFINITIONS)
    return tmp_path / "shop"


def test_events_without_a_clear_order_are_reported(project):
    store = tondo.open()
    assert "can reorder an entity's events" in str(dict(store.apply(project)))
    assert "previous()" not in str(
        dict(store.ingest("orders", [order("c", 1, 1), order("c", 2, 2)]))
    )
    result = store.ingest("orders", [order("c", 1, 3), order("c", 2, 3)])
    assert "the same earlier event" in str(dict(result))


def test_the_previous_fact_is_the_one_that_won_the_last_load(project):
    store = tondo.open()
    store.apply(project)
    for x, expected in ((1, None), (2, 1)):
        store.ingest("tiers", [{"shop": "s1", "x": x}, {"shop": "s1", "x": -x}])
        store.materialize("tier")
        assert store.get("tier:*", {"shop": "s1"})["values"] == {"tier__old": expected}


def test_an_erased_event_is_nobodys_previous_event(project):
    store = tondo.open()
    store.apply(project)
    store.ingest("orders", [order("c1", 1, 1), order(LEAVER, 2, 2)])
    store.materialize("buying")
    store.materialize("selling")
    platform = open_platform(None)
    views = [view for view in platform.library().views() if view.source.stream]

    def push(event):
        EventIntake(platform).push("orders", orjson.dumps(event), False)
        for partition in range(2):
            with closing(open_processor(platform, views[0].source, views, partition)) as processor:
                processor.step()
                processor.land()
        return list(tondo.open().get("selling:*", {"shop": "s1"})["values"].values())

    def is_in_checkpoints():
        return any(LEAVER.encode() in p.read_bytes() for p in platform.home.stream.rglob("*.mdb"))

    assert push(order(LEAVER, 3, 3)) == [2, 1]
    assert is_in_checkpoints()
    subject = parse_subject(platform.library(), "customer", {"customer": LEAVER})
    assert erase(platform, platform.library(), subject, lambda *_: None)["complete"]
    assert not is_in_checkpoints()
    assert push(order("c1", 4, 4)) == [1, 1]


def test_an_erased_key_leaves_a_sequence_that_does_not_return_it(project):
    hidden = """f.FeatureView("recent", entity=shop, source=orders, features={
        "x": f.last_events(["customer", "x"], k=3)["x"]})"""
    (project / "definitions.py").write_text(f"{DEFINITIONS}recent = {hidden}")
    store = tondo.open()
    store.apply(project)
    store.ingest("orders", [order("c1", 1, 1), order(LEAVER, 2, 2)])
    store.materialize("recent")
    assert store.get("recent:x", {"shop": "s1"})["values"] == {"recent__x": [2, 1]}
    platform = open_platform(None)
    subject = parse_subject(platform.library(), "customer", {"customer": LEAVER})
    assert erase(platform, platform.library(), subject, lambda *_: None)["complete"]
    assert tondo.open().get("recent:x", {"shop": "s1"})["values"] == {"recent__x": [1]}

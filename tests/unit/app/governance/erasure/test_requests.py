"""Pending requests, and the values of other entities during and after an erasure."""

from __future__ import annotations

import pickle
import subprocess
import sys
from collections import Counter
from datetime import UTC, datetime
from random import Random

import orjson
import pytest

import tondo as api
from tests.support.app.erasure_world import held
from tondo.app.cluster.lifecycle.service.loop.erasures import ErasureScheduler
from tondo.app.data.streams.service.event_intake import EventIntake
from tondo.app.errors import Conflict, Unavailable
from tondo.app.governance.erasure.service import locations, stale_views
from tondo.app.governance.erasure.service.proof import read_proofs
from tondo.app.governance.erasure.service.runtime import ErasureRuntime
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.installation.pending_erasures import read_pending, runner_lock
from tondo.features.definitions.library import resolve
from tondo.features.durations import HOUR
from tondo.features.online.lmdb import LmdbStore
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.reader import FeatureReader
from tondo.features.testing import ManualClock

pytestmark = pytest.mark.thorough

DEFINITIONS = """
import tondo.features as f

customer, shop = f.Entity("customer", key="customer"), f.Entity("shop", key="shop", type=int)
pair = f.Entity("pair", key=("shop", "customer"), type=(int, str))
orders = f.Source("orders", table="lake.orders", stream="orders", event_time="t",
                  schema={"customer": str, "shop": int, "t": "time"})
buying = f.FeatureView("buying", entity=customer, source=orders, features={"n": f.count()})
pairs = f.FeatureView("pairs", entity=pair, source=orders, features={"n": f.count()})
selling = f.FeatureView("selling", entity=shop, source=orders, features={"n": f.count()})
buyers = f.FeatureView("buyers", entity=shop, source=orders,
                       features={"by": f.count().by("customer")})
"""
LEAVERS = [f"leaving-customer-{number}" for number in range(40)]
CUSTOMERS, SHOPS = [*LEAVERS, *(f"staying-{number}" for number in range(40))], range(30)
ERASE = ("features", "erase", "customer", "--yes", "-o", "json")
PAIRS = [{"customer": customer, "shop": shop} for customer in CUSTOMERS for shop in SHOPS]
ORDERS = Random(3).choices(PAIRS, k=120)
KEPT = [order for order in ORDERS if order["customer"] not in LEAVERS]
SHOPS_OF_LEAVERS = {order["shop"] for order in ORDERS if order not in KEPT}
VIEWS = ("buying", "pairs", "selling", "buyers")


@pytest.fixture
def platform(tondo_home, tmp_path):
    """Views with some of the orders in their tails, and the others in their heads."""
    project, store = tmp_path / "shop", api.open()
    project.mkdir()
    (project / "definitions.py").write_text(DEFINITIONS)
    store.apply(project)
    store.ingest("orders", [{**order, "t": "2025-01-01T00:00:00Z"} for order in ORDERS[:80]])
    for view in (*VIEWS, "buyers"):
        store.materialize(view)
    store.ingest("orders", [{**order, "t": now()} for order in ORDERS[80:]], stream=True)
    return open_platform(None)


@pytest.fixture
def keys(tmp_path):
    (path := tmp_path / "keys.csv").write_text("\n".join(["customer", *LEAVERS]))
    return path


def now():
    return datetime.now(UTC).isoformat()


def open_reader(platform, view, store=None, **options):
    plan, store = resolve(platform.library(), f"{view}:*"), store or platform.online()
    return FeatureReader(plan, store, cache_us=HOUR, clock=platform.clock, **options)


def read(platform, view, reader=None):
    """The view's value for every pair of a customer and a shop."""
    reader = reader or open_reader(platform, view)
    reader.set_mask(read_pending(platform.home).mask())
    rows = reader.read(PAIRS, [platform.clock.now()] * len(PAIRS))
    convert = (lambda value: dict(value or ())) if view == "buyers" else int
    return ["error" if "error" in row.states else convert(row.values[0]) for row in rows]


def expected(view, orders, failing_shops=()):
    names = {"buying": ["customer"], "pairs": ["customer", "shop"]}.get(view, ["shop"])
    values = []
    for pair in PAIRS:
        customers = [o["customer"] for o in orders if all(o[n] == pair[n] for n in names)]
        value = Counter(customers) if view == "buyers" else len(customers)
        values.append("error" if pair["shop"] in failing_shops else value)
    return values


def assert_erased(platform):
    for view in VIEWS:
        assert read(platform, view) == expected(view, KEPT), view
    assert held(platform.home.root, "leaving-customer") == []


def back_up(folder):
    """Uses another process, because LMDB cannot open a file twice in this one."""
    subprocess.run([sys.executable, "-m", "tondo", "backup", folder], check=True, timeout=120)


def fail(*_):
    raise Unavailable("the disk is full", "")


class UnreachableStore(MemoryStore):
    read = fail


def test_pending_keys_are_hidden_and_then_erased_together(platform, tondo, keys, tmp_path):
    readers = {view: open_reader(platform, view) for view in VIEWS}
    for view, reader in readers.items():
        assert read(platform, view, reader) == expected(view, ORDERS)
    keys.write_text("\n".join(["customer", *LEAVERS[1:]]))
    options = (f"--keys={keys}", f"--key=customer={LEAVERS[0]}")
    ids = [tondo(*ERASE, option, "--no-wait").data["erasure"] for option in options]
    assert [row["state"] for row in tondo("features", "erasures", "-o", "json").data] == [
        "pending"
    ] * 2
    for view, failing_shops in {"buying": (), "pairs": (), "buyers": SHOPS_OF_LEAVERS}.items():
        in_outage = open_reader(platform, view, UnreachableStore(), snapshot=platform.online())
        for reader in (readers[view], readers[view], in_outage):
            assert read(platform, view, reader) == expected(view, KEPT, failing_shops)
    assert api.open().get("buying:*", {"customer": LEAVERS[1]})["values"] == {"buying__n": 0}
    event, intake = {**PAIRS[0], "t": now()}, EventIntake(platform)
    receipt = intake.push("orders", orjson.dumps(event), False)
    assert (receipt["events"], receipt["dropped"], receipt["partitions"]) == (0, 1, [])
    with pytest.raises(Conflict, match="must finish first"):
        api.open().join([{"customer": LEAVERS[0], "event_time": now()}], "buying:*")
    with pytest.raises(Conflict, match="must finish first"):
        api.open().ingest("orders", [event])

    back_up(tmp_path / "backups")
    result = tondo("features", "erasures", "--resume")
    assert result.code == 0, result.out + result.err
    proofs = [(p["batch"], p["rebuiltViews"]) for p in read_proofs(platform.home.erasures)]
    assert proofs == [(ids, ["buyers", "selling"])] * 2
    assert read(platform, "buyers", readers["buyers"]) == expected("buyers", KEPT)
    assert_erased(platform)
    assert held(tmp_path / "backups", "leaving-customer") == []


def test_a_cleaned_backup_has_the_right_values(platform, tondo, keys, tmp_path):
    assert tondo(*ERASE, "--keys", keys, "--dry-run").data["otherViews"] == ["buyers", "selling"]
    back_up(tmp_path / "backups")
    proof = tondo(*ERASE, "--keys", keys).data
    assert (proof["left"], proof["keys"], proof["materializeAgain"]) == ([], len(LEAVERS), [])
    assert_erased(platform)
    result = tondo("restore", tmp_path / "backups")
    assert (result.code, proof["erasure"] in result.out) == (0, False), result.out
    assert_erased(open_platform(None))


def test_incomplete_cells_are_errors_until_they_are_rebuilt(platform, tondo, keys, tmp_path):
    """Also after a rollback and a restore."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(stale_views, "_rebuild", fail)
        result = tondo(*ERASE, "--keys", keys)
    assert (result.code, result.data["materializeAgain"]) == (1, ["buyers", "selling"])
    with_errors = expected("buyers", KEPT, SHOPS_OF_LEAVERS)
    assert read(platform, "buyers") == with_errors
    view = api.open().materialize("buyers")["view"]
    assert read(platform, "buyers") == expected("buyers", KEPT)
    platform.online().publish(platform.online().versions(view)[1])
    assert read(platform, "buyers") == with_errors
    back_up(tmp_path / "backups")
    assert "materialize buyers --full" in tondo("restore", tmp_path / "backups").out
    assert read(platform, "buyers") == with_errors
    assert tondo(*ERASE, "--keys", keys).data["rebuiltViews"] == ["buyers", "selling"]
    assert_erased(platform)
    assert len(platform.online().versions(view)) == 1


def test_a_failed_request_stays_hidden_and_is_retried_later(platform, tondo, keys):
    clock, starts = ManualClock(platform.clock.now()), []
    schedule = ErasureScheduler(platform.home, clock, lambda: not starts.append(1))
    assert not schedule()
    assert tondo(*ERASE, "--keys", keys, "--no-wait").code == 0
    with runner_lock(platform.home):
        assert not schedule()
    assert schedule()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(locations, "erase_from_online_store", fail)
        assert tondo("features", "erasures", "--resume").code == 1
    assert "the disk is full" in tondo("features", "erasures").out
    assert read(platform, "buying") == expected("buying", KEPT)
    for count in (1, 2):
        with pytest.raises(Unavailable, match="has failed"):
            schedule()
        assert len(starts) == count
        clock.advance(HOUR)
    assert tondo(*ERASE, "--keys", keys).code == 0
    assert not schedule()
    assert_erased(platform)


JOINED_DEFINITIONS = """
latest = f.FeatureView("latest", entity=shop, source=orders,
                       features={"buyer": f.last(f.col("customer"))})
visits = f.Source("visits", table="lake.visits", stream="visits", event_time="t", joins=[latest],
                  schema={"shop": int, "t": "time"})
visiting = f.FeatureView("visiting", entity=shop, source=visits,
                         features={"buyer": f.last(f.col("latest__buyer"))})
"""


def test_a_key_that_a_stream_joined_leaves_no_trace(platform, tondo, keys, tmp_path, monkeypatch):
    """Checkpoint snapshots hold it too, and other nodes clean theirs from a pickled survey."""
    monkeypatch.setenv("TONDO_STREAM_CHECKPOINT_DIR", str(tmp_path / "checkpoints"))
    monkeypatch.setattr(
        ErasureRuntime,
        "run_on_other_nodes",
        lambda _, action: [pickle.loads(pickle.dumps(action))()],
    )
    store = api.open()
    (tmp_path / "shop/definitions.py").write_text(DEFINITIONS + JOINED_DEFINITIONS)
    store.apply(tmp_path / "shop")
    store.ingest("visits", [{"shop": 99, "t": now()}], stream=True)
    store.materialize("visiting")
    for customer in ("staying", LEAVERS[0]):
        store.ingest("orders", [{"customer": customer, "shop": 99, "t": now()}], stream=True)
    store.ingest("visits", [{"shop": 99, "t": now()}], stream=True)
    assert store.get("visiting:*", {"shop": 99})["values"] == {"visiting__buyer": LEAVERS[0]}
    assert held(platform.home.snapshots / "visits", LEAVERS[0])
    result = tondo(*ERASE, "--keys", keys)
    assert result.code == 0, result.out + result.err
    assert store.get("visiting:*", {"shop": 99})["values"] == {"visiting__buyer": "staying"}
    assert held(platform.home.root, "leaving-customer") == []


@pytest.mark.parametrize("is_live", [True, False])
def test_outage_snapshots_keep_all_other_entities(platform, tondo, keys, monkeypatch, is_live):
    store, cut = LmdbStore(platform.home.outage), platform.clock.now()
    monkeypatch.setattr(Platform, "outage_store", lambda _: store)
    monkeypatch.setattr(ErasureRuntime, "is_live", is_live)
    for view in VIEWS:
        materialize(platform.library().view(view), platform.lake(), store, cut, now=cut)
    assert tondo(*ERASE, "--keys", keys).code == 0
    for view in VIEWS:
        reader = open_reader(platform, view, UnreachableStore(), snapshot=store)
        assert read(platform, view, reader) == expected(view, KEPT)

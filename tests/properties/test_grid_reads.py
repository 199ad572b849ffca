"""On a grid, a response at level 0 equals the join at its grid time, whatever was loaded when."""

import random
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from tests.support.app.lineage_shop import KEYS, LineageShop
from tondo.app.client.local import local_store
from tondo.app.installation.freshness_file import read_freshness
from tondo.app.serving.edge.service.model_file import ModelFile
from tondo.features.durations import HOUR
from tondo.features.online.freshness import Freshness
from tondo.features.online.grid_reader import GridReader
from tondo.features.online.reads.staleness import LatestFreshness
from tondo.features.testing import ManualClock

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("reported")]
SPINE = (
    'Spine(orders, every=days(1), label=Label(orders, count(), within=days(1), on="cid")), '
    'answer="value"'
)
EDITS = ("source=clean", "source=orders"), ('sum(col("x"))', 'sum(col("amount"))')


@pytest.mark.parametrize("seed", range(2))
def test_unmarked_values_are_those_of_the_grid_time(tmp_path, seed):
    rng, shop = random.Random(seed), LineageShop(tmp_path, *EDITS, spine=SPINE)
    shop.load(30, 0)
    shop.train()
    clock = ManualClock(shop.platform.clock.now())
    platform, plan = replace(shop.platform, clock=clock), shop.package().plan
    store, files, rows = local_store(platform), [], [{"cid": key} for key in KEYS]
    store.materialize("v")

    def now():
        return datetime.fromtimestamp(clock.now() / 1e6, UTC)

    def check(reads, freshness, *, is_complete):
        reader = GridReader(plan, reads, cache_us=0, clock=clock, freshness=freshness)
        day = now().replace(hour=0, minute=0, second=0, microsecond=0)
        for key, served in zip(KEYS, reader.read(rows, [clock.now()] * len(rows)), strict=True):
            known = (each for each in shop.orders if each["cid"] == key and each["ts"] < day)
            if is_complete or (served.substitutes, served.states) == (["none"], ["value"]):
                assert served.values == [sum(each["amount"] for each in known)]
                assert served.substitutes == ["none"]

    for number in range(30):
        action = rng.choice(["wait", "wait", "load", "load", "materialize", "repair", "export"])
        if action == "wait":
            clock.advance(rng.choice([1, 7, 15, 30]) * HOUR)
        elif action == "load":
            time = now() - timedelta(hours=rng.choice([0.1, 5, 20, 70]))
            shop.orders.append({"cid": rng.choice(KEYS), "ts": time, "amount": 1 + number})
            store.ingest("orders", shop.orders[-1:])
            if time < files[-1][1] if files else False:  # a file cannot learn of a late row
                files.pop()[0].close()
        elif action == "materialize":
            store.materialize("v")
        elif action == "repair":
            store.repair()
        else:
            path = tmp_path / f"{number}.tondo"
            store.export_model("p.m@champion", path, features="all")
            while files:
                files.pop()[0].close()
            files.append((ModelFile(path), now()))
        freshness = LatestFreshness(Freshness(read_freshness(platform.home)))
        check(platform.online(), freshness, is_complete=action in ("materialize", "repair"))
        for file, _ in files:
            check(file.features, file.freshness(10_000 * HOUR), is_complete=action == "export")
    for file, _ in files:
        file.close()

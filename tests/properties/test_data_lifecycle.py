"""In any order of changes, the champion gets the inputs that it was trained on.

No erased row is ever joined or served, although every file that is loaded still has it.
"""

import copy
import json
import random
import shutil
import subprocess
import sys
from collections import Counter
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.app.lineage_shop import DAY, KEYS, TODAY, LineageShop, is_returned
from tondo.features.derived.side_tables import locate_plan
from tondo.features.offline.join import create_local_join

QUERIES = {
    "amount * 1 AS x": lambda amount: amount,
    "amount * 1 AS x, -amount AS unread": lambda amount: amount,
    "amount * 3 AS x": lambda amount: amount * 3,
    "amount / 2 AS x": lambda amount: amount / 2,
}
AGGREGATIONS = {"sum": sum, "max": max}
STEPS = [
    "load",
    "late_rows",
    "correct",
    "edit_view",
    "edit_sql",
    "edit_sql",
    "derive",
    "derive",
    "materialize",
    "materialize",
    "train",
    "promote",
    "erase",
    "undo",
    "back_up",
    "restore",
    "reload",
    "add_source",
    "rename_key",
]


@dataclass
class Expected:
    """The reference: which orders each copy has seen, and how each version is defined."""

    queries: list = field(default_factory=lambda: ["amount * 1 AS x"])
    aggregation: str = "sum"
    days_ago: int = 30
    versions: list = field(default_factory=list)
    champion: int = 0
    changes: list = field(default_factory=list)
    """The orders after each change, and a time at which it was complete."""
    derived: int = 0
    online: int = 0
    is_derived: bool = True
    copies: list = field(default_factory=list)
    """The sources that were added later."""


@dataclass
class Copy:
    """An export of the orders, which is read in place or loaded. It has the erased ones too."""

    name: str
    is_external: bool
    orders: list
    key: str = "cid"

    def definition(self, folder):
        place = f"at=Parquet({str(self.path(folder))!r}), " if self.is_external else ""
        place = place or f'table="lake.{self.name}", '
        return (
            f'{self.name} = FeatureView("{self.name}", entity=customer,'
            f' key={{"cid": "{self.key}"}},'
            f' features={{"n": count()}}, source=Source("{self.name}", {place}event_time="ts",'
            f' schema={{"{self.key}": str, "ts": "time"}}))\n'
        )

    def path(self, folder):
        return folder / f"{self.name}.parquet"

    def write(self, folder):
        rows = [{self.key: row["cid"], "ts": row["ts"]} for row in self.orders]
        pq.write_table(pa.Table.from_pylist(rows), self.path(folder))


class Machine:
    def __init__(self, folder, seed):
        # An erasure can take the newest labels, which moves the test period back. It must still
        # have enough rows that the champion has not seen.
        self.shop, self.random = LineageShop(folder, test_days=10), random.Random(seed)
        self.state = Expected()
        self.erased_keys, self.erased_orders = [], []
        self.note_change()
        self.train()
        self.back_up()

    def note_change(self):
        self.erased_orders += [row for row in self.shop.orders if row["cid"] in self.erased_keys]
        self.shop.orders = [row for row in self.shop.orders if row["cid"] not in self.erased_keys]
        self.state.changes.append((self.shop.orders, datetime.now(UTC)))

    def load(self):
        self.state.days_ago -= 2
        self.shop.load(self.state.days_ago + 2, self.state.days_ago)
        self.note_change()

    def late_rows(self):
        self.shop.load(50, 49, step=2)
        self.note_change()

    def correct(self):
        day = (TODAY - self.random.randrange(40, 70) * DAY).date()
        rows = [
            row | {"amount": row["amount"] + 1_000}
            for row in self.shop.orders
            if row["ts"].date() == day
        ]
        self.shop.store.ingest("orders", rows, replace=str(day))
        self.shop.orders = [*rows, *(row for row in self.shop.orders if row["ts"].date() != day)]
        self.note_change()

    def reload(self):
        export = [*self.shop.orders, *self.erased_orders]
        result = self.shop.store.ingest("orders", export, replace="all")
        assert result.get("erased", 0) == len(self.erased_orders)
        self.note_change()

    def add_source(self):
        copies, orders = self.state.copies, [*self.shop.orders, *self.erased_orders]
        copies.append(Copy(f"copy{self.random.getrandbits(32)}", len(copies) % 2 == 0, orders))
        self.shop.text += copies[-1].definition(self.shop.folder)
        self.publish(copies[-1])

    def rename_key(self):
        if not self.state.copies:
            self.add_source()
        for each in self.state.copies:
            old = each.definition(self.shop.folder)
            each.key += "_new"
            self.shop.edit((old, each.definition(self.shop.folder)), apply=False)
            each.write(self.shop.folder)
        for each in self.state.copies:
            self.publish(each)

    def publish(self, source):
        source.write(self.shop.folder)
        self.shop.edit()
        if not source.is_external:
            self.shop.store.ingest(source.name, source.path(self.shop.folder), replace="all")
        self.shop.store.materialize(source.name)

    def edit_view(self):
        old = self.state.aggregation
        (self.state.aggregation,) = AGGREGATIONS.keys() - {old}
        self.shop.edit((f"{old}(col", f"{self.state.aggregation}(col"))

    def edit_sql(self):
        self.use_query(
            self.random.choice([q for q in QUERIES if q != self.state.queries[-1]]), apply=True
        )

    def undo(self):
        if len(self.state.queries) > 1:
            generation = self.shop.store.resource("Source", "clean")["metadata"]["generation"]
            self.shop.store.undo("Source", "clean", generation - 1)  # also after an undo
            self.use_query(self.state.queries[-2], apply=False)

    def use_query(self, query, apply):
        self.shop.edit((self.state.queries[-1], query), apply=apply)
        self.state.queries.append(query)
        self.state.is_derived = False

    def derive(self):
        self.shop.derive()
        self.state.derived, self.state.is_derived = len(self.state.changes) - 1, True

    def materialize(self):
        if not self.state.is_derived:
            self.derive()
        self.shop.store.materialize("v")
        self.state.online = self.state.derived

    def train(self):
        self.derive()
        assert "could not be compared" not in str({**self.shop.train()})
        self.state.champion = len(self.state.versions)
        self.state.versions.append((self.state.queries[-1], self.state.aggregation))
        rows = self.shop.training_rows()
        assert len(rows) > 100
        assert [row["__label"] for row in rows] == [is_returned(row["ts"]) for row in rows]
        self.materialize()

    def promote(self):
        self.state.champion = self.random.randrange(len(self.state.versions))
        self.shop.store.promote(f"p.m:{self.state.champion + 1}", reason="test", force=True)
        self.derive()
        self.materialize()

    def erase(self):
        self.erased_keys.append(key := self.random.choice(self.shop.orders)["cid"])
        erase = "features", "erase", "customer", "--key", f"cid={key}", "--yes", "-o", "json"
        left = json.loads(self.command(*erase, check=False))["left"]
        assert all("delete them at the source" in each for each in left), left
        self.note_erasure()

    def note_erasure(self):
        self.note_change()
        self.state.derived = self.state.online = len(self.state.changes) - 1
        self.state.is_derived = True

    def back_up(self):
        """Moves the backup out of the reach of erasures."""
        self.command("backup", str(self.shop.folder / "backups"))
        folder = (self.shop.folder / "backups").rename(self.shop.folder / f"{self.random.random()}")
        self.backup = folder, copy.deepcopy(self.state), self.shop.text, self.shop.orders

    def restore(self):
        folder, state, self.shop.text, self.shop.orders = self.backup
        self.state = copy.deepcopy(state)
        for each in self.state.copies:
            each.write(self.shop.folder)
        # A restore remembers where the backup is, and the next erasure would clean it there.
        self.command("restore", str(shutil.copytree(folder, self.shop.folder / "fetched")))
        for leftover in (*self.shop.folder.glob("home.before-*"), self.shop.folder / "fetched"):
            shutil.rmtree(leftover)
        self.shop.open()
        self.shop.edit(apply=False)
        if any(row["cid"] in self.erased_keys for row in self.shop.orders):
            self.note_erasure()

    def command(self, *arguments, check=True):
        command = [Path(sys.executable).with_name("tondo"), *arguments]
        return subprocess.run(command, check=check, stdout=subprocess.PIPE).stdout

    def reference(self, change, before):
        query, aggregation = self.state.versions[self.state.champion]
        rows = [row for row in self.state.changes[change][0] if row["ts"] < before]
        groups = (
            [QUERIES[query](row["amount"]) for row in rows if row["cid"] == key] for key in KEYS
        )
        return [AGGREGATIONS[aggregation](values) if values else None for values in groups]

    def check(self):
        shop, state, now = self.shop, self.state, datetime.now(UTC)
        served = shop.online()
        cut = datetime.fromtimestamp(served[0].positions["v"].cut / 1e6, UTC)
        expected = self.reference(state.online, cut)
        assert [row.values[0] for row in served] == expected
        with shop.export() as model:
            answers = [model.predict({"cid": key}, explain=True) for key in KEYS]
            assert [each["provenance"][0]["v__x"]["value"] for each in answers] == expected
            current_at = datetime.fromisoformat(model.exported_at)
        if missed := state.changes[state.online + 1 :]:
            assert max(cut, current_at) <= missed[0][1], "a copy claims a change that it lacks"
        elif expected == self.reference(state.online, now):
            assert answers[0]["degradation"] == {"level": 0, "features": {}}, "quiet is not stale"
            assert {each["degradation"]["level"] for each in answers} == {0}
        self.check_batch(self.reference(state.derived, now), now)
        for source in state.copies:
            self.check_copy(source, now)

    def check_copy(self, source, now):
        counts = Counter(row["cid"] for row in source.orders if row["cid"] not in self.erased_keys)
        store, feature = self.shop.store, f"{source.name}:n"
        joined = store.join([{"cid": key, "event_time": now} for key in KEYS], feature)
        served = [store.get(feature, {"cid": key})["values"] for key in KEYS]
        expected = [counts[key] for key in KEYS]
        assert joined[f"{source.name}__n"].to_pylist() == expected
        assert [value for values in served for value in values.values()] == expected

    def check_batch(self, expected, now):
        shop, package, lake = self.shop, self.shop.package(), self.shop.platform.lake()
        rows = pa.table({"cid": KEYS, "event_time": [now] * len(KEYS)})
        spine, joined = shop.folder / "rows.parquet", shop.folder / "joined.parquet"
        pq.write_table(rows, spine)
        create_local_join(lake)(
            locate_plan(lake, package.plan), spine, joined, time_column="event_time"
        )
        assert pq.read_table(joined)["v__x"].to_pylist() == expected
        scores = package.open_runtime().predict(package.prepare([[value] for value in expected]))
        predictions = shop.store.predict_rows("p.m@champion", rows)["prediction"]
        assert predictions.to_pylist() == pytest.approx(scores)


@pytest.mark.thorough
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.release) for n in range(1, 5))]
)
def test_the_champions_inputs_equal_the_reference_after_every_step(
    tmp_path, reported, monkeypatch, seed
):
    monkeypatch.setenv("TONDO_HOME", str(tmp_path / "home"))
    machine = Machine(tmp_path, seed)
    # Whatever the order has been, each way back is tried after an erasure that a backup lacks.
    returns = ["back_up", "erase", "reload", "add_source", "rename_key", "restore", "reload"]
    for step in [*machine.random.sample(2 * STEPS, 2 * len(STEPS)), *returns]:
        print(step)
        getattr(machine, step)()
        machine.check()

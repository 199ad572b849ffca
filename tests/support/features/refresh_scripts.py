"""Random sequences of loads, refreshes, rollbacks, erasures and crashes, checked by the oracle."""

import math
import random
from collections import Counter
from dataclasses import replace

import pyarrow.compute as pc
import pytest

from tests.support.features.history import SCHEMA, same, views
from tests.support.features.oracle import answer, counting
from tondo.features import Source, col, count, mean
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.library import Library, resolve
from tondo.features.durations import Duration
from tondo.features.offline.lake import Condition, source_table_spec
from tondo.features.online.loading.cell_errors import CellErrors
from tondo.features.online.materialize import materialize
from tondo.features.online.reader import FeatureReader
from tondo.features.online.view_ids import view_id
from tondo.features.testing import ManualClock
from tondo.features.values.keys import key_bytes

FLOATS = [
    None,
    0.0,
    -0.0,
    0.1,
    1e300,
    -1e300,
    5e-324,
    math.nan,
    math.inf,
    *map(float, range(-9, 9)),
]
ENTITIES = [f"e{number}" for number in range(16)]
STEPS = {"load": 8, "backfill": 4, "repeat": 4, "refresh": 12, "replace": 1, "compact": 2,
         "roll_back": 2, "erase": 1, "crash": 2}  # fmt: skip


class Crash(BaseException):
    """Stands in for a killed process."""


def make_view(seed):
    rng = random.Random(seed)
    source = Source(f"s{seed}", table=f"lake.s{seed}", event_time="at", available_at="known",
                    schema={**SCHEMA, "was": bool}, sequence="seq")  # fmt: skip
    if seed % 4 == 3:
        features = {
            "n": count().over(12_000),
            "mean": mean(col("x")),
            "of_u": count().where(col("s") == "u"),
        }
        return replace(
            views(source)[1], source=replace(source, before_image="was"), features=features
        )
    event_id, lateness = rng.choice([None, "id", "id", ("id", "b")]), rng.choice([None, 7_000])
    source = replace(source, duplicates_within=Duration(2_500) if seed % 3 == 2 else None)
    view = views(replace(source, event_id=event_id, lateness=lateness))[seed % 2]
    if seed % 5 < 2:  # cells of such views are merged in C
        aggregations = view.aggregations.items()
        features = {n: a for n, a in aggregations if not a.kind.startswith(("top", "approx"))}
        return replace(view, features=features)
    return view


class RefreshScript:
    """Keeps the table's rows as a plain list, and a copy of that list for each version."""

    steps = STEPS

    def __init__(self, seed, lake, store):
        self.rng, self.lake, self.store = random.Random(seed), lake, store
        self.view = make_view(seed)
        self.source, self.name = self.view.source, view_id(self.view)
        plan = resolve(Library.from_definitions([self.view]), f"{self.view.name}:*")
        self.plan = replace(plan, clock="replay")
        self.rows, self.rows_by_version, self.corrected = [], {}, set()
        self.now, self.outcomes = 20_000, Counter()
        lake.create(source_table_spec(self.source))

    def run(self, steps):
        """Returns how often each kind of load happened: "incremental", or a full load's reason."""
        self.append([self.event(self.rng.randrange(self.now)) | {"a": a} for a in ENTITIES * 2])
        self.refresh()
        for name in self.rng.choices(list(self.steps), list(self.steps.values()), k=steps):
            getattr(self, name)()
            if name in ("refresh", "roll_back", "erase", "crash"):  # these write to the store
                self.check()
        return self.outcomes

    def event(self, known):
        pick = self.rng.choice
        id_count = 12 if self.source.duplicate_window else 10**6  # few ids form chains of copies
        return {
            "a": pick([*ENTITIES[:3] * 6, *ENTITIES, "new", None]), "b": pick([0, 0, 0, 1, None]),
            "x": pick(FLOATS), "n": pick([None, 2**62, *range(-9, 9)]), "s": pick(["u", "v", None]),
            "vector": pick([None, [], [pick(FLOATS), 1.0]]), "seq": pick([None, 0, 1]),
            "id": pick([None, *[f"i{self.rng.randrange(id_count)}"] * 5]), "was": False,
            "at": known - pick([0, 0, 500, 3_000, 8_000, -1_000, -6_000]), "known": known,
        }  # fmt: skip

    def append(self, rows):
        self.lake.append(self.source.table, events_table(self.source, rows))
        self.rows += rows

    def load(self):
        self.append([self.event(self.now + 500 * self.rng.randrange(5)) for _ in range(3)])

    def backfill(self):
        self.append([self.event(self.now - 500 * self.rng.randrange(1, 20))])

    def repeat(self):
        """Adds a copy or a rival of a row, or corrects the row."""
        row = self.rng.choice(self.rows)
        if self.source.before_image is None:
            known = self.rng.choice([row["known"] - 1, row["known"], self.now, self.now])
            rival = self.event(known) | {"id": row["id"], "b": row["b"]}
            self.append([self.rng.choice([dict(row), row | {"x": 3.0}, rival, rival])])
        elif not row["was"] and repr(row) not in self.corrected:
            self.corrected.add(repr(row))
            later = row | {"known": row["known"] + self.rng.choice([1, 9_000])}
            self.append([later | {"was": True}, later | {"x": self.rng.random()}])

    def replace(self):
        entity = self.rng.choice(ENTITIES)
        old_rows = [row for row in self.rows if row["a"] == entity]
        new_rows = [self.event(self.now - 1) | {"a": entity}, *self.rng.choice([old_rows, []])]
        where = [Condition("a", "==", entity)]
        self.lake.replace(self.source.table, where, events_table(self.source, new_rows))
        self.rows = [row for row in self.rows if row["a"] != entity] + new_rows

    def compact(self):
        self.lake.compact(self.source.table)

    def refresh(self):
        self.now += self.rng.choice([0, 500, 1_000, 2_500])
        cut = self.now - self.rng.choice([0] * 15 + [3_000])
        outcome = materialize(self.view, self.lake, self.store, cut, now=self.now)
        self.remember(outcome.version)
        keys = {self.key(row) for row in self.rows_by_version[outcome.version]}
        assert outcome.keys == sum(None not in key for key in keys)
        kind = outcome.full_load_reason if outcome.updated_keys is None else "incremental"
        self.outcomes[kind.replace(self.source.table, "T")] += 1

    def remember(self, version):
        rows = [row for row in self.rows if row["known"] < version.cut]
        self.rows_by_version[version] = counting(self.plan.views[0], rows)

    def roll_back(self):
        self.store.publish(self.store.versions(self.name)[-1])

    def erase(self):
        entity = self.rng.choice(ENTITIES)
        self.lake.erase(
            self.source.table, ["a"], lambda rows: pc.equal(rows["a"], entity).fill_null(False)
        )
        self.store.erase(self.name, {key_bytes(self.key({"a": entity, "b": b})) for b in (0, 1)})
        for rows in (self.rows, *self.rows_by_version.values()):
            rows[:] = [row for row in rows if row["a"] != entity]

    def crash(self):
        """Fails a refresh while it writes its cells, or just before it publishes them."""

        def fail(*args):
            raise Crash

        def fail_while_writing(errors, view, cut, cells):
            yield from cells
            raise Crash

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(self.store, "publish", fail)
            if self.rng.choice([False, True]):
                patch.setattr(CellErrors, "count", fail_while_writing)
            with pytest.raises(Crash):
                materialize(self.view, self.lake, self.store, self.now, now=self.now)

    def key(self, row):
        return tuple(row[name] for name in self.view.entity.keys)

    def check(self):
        version, (view_plan,) = self.store.versions(self.name)[0], self.plan.views
        query_time = version.cut + self.rng.choice([0, 0, 1_000, 7_000])
        keys = sorted({self.key({"a": a, "b": b}) for a in (*ENTITIES, "new") for b in (0, 1)})
        requests = [dict(zip(self.view.entity.keys, key, strict=True)) for key in keys]
        reader = FeatureReader(self.plan, self.store, cache_us=0, clock=ManualClock(self.now))
        for key, served in zip(keys, reader.read(requests, [query_time] * len(keys)), strict=True):
            rows = [row for row in self.rows_by_version[version] if self.key(row) == key]
            expected = answer(view_plan, rows, key, query_time)
            for output, value, state in zip(
                self.plan.outputs, served.values, served.states, strict=True
            ):
                expected_value, expected_state = expected[output.ref.partition(":")[2]]
                assert same(value, expected_value), (key, output.ref, value, expected_value)
                # Online, an entity is already known if its only events are in the future.
                assert state == expected_state or (state, expected_state) == ("empty", "absent")

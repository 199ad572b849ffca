"""Whatever another tool does to its table, online values equal the oracle's after a refresh."""

import itertools
from collections import Counter
from dataclasses import replace

import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.changing_tables import CHANGING_TABLES
from tests.support.features.refresh_scripts import ENTITIES, RefreshScript
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.library import Library, resolve
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.tables.added_rows import cancel_rewrites
from tondo.features.offline.tables.changes import Changes
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.view_ids import view_id

APPENDS = ["load", "backfill", "repeat", "wait"]
REWRITES = ["merge", "delete", "overwrite", "compact", "restore"]


class ExternalScript(RefreshScript):
    """Rows have a unique column ``uid``, which the source does not declare."""

    def __init__(self, seed, kind, folder):
        super().__init__(seed, MemoryLake(), MemoryStore())
        self.uids, self.past = itertools.count(), []
        self.table = CHANGING_TABLES[kind](folder, self.to_arrow([]).schema)
        self.is_versioned = kind in ("iceberg", "delta")
        self.source = replace(self.source, table="", at=self.table.at)
        self.view = replace(self.view, source=self.source)
        plan = resolve(Library.from_definitions([self.view]), f"{self.view.name}:*")
        self.name, self.plan = view_id(self.view), replace(plan, clock="replay")

    def run(self, rounds):
        self.append([self.event(self.rng.randrange(self.now)) | {"a": a} for a in ENTITIES * 3])
        self.refresh()
        names = [*APPENDS * 2, *REWRITES, "merge", "expire"] * rounds
        self.rng.shuffle(names)
        while names:
            steps = [names.pop() for _ in names[: self.rng.choice([1, 1, 1, 3])]]
            for step in steps:
                getattr(self, step)()
            reason = self.refresh().full_load_reason
            if set(steps) <= set(APPENDS) or (self.is_versioned and "expire" not in steps):
                may_lose_events = not set(steps) <= {*APPENDS, "compact"} or self.source.id_columns
                assert not reason or (may_lose_events and self.has_lost_entities()), (steps, reason)

    def refresh(self):
        self.now += self.rng.choice([0, 500, 2_500, 2_500])
        outcome = materialize(self.view, self.lake, self.store, self.now, now=self.now)
        self.remember(outcome.version)
        assert outcome.keys == len(self.keys(outcome.version))
        self.check()
        if self.is_versioned:
            self.past.append((self.table.snapshot(), list(self.rows)))
        return outcome

    def keys(self, version):
        return {key for key in map(self.key, self.rows_by_version[version]) if None not in key}

    def has_lost_entities(self):
        current, previous = self.store.versions(self.name)
        return bool(self.keys(previous) - self.keys(current))

    def to_arrow(self, rows):
        columns = list(self.source.columns)
        table = events_table(self.source, [{n: row[n] for n in columns} for row in rows])
        uids = pa.array([row["uid"] for row in rows], pa.string())
        return table.select(columns).append_column("uid", uids)

    def with_uids(self, rows):
        return [row | {"uid": f"u{next(self.uids)}"} for row in rows]

    def append(self, rows):
        rows = self.with_uids(rows)
        self.table.append(self.to_arrow(rows))
        self.rows += rows

    def wait(self):
        self.now += 1_000

    def editable_rows(self):
        """A before-image must equal its row, so neither can be changed alone."""
        pairs = {(row["a"], row["at"]) for row in self.rows if row["was"]}
        return [row for row in self.rows if (row["a"], row["at"]) not in pairs]

    def merge(self):
        corrected, moved = self.rng.sample(self.editable_rows(), 2)
        rows = [corrected | {"x": self.rng.random()}, moved | {"a": "e0"}]
        rows += self.with_uids([self.event(self.now)])
        self.table.merge("uid", self.to_arrow(rows))
        self.rows = list({row["uid"]: row for row in self.rows + rows}.values())

    def delete(self):
        row = self.rng.choice(self.editable_rows())
        column = self.rng.choice(["uid", "uid", "a"]) if row["a"] else "uid"
        self.table.delete(column, row[column])
        self.rows = [each for each in self.rows if each[column] != row[column]]

    def overwrite(self):
        entity = self.rng.choice(ENTITIES)
        uids = [row["uid"] for row in self.editable_rows() if row["a"] == entity]
        dropped = uids[: self.rng.randrange(2)]
        rows = [row for row in self.rows if row["a"] == entity and row["uid"] not in dropped]
        rows += self.with_uids([self.event(self.now - 1) | {"a": entity}])
        self.table.overwrite("a", entity, self.to_arrow(rows))
        self.rows = [row for row in self.rows if row["a"] != entity] + rows

    def compact(self):
        self.table.compact()

    def restore(self):
        if self.past:
            snapshot, rows = self.rng.choice(self.past[-3:])
            self.table.restore(snapshot)
            self.rows = list(rows)

    def expire(self):
        self.table.expire()
        self.past.clear()


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("kind", CHANGING_TABLES)
def test_refreshes_are_exact_and_incremental_wherever_possible(kind, seed, tmp_path):
    ExternalScript(seed + 4 * list(CHANGING_TABLES).index(kind), kind, tmp_path).run(rounds=1)


BATCHES = st.lists(st.lists(st.none() | st.integers(0, 5), max_size=8), max_size=4)


@given(BATCHES, BATCHES)
def test_rewritten_rows_cancel_in_whatever_order_they_are_read(removed, added):
    def reader(batches):
        def read():
            batches.reverse()
            return (pa.table({"x": pa.array(batch, pa.int64())}) for batch in batches)

        return read

    def count(read):
        return Counter(value for rows in read() for value in rows["x"].to_pylist())

    old, new = reader(removed), reader(added)
    changes = cancel_rewrites(Changes(old, new, None), "t")
    assert count(changes.removed) == count(old) - count(new)
    assert count(changes.added) == count(new) - count(old)

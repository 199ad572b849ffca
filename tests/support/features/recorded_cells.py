"""A digest of the cells, checkpoints and values that seeded events give."""

import hashlib
import random

from tests.support.features.engines import state_of, view
from tests.support.features.merged_views import RETRACTABLE, random_event
from tondo.features import (
    FeatureView,
    col,
    corr,
    decayed_sum,
    events,
    median,
    mode,
    seconds,
    skew,
    stddev,
)
from tondo.features.algebra.cell_merging import CellMerger
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.batch.tile_updates import tile_updates
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.plan import ViewPlan
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import Head, Version
from tondo.features.online.reads.views import ViewReader
from tondo.features.values.keys import key_bytes

KEY = key_bytes(("p", 0))


def views():
    x, n, usual = col("x"), col("n"), view(sequence="seq", ttl=9_000)
    kinds = median(x), mode(col("s")), stddev(n), skew(x), corr(x, n), decayed_sum(x, seconds(1))
    features = {}
    for number, kind in enumerate(kinds):
        features[f"all_{number}"] = kind
        features[f"recent_{number}"] = kind.over(12_000)
    for number, kind in enumerate(kinds[:3]):
        features[f"shifted_{number}"] = kind.over(seconds(12), ending=seconds(6))
        features[f"events_{number}"] = kind.over(events(5))
    rare = FeatureView("w", entity=usual.entity, source=usual.source, features=features)
    return usual, rare, RETRACTABLE.view


def digest(seed):
    rng, hasher = random.Random(seed), hashlib.sha256()
    for made in views():
        algebra, now = ViewAlgebra(made), -9_000
        reader = ViewReader(ViewPlan.from_view("v", made, ("a", "b"), tuple(made.features)))
        tail = dump = None
        for step in range(8):
            now += rng.choice([1, 999, 1_000, 6_000])
            rows = [random_event(rng, now, rng.random() < 0.03) for _ in range(rng.randint(1, 50))]
            table = events_table(made.source, [row | {"a": "p"} for row in rows])
            if step < 4:
                state, cut = state_of(algebra, [*algebra.rows(table)]), now + 1
                state.settle(cut)
                new = state.pack()
                tail = CellMerger(algebra.slots, cut).merge(tail, new) if tail else new
                hasher.update(tail)
                continue
            head = EntityState.load(algebra.slots, dump) if dump else EntityState(algebra.slots)
            tile_updates(algebra, table).apply_to({KEY: head})
            head.settle(now + 1)
            cell, dump = head.pack_head(), head.dump()
            stored = EntityCells(Version("v", 1, cut, 1), tail, (cell,), (Head(1, now, now),))
            entry = reader.decode(stored, now)
            for delay in (1, 700, 4_000, 15_000):
                values = zip(
                    reader.names, map(tuple, reader.values(entry, now + delay)), strict=True
                )
                hasher.update(cell + dump + repr(sorted(values)).encode())
    return hasher.hexdigest()[:16]

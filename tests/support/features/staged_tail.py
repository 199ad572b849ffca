"""Events of many keys, and a reference for their cells."""

from __future__ import annotations

import random
from typing import Any

import pyarrow as pa

from tests.support.features.materialize import event
from tondo.features import FeatureView
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import ViewAlgebra

KEYS = [None, *(f"key {number}" for number in range(300))]


def events(count: int) -> list[dict[str, Any]]:
    """Some come twice with different values, some late, some without a time or an entity."""
    draw = random.Random(4)
    made = []
    for number in range(count):
        at = draw.randrange(1_000, 90_000)
        known = at + draw.choice([0, 1, 4_000, 6_000])
        name = f"id {number % (count // 2)}" if number % 9 else None
        one = event(draw.choice(KEYS), draw.random(), at, known, id=name)
        made.append(one | ({"at": None} if number % 50 == 7 else {}))
    return made


def reference_cells(view: FeatureView, table: pa.Table, cut: int) -> list[tuple[bytes, bytes]]:
    """Adds valid events to states one at a time, and returns the packed states sorted by key."""
    algebra, states = ViewAlgebra(view), dict[bytes, EntityState]()
    for row in algebra.rows(table):
        states.setdefault(row.key, EntityState(algebra.slots)).add(row)
    for state in states.values():
        state.settle(cut)
    return sorted((key, state.pack()) for key, state in states.items())

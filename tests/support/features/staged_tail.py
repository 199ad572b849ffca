"""Events of many keys."""

from __future__ import annotations

import random
from typing import Any

from tests.support.features.materialize import event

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

"""After any changes to its input, an incrementally derived table equals a full computation."""

from __future__ import annotations

import random
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from typing import Any

import pyarrow.compute as pc
import pytest

from tests.support.features.derived_lake import HOUR, LINES, DerivedLake, derived, to_tuples
from tondo.features.algebra.view import valid_events
from tondo.features.durations import DAY
from tondo.features.offline.lake import Condition

pytestmark = pytest.mark.thorough
SESSIONS = """
    WITH gaps AS (SELECT *, t - lag(t) OVER (PARTITION BY k ORDER BY t) AS gap FROM lines),
    numbered AS (
        SELECT *, count(*) FILTER (gap > INTERVAL 6 HOUR) OVER (PARTITION BY k ORDER BY t) AS n
        FROM gaps
    )
    SELECT k, {stamp}(t) AS t, sum(x) AS x, max(known) + INTERVAL 6 HOUR AS known
    FROM numbered GROUP BY k, n HAVING max(t) - min(t) <= INTERVAL 12 HOUR
"""
INPUT_OPTIONS: list[dict[str, Any]] = [
    {},
    {"event_id": "id"},
    {"event_id": ("id", "k"), "lateness": DAY, "bucket_by": "k"},
    {"event_id": "id", "duplicates_within": 3 * DAY},
]


def sessions(rows: list[tuple[Any, ...]], stamp: Any, now: int) -> list[tuple[Any, ...]]:
    groups: list[list[Any]] = []
    for row in sorted(row[:4] for row in rows):
        if not groups or groups[-1][-1][0] != row[0] or row[1] - groups[-1][-1][1] > 6 * HOUR:
            groups.append([])
        groups[-1].append(row)
    return [
        (keys[0], stamp(times), sum(values))
        for keys, times, values, known in (zip(*group, strict=True) for group in groups)
        if times[-1] - times[0] <= 12 * HOUR and max(known) + 6 * HOUR <= now
    ]


@pytest.mark.parametrize("stamp", [min, max])
@pytest.mark.parametrize("options", INPUT_OPTIONS)
def test_incremental_runs_match_the_reference(
    tmp_path: Path, options: dict[str, Any], stamp: Any
) -> None:
    rng, shop = random.Random(f"{options}{stamp}"), DerivedLake(tmp_path)
    schema = {**LINES.columns, "known": datetime, "id": int}
    lines = replace(LINES, schema=schema, available_at="known", **options)
    sql = SESSIONS.format(stamp=stamp.__name__)
    source = derived(sql, lines, lookback=18 * HOUR, available_at="known", event_id=("k", "t"))

    def add(count: int) -> None:
        times = [rng.randrange(-40, 80) * 3 * HOUR for _ in range(count)]
        delays, ids = (0, HOUR, DAY, 2 * DAY), [*range(120), *[None] * 20]
        rows = [
            (rng.randrange(2), t, rng.randrange(99), t + rng.choice(delays), rng.choice(ids))
            for t in times
        ]
        shop.add([*rows, rows[0], (*rows[-1][:2], 50, *rows[-1][3:])], lines)

    def delete() -> None:
        shop.lake.replace(lines.table, [Condition("x", "in", rng.sample(range(99), 3))], [])

    changes = [
        *[lambda: add(2)] * 10,
        *[delete] * 5,
        *[lambda: shop.lake.compact(lines.table), lambda: shop.lake.compact(source.table)] * 2,
        *[lambda: shop.clock.advance(DAY)] * 4,
        lambda: shop.lake.erase(lines.table, ["x"], lambda rows: pc.less(rows["x"], 5)),
    ]
    rng.shuffle(changes)
    shop.clock.set(8 * DAY)
    add(100)
    modes = [shop.derive(source).mode]
    while changes:
        changes.pop()()
        changes.pop()()
        modes.append(shop.derive(source).mode)
        events = to_tuples(valid_events(shop.lake.scan(lines.table), lines))
        assert shop.rows() == sessions(events, stamp, shop.clock.now())
    assert modes.count("full") <= 2
    assert modes.count("incremental") >= 6

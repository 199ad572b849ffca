"""Each event counts once while a table changes, its boundary moves and events stream in."""

import random
from collections import Counter
from contextlib import closing

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.features.changing_tables import CHANGING_TABLES
from tests.support.features.hybrid_world import (
    KEYS,
    SCHEMA,
    START,
    HybridWorld,
    event,
    hybrid_source,
    rows,
    totals,
)
from tondo import features as f
from tondo.features.durations import DAY, HOUR, MINUTE

pytestmark = pytest.mark.thorough
ACTIONS = [*["send", "materialize"] * 3, "load", "load", "merge", "delete", "compact", "expire"]


class Script:
    """Changes a table and a stream, and keeps their rows in lists for the oracle."""

    def __init__(self, world, table, rng):
        self.world, self.table, self.rng = world, table, rng
        self.stored, self.streamed, self.unloaded, self.delayed = {}, [], [], []
        self._snapshot, self._boundary = None, START
        self._write(table.append, [event(START - DAY, k) | {"until": START} for k in KEYS])
        self._send([event(START)])
        self.materialize()

    def send(self):
        rng, now = self.rng, self.world.clock.now()
        times = [now, now // DAY * DAY, max(START, now - rng.randrange(2 * DAY)), now - 1]
        new = [event(time, rng.choice(KEYS), rng.randrange(1_000)) for time in times]
        self.unloaded += rng.sample(new, 3)  # the table lacks one
        retry = rng.choice([*self.stored.values(), *self.streamed]) | {"t": now}
        self._send([*self.delayed, *new[:3], retry])
        self.delayed = new[3:]  # the table may get it first

    def load(self):
        until = self.world.clock.now() // HOUR * HOUR
        new, self.unloaded = [*self.unloaded, event(until - 1), event(until)], []
        self._write(self.table.append, [each | {"until": until} for each in new])

    def merge(self):
        row = self.rng.choice([*self.stored.values()])
        row = row | {"x": -7, "k": self.rng.choice(KEYS), "t": row["t"] - self.rng.choice([0, DAY])}
        self._write(lambda rows: self.table.merge("id", rows), [row])

    def delete(self):
        self.table.delete("id", id := self.rng.choice([*self.stored]))
        del self.stored[id]

    def compact(self):
        self.table.compact()
        self.world.lake.compact("lake.s")

    def expire(self):
        self.table.expire()
        self.world.close()
        self.world.open()

    def materialize(self):
        self.world.materialize()
        if self._boundary % DAY:
            self._boundary = self._find_boundary()
        self.served = self.table_state()

    def table_state(self):
        """Returns the boundary that was found when the table last changed, and the rows."""
        if self.table.snapshot() != self._snapshot:
            self._snapshot, self._boundary = self.table.snapshot(), self._find_boundary()
        return self._boundary, [*self.stored.values()]

    def expected(self, state, time):
        (boundary, stored), source = state, self.world.source
        events = [each | {"known": self._known(each)} for each in stored if each["t"] < boundary]
        events += [each for each in self.streamed if each["t"] >= boundary]
        counted, last_seen = [], {}
        for each in sorted(events, key=lambda each: each["known"]):
            age = each["known"] - last_seen.get(each["id"], 0)
            if not source.event_id or age > (source.duplicates_within or 99 * DAY):
                counted.append(each)
            last_seen[each["id"]] = each["known"]
        return totals([each for each in counted if each["known"] < time])

    def _known(self, row):
        """A row is known when its event first arrived, if the table did not cover it by then."""
        names = ("id", "t") if self.world.source.event_id else ("id", "t", "k", "x")
        copies = [each for each in self.streamed if all(each[n] == row[n] for n in names)]
        is_late = copies and copies[0]["was_served"] and copies[0]["known"] > row["t"] + MINUTE / 6
        return copies[0]["known"] if is_late else row["t"]

    def _find_boundary(self):
        if self.world.source.boundary == "until":
            return max(each["until"] for each in self.stored.values())
        stored = Counter(each["t"] // DAY for each in self.stored.values())
        streamed = Counter(each["t"] // DAY for each in self.streamed)
        day = START // DAY
        while day < max(stored) and 2 * stored[day] >= streamed[day]:
            day += 1
        newest = max(each["t"] for each in self.stored.values())
        end = min(newest + 1, self.world.clock.now() - MINUTE)
        in_table, in_stream = (
            sum(day * DAY <= each["t"] // MINUTE * MINUTE < end for each in events)
            for events in (self.stored.values(), self.streamed)
        )
        was_down = 2 * stored[day] >= streamed[day] and 2 * in_stream < in_table
        return end if was_down else day * DAY

    def _write(self, write, events):
        write(rows(events))
        self.stored |= {each["id"]: each for each in events}

    def _send(self, events):
        source, now = self.world.source, self.world.clock.now()
        for each in events:
            copies = [other for other in self.streamed if other["id"] == each["id"]]
            if source.duplicates_within:
                copies = [other for other in copies if other["known"] == now]
            if not (source.event_id and copies):
                self.streamed.append(
                    each | {"known": now, "was_served": each["t"] >= self._boundary}
                )
        self.world.send(*events)


@pytest.mark.parametrize(
    ("kind", "options"),
    [
        ("iceberg", {}),
        ("delta", {"boundary": "until"}),
        ("iceberg", {"boundary": "until", "event_id": "id"}),
        ("delta", {"event_id": "id", "duplicates_within": f.days(1)}),
    ],
)
@settings(max_examples=max(2, settings().max_examples // 8))
@given(seed=st.integers(0, 1 << 32))
def test_online_values_and_joins_equal_the_oracles(tmp_path_factory, kind, options, seed):
    folder, rng = tmp_path_factory.mktemp(kind), random.Random(seed)
    table = CHANGING_TABLES[kind](folder / "table", SCHEMA)
    source = hybrid_source(table.at, **options)
    with closing(HybridWorld(folder, source, on_disk=seed % 2 == 0)) as world:
        script = Script(world, table, rng)
        for action in rng.sample(ACTIONS * 2, 2 * len(ACTIONS)):
            world.clock.advance(rng.randrange(1, 7) * HOUR)
            getattr(script, action)()
            now = world.clock.now()
            assert world.online() == script.expected(script.served, now), action
            time = rng.choice([now, rng.randrange(START, now)])
            assert world.offline(time) == script.expected(script.table_state(), time), action

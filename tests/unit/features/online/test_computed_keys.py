"""Online reads with a key from another feature: rounds, failures and staleness."""

from dataclasses import replace

import pytest

import tondo.features as f
from tests.support.features.online_world import CUT, LIFE, OTHER, VIEW, World, cells
from tondo.features.online.provenance import Head, Version
from tondo.features.online.view_ids import view_id
from tondo.features.values.keys import key_bytes

PEER = OTHER.as_("peer", key={"k": f.ref("spent:last").cast(int).cast(str)})
PEER_VERSION = Version(view_id(OTHER), 1, CUT, 1)


@pytest.fixture
def world():
    world = World()
    world.publish(PEER_VERSION, [("1", 0.0, CUT - 1), ("1", 0.0, CUT - 2)])
    world.store.write_head(PEER_VERSION, 0, [], Head(0, None, world.clock.now()))
    return world


def outcome(served):
    return served.values[0], served.states[0], served.substitutes[0]


def test_a_batch_takes_one_store_request_per_round_and_is_then_cached(world):
    reader = world.reader(PEER, cache_us=LIFE)
    for _ in range(2):
        served = reader.read([{"k": "a"}, {"k": "new"}] * 20, [world.clock.now()] * 40)
        assert [*map(outcome, served)] == [(2, "value", "none"), (None, "absent", "none")] * 20
        assert [*map(len, world.store.asked)] == [2, 1]


def test_a_key_from_request_fields_needs_no_second_round(world):
    reader = world.reader(OTHER.as_("peer", key={"k": f.col("k").length().cast(str)}), VIEW)
    assert outcome(world.ask(reader)) == (2, "value", "none")
    assert len(world.store.asked) == 1


def test_an_unreadable_key_is_an_error_even_if_it_has_a_default(world):
    world.store.damaged.add(key_bytes(["a"]))
    reader = world.reader(PEER, defaults={"spent:last": 1.0})
    assert outcome(world.ask(reader)) == (None, "error", "none")
    reader = world.reader(PEER, defaults={"peer:n": -1})
    assert outcome(world.ask(reader)) == (-1, "error", "default")


@pytest.mark.parametrize(
    ("on_stale", "expected"),
    [("default", (2, "value", "stale")), ("error", (None, "error", "none"))],
)
def test_a_stale_key_makes_fresh_values_stale(world, on_stale, expected):
    reader = world.reader(PEER, max_staleness=f.minutes(1), on_stale=on_stale)
    assert outcome(world.ask(reader)) == expected
    world.stream([], 0, world.clock.now())
    assert outcome(world.ask(reader)) == (2, "value", "none")


def test_both_rounds_use_the_expired_cache_in_an_outage(world):
    reader = world.reader(PEER, cache_us=LIFE)
    world.ask(reader)
    world.store.silent = True
    world.clock.advance(2 * LIFE)
    assert outcome(world.ask(reader)) == (2, "value", "stale")


def test_keys_are_recomputed_if_a_later_round_advances_the_query_time(world):
    later = world.clock.now() + 10**6
    head = cells([("late", 0.0, later)], OTHER)
    world.store.write_head(PEER_VERSION, 0, head, Head(1, later, later))
    role = OTHER.as_("peer", key={"k": f.when(f.ref("spent:age") > 3_600.5, "late", "1")})
    served = world.ask(world.reader(role))
    assert (served.at, served.values) == (later + 1, [1])


def test_a_keyless_view_that_counts_the_request_can_provide_a_key(world):
    features = {"n": f.count().including_request()}
    total = replace(OTHER, name="total", entity=f.Entity("everyone"), features=features)
    world.publish(Version(view_id(total), 1, CUT, 1), [])
    role = OTHER.as_("peer", key={"k": f.ref("total:n").cast(str)})
    reader = world.reader(role, total, cache_us=LIFE)
    assert [world.ask(reader).values for _ in range(2)] == [[2, 1]] * 2

"""Workers are spread evenly over nodes, with as few moves as can be."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tondo.app.cluster.lifecycle.policy.reconcile import (
    DesiredCluster,
    ObservedCluster,
    StartActor,
    StopActor,
    reconcile,
)
from tondo.app.cluster.lifecycle.service.up import check_nodes
from tondo.app.data.streams.policy.placement import least_loaded_node, workers_to_move
from tondo.app.errors import Conflict
from tondo.app.installation.settings import load_settings

NODES = st.sets(st.sampled_from("abcde"), min_size=1)
PLACES = st.dictionaries(st.integers(0, 30).map("w{}".format), st.sampled_from("abcde"))


@given(places=PLACES, nodes=NODES)
def test_after_all_moves_nodes_are_even(places: dict[str, str], nodes: set[str]) -> None:
    """Crowded workers restart on the emptiest node, which takes as few moves as possible.

    Workers on a node that is not listed have to move as well.
    """
    moving = workers_to_move(places, nodes)
    before = Counter(places.values())
    for worker in moving:
        del places[worker]
    for worker in sorted(moving):
        places[worker] = least_loaded_node(places, nodes)
    load = Counter(places.values())
    assert max(load[n] for n in nodes) - min(load[n] for n in nodes) <= 1
    assert workers_to_move(places, nodes) == frozenset()
    assert len(moving) == sum(max(0, before[n] - load[n]) for n in "abcde")


def test_a_crowded_actor_is_stopped_and_started() -> None:
    """First one, then the other: it is never there twice."""
    desired = DesiredCluster(actors=frozenset("ab"))
    seen = ObservedCluster(actors=frozenset("ab"), crowded=frozenset("b"))
    assert reconcile(desired, seen, 0) == (StopActor("b"),)
    assert reconcile(desired, ObservedCluster(actors=frozenset("a")), 0) == (StartActor("b"),)


def test_embedded_stores_refuse_a_second_node() -> None:
    """It says which settings hold the installation on one node, until none does."""
    environment = {"TONDO_ONLINE_STORE": "redis", "TONDO_STREAM_LOG": "kafka"}
    check_nodes(load_settings(None, {}), 1)
    with pytest.raises(Conflict, match=r"3 nodes, but online.store, stream.log, stream.checkpoint"):
        check_nodes(load_settings(None, {}), 3)
    with pytest.raises(Conflict, match=r"2 nodes, but stream.checkpoint_dir keeps state"):
        check_nodes(load_settings(None, environment), 2)
    environment["TONDO_STREAM_CHECKPOINT_DIR"] = "/disk"
    check_nodes(load_settings(None, environment), 9)

"""Work either gets a reservation with which it can start, or is refused."""

from __future__ import annotations

from pathlib import Path

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from tests.support.paths import ROOT
from tondo.features.derived.connection import Limits, connect
from tondo.features.errors import BadInput, Unavailable
from tondo.features.system.capacity import Capacity, Node, parse_node_types

HEAD = Node({"memory": 1e9})
NODES = st.lists(
    st.builds(
        lambda cpus, held, gb: Node(
            {"CPU": cpus, "memory": gb * 1e9}, held={"CPU": min(cpus, held / 2)}
        ),
        st.integers(1, 4),
        st.integers(0, 8),
        st.integers(1, 4),
    ),
    min_size=1,
    max_size=4,
)


def count_placed(nodes: list[Node], options: dict[str, float], *, with_replicas: bool) -> int:
    """Places one task after the other until no node has room."""
    count = 0
    for node in nodes:
        cpus = node.resources["CPU"] - with_replicas * node.held["CPU"]
        memory = node.resources["memory"]
        while cpus >= options["num_cpus"] and memory >= options["memory"]:
            cpus, memory = round(cpus - options["num_cpus"], 4), memory - options["memory"]
            count += 1
    return count


@given(NODES, st.integers(1, 5), st.integers(0, 5), st.integers(1, 4))
def test_accepted_work_can_start(nodes: list[Node], cpus: int, gb: int, count: int) -> None:
    request = {"num_cpus": cpus, "memory": gb * 1e9}
    try:
        options = Capacity([HEAD, *nodes]).fit("it", request, count)
    except BadInput:
        assert count_placed(nodes, request, with_replicas=False) < count
    except Unavailable:
        open_nodes = [node for node in nodes if node.held["CPU"] < node.resources["CPU"]]
        assert count_placed(open_nodes, request, with_replicas=False) < count
    else:
        assert count_placed(nodes, options, with_replicas=True) >= count
        assert (options == request) == (count_placed(nodes, request, with_replicas=True) >= count)


@given(NODES, st.integers(0, 16), st.none() | st.floats(1e6, 1e11))
def test_a_query_always_fits(nodes: list[Node], free_cpus: int, memory: float | None) -> None:
    nodes = [*nodes, Node({"CPU": 1, "memory": 1e9}, held={"CPU": 0.5})]
    capacity = Capacity([HEAD, *nodes])
    options = capacity.fit("it", capacity.query_options(free_cpus, memory))
    assert count_placed(nodes, options, with_replicas=True) >= 1


def test_a_query_keeps_to_its_reservation(tmp_path: Path) -> None:
    with connect([], [str(tmp_path)], Limits(3, 1 << 28)) as db:
        query = "SELECT current_setting('threads'), current_setting('memory_limit')"
        assert db.execute(query).fetchone() == (3, "256.0 MiB")


def test_node_types_count_before_their_nodes_exist() -> None:
    node_types = parse_node_types(yaml.safe_load((ROOT / "cluster.yaml").read_text()))
    capacity = Capacity([HEAD], node_types)
    request = {"num_cpus": 8, "num_gpus": 1, "accelerator_type": "L4", "memory": 2e10}
    assert capacity.fit("it", request, 4) == request
    with pytest.raises(BadInput, match=r"5 workers with 8 CPUs, 1 GPU .* room for 4"):
        capacity.fit("it", request, 5)
    with pytest.raises(BadInput, match="which no node has"):
        capacity.fit("it", request | {"label_selector": {"tondo-spot": "true"}})


def test_a_head_alone_refuses_work_unless_an_autoscaler_may_help() -> None:
    with pytest.raises(Unavailable, match="no node offers CPUs"):
        Capacity([HEAD]).fit("it", {"num_cpus": 1})
    assert Capacity([HEAD], None).fit("it", {"num_cpus": 99}) == {"num_cpus": 99}

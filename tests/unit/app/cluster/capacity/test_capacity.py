"""The capacity planner: what each load takes, and on which measurements that rests."""

from __future__ import annotations

import json
import math
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.conftest import Tondo
from tests.support.app.capacity import LOAD
from tondo.app.cluster.capacity.results import Workload
from tondo.app.cluster.capacity.service.measurements import load_measurements
from tondo.app.cluster.capacity.service.nodes import (
    cluster_availability,
    replication_factor,
    spare_node_count,
)
from tondo.app.cluster.capacity.service.plan import CapacityEstimate, plan_capacity
from tondo.app.cluster.capacity.service.prices import load_prices
from tondo.app.errors import BadInput
from tondo.app.installation.settings import load_settings


def planned(load: Workload = LOAD) -> CapacityEstimate:
    """A plan with the figures and nodes that Tondo has by itself."""
    return plan_capacity(load, load_measurements(), load_prices(), load_settings(environ={}))


def number(plan: CapacityEstimate, kind: str) -> int:
    """How many nodes of a kind it has."""
    return {each.kind: each.number for each in plan.nodes}[kind]


@pytest.mark.parametrize(
    ("kind", "change"),
    [
        ("serving", {"predictions_per_s": 400_000}),
        ("serving", {"features": 280}),
        ("serving", {"hit_rate": 0.5}),
        ("serving", {"models": 20_000_000}),
        ("serving", {"events_per_s": 20_000_000}),
        ("serving", {"availability": 0.999999999}),
        ("serving", {"refresh_interval_s": 1, "changed_fraction": 0.5}),
        ("cassandra", {"refresh_interval_s": 10, "changed_fraction": 0.5}),
        ("redis", {"predictions_per_s": 400_000}),
        ("cassandra", {"hit_rate": 0.1}),
        ("cassandra", {"entities": 1_000_000_000}),
        ("cassandra", {"node_availability": 0.98}),
        ("kafka", {"retention_days": 3_000}),
    ],
)
def test_more_takes_more(kind: str, change: dict[str, Any]) -> None:
    """Whatever grows, the nodes that carry it do."""
    assert number(planned(replace(LOAD, **change)), kind) > number(planned(), kind)


def test_replicas_are_sized_from_the_steady_rate(tmp_path: Path) -> None:
    """Up to the load at which the autoscaler adds one."""

    def replicas(share):
        peak = 1e6 / load_measurements()["serving.replicas_cpu_us_per_prediction"]
        values = {"requests_per_s_per_replica": share * peak}
        (report := tmp_path / "steady.json").write_text(
            json.dumps({"name": "steady", "values": values})
        )
        figures, settings = load_measurements(report), load_settings(environ={})
        plan = plan_capacity(LOAD, figures, load_prices(), settings).replicas
        return plan.number, LOAD.predictions_per_s * plan.cpu_us / 1e6

    for share in (0.1, 0.3, 0.6, 0.9):
        count, busy_cores = replicas(share)
        assert count == math.ceil(busy_cores / min(share, 0.6))
    with pytest.raises(BadInput, match="no rate held"):
        replicas(0)


def test_the_plan_is_for_the_configured_store(tondo, monkeypatch):
    """Redis then answers every miss, holds all entities, and each primary has a replica."""
    monkeypatch.setenv("TONDO_ONLINE_STORE", "redis")

    def plan(**change):
        load, settings = replace(LOAD, **change), load_settings()
        return plan_capacity(load, load_measurements(), load_prices(), settings)

    large = plan(entities=10**9)
    (redis,) = (each for each in large.nodes if each.kind in ("redis", "cassandra"))
    primaries = math.ceil(redis.bytes / 2 / (load_prices().nodes["redis"].memory_gb * 1e9))
    assert (redis.kind, redis.number, redis.spare) == ("redis", 2 * primaries, primaries)
    assert number(plan(entities=10**4, predictions_per_s=10**7), "redis") > 2
    assert "cassandra" not in tondo("capacity", "--predictions-per-s", "20000").out.lower()


def test_stream_workers_are_sized_from_the_rate_with_many_entities(tmp_path: Path) -> None:
    """A report of the growth benchmark replaces the built-in rate."""
    report, values = tmp_path / "growth.json", {"streams_events_per_cpu_s_returning": 100}
    report.write_text(json.dumps({"name": "growth", "values": values}))
    plan = plan_capacity(LOAD, load_measurements(report), load_prices(), load_settings(environ={}))
    assert number(plan, "serving") > number(planned(), "serving")


@pytest.mark.parametrize(
    ("history", "expected"),
    [
        (
            "10",
            {
                "full_load_cpu_s": 40,
                "refresh_cpu_s": 20,
                "incremental": True,
                "cpus": 0.4,
                "writes_per_s": 4_000,
            },
        ),
        (
            "1",
            {
                "full_load_cpu_s": 4,
                "refresh_cpu_s": 4,
                "incremental": False,
                "cpus": 0.08,
                "writes_per_s": 20_000,
            },
        ),
    ],
)
def test_materialization_is_planned_from_the_growth_benchmark(tondo, tmp_path, history, expected):
    """Two views, each twice as wide as the benchmark's. A table that grows by 20% is rebuilt."""
    report = tmp_path / "growth.json"
    values = {"full_load_cpu_us_per_event": 2, "refresh_cpu_us_per_entity": 50}
    report.write_text(json.dumps({"name": "growth", "values": values}))
    command = (
        "capacity --json --predictions-per-s 1 --features 48 --views 2 --entities 1000000 "
        f"--refresh-every 100s --changed 0.2 --events-per-entity {history} --measured {report}"
    )
    assert json.loads(tondo(*command.split()).out)["materialization"] == expected


def test_a_refresh_interval_must_be_positive(tondo):
    assert tondo("capacity", "--predictions-per-s", "1", "--refresh-every", "0s").code == 2


def test_more_replicas_find_less_in_their_caches() -> None:
    """Each sees fewer requests, so the cost of a prediction grows with the load."""
    hits = [
        1 - planned(replace(LOAD, models=models)).replicas.reads.redis.missing
        for models in (1, 10_000_000, 100_000_000)
    ]
    assert sorted(hits, reverse=True) == hits
    assert hits[0] > hits[-1] > 0


def with_writer(folder: Path, cpu_us: float, log_rate: float = 1) -> CapacityEstimate:
    """A plan in which committing a prediction takes this long."""
    report = folder / "writers.json"
    report.write_text(json.dumps({"name": "writers", "values": {"prediction_cpu_us": cpu_us}}))
    load, figures = replace(LOAD, log_rate=log_rate), load_measurements(report)
    return plan_capacity(load, figures, load_prices(), load_settings(environ={}))


def test_each_serving_node_has_a_writer(tmp_path: Path) -> None:
    """Their CPU time is planned, and there are enough nodes for none to be above 60%."""
    without, nodes = (with_writer(tmp_path, 300, rate).nodes[1] for rate in (0, 1))
    writers = LOAD.predictions_per_s * 300e-6 / 0.6
    assert nodes.cpus - without.cpus == pytest.approx(writers)
    assert without.number < writers <= nodes.number - nodes.spare


def test_the_first_to_break_is_told_with_a_way_out(tmp_path: Path) -> None:
    """A log rate that is taken from the advice is one that the writer can bear."""
    first = with_writer(tmp_path, 100_000).limits[0]
    assert (first.part, first.load > 1) == ("the prediction writer", True)
    advised = float(first.then.split(" to ")[1].split(" or ")[0])
    again = {one.part: one for one in with_writer(tmp_path, 100_000, advised).limits}
    assert 0.8 < again["the prediction writer"].load <= 1
    loads = [limit.load for limit in planned().limits]
    assert sorted(loads, reverse=True) == loads


@pytest.mark.parametrize(
    ("nodes", "needed", "each", "share"),
    [(3, 2, 0.9, 0.972), (1, 1, 0.999, 0.999), (2, 1, 0.5, 0.75), (5, 0, 0.3, 1), (4, 4, 1, 1)],
)
def test_nodes_are_up_together(nodes: int, needed: int, each: float, share: float) -> None:
    """The binomial distribution, with values from a table."""
    assert cluster_availability(nodes, needed, each) == pytest.approx(share)


def test_spares_are_as_few_as_suffice() -> None:
    """One less would not be enough."""
    for needed in (1, 10, 1_000):
        more = spare_node_count(needed, 0.999, 0.9999)
        assert (
            cluster_availability(needed + more, needed, 0.999)
            >= 0.9999
            > cluster_availability(needed + more - 1, needed, 0.999)
        )
    assert (replication_factor(0.999, 0.9999), replication_factor(0.99, 0.9999)) == (3, 5)


def test_a_report_replaces_what_it_has(tmp_path: Path) -> None:
    """What the user measured counts; what they did not is Tondo's, and each says whose it is."""
    report = tmp_path / "mine.json"
    values = {"replicas_cpu_us_per_prediction": 1_000, "haproxy_cpu_us_per_prediction": None}
    report.write_text(json.dumps({"name": "serving", "values": values}))
    own, known = load_measurements(report), load_measurements()
    assert own["serving.replicas_cpu_us_per_prediction"] == 1_000
    proxy = "serving.haproxy_cpu_us_per_prediction"
    assert own[proxy] == known[proxy]
    sources = [figure.source for figure in own.used.values()]
    assert sources[0] == "mine.json"
    assert sources[1].startswith("benchmark of ")


@pytest.mark.parametrize(
    ("text", "told"),
    [
        ("{", "not valid JSON"),
        ("[1]", "not a benchmark report"),
        ('{"name": "serving"}', "not a benchmark report"),
        ('{"name": "gateway", "values": {"a": 1}}', "no usable measurements"),
    ],
)
def test_invalid_reports_are_rejected(tmp_path: Path, text: str, told: str) -> None:
    """Plans never rest on something else than the user thinks."""
    report = tmp_path / "mine.json"
    report.write_text(text)
    with pytest.raises(BadInput, match=told):
        load_measurements(report)


def test_prices_are_the_users(tondo: Tondo, tmp_path: Path) -> None:
    """A table may name only some nodes; a total needs the prices of all."""
    table = tmp_path / "prices.yaml"
    ask = ("capacity", "--predictions-per-s", "1000", "--prices", str(table), "--json")
    table.write_text("currency: EUR\nnodes: {serving: {hour: 1}}")
    some = tondo(*ask).data
    assert [node["monthly"] for node in some["nodes"]][:2] == [
        None,
        some["nodes"][1]["number"] * 730,
    ]
    assert (some["monthly"], some["currency"]) == (None, "EUR")
    nodes = ", ".join(f"{kind}: {{hour: 1}}" for kind in ("head", "serving", "redis", "cassandra"))
    table.write_text(f"storage_gb_month: 0\nnodes: {{{nodes}}}")
    whole = tondo(*ask).data
    assert whole["monthly"] == 730 * sum(node["number"] for node in whole["nodes"])
    table.write_text("nodes: {serving: {hour: -1}}")
    wrong = tondo(*ask)
    assert (wrong.code, "nodes.serving.hour" in wrong.err) == (2, True)


def test_the_price_of_a_cpu_is_that_of_trainings(
    tondo: Tondo, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Where the table has none."""
    monkeypatch.setenv("TONDO_TRAINING_CPU_HOUR_PRICE", "0.05")
    plan = tondo("capacity", "--predictions-per-s", "1000", "-o", "json").data
    assert plan["nodes"][0]["monthly"] == pytest.approx(8 * 0.05 * 730)


def test_a_plan_says_what_it_rests_on(tondo: Tondo) -> None:
    """The table has every part, and each measurement with its date."""
    told = tondo("capacity", "--predictions-per-s", "10000000", "--features", "5",
                 "--hit-rate", "0.95").out  # fmt: skip
    for part in ("NODES", "cassandra", "Redis", "BREAKS FIRST", "MEASURED", "benchmark of "):
        assert part in told


def test_more_proxy_threads_need_fewer_nodes() -> None:
    """With 0, half of a node's 16 CPUs may run HAProxy."""
    load, plans = replace(LOAD, predictions_per_s=1e6, entities=100, hit_rate=1), {}
    for threads in "108":
        settings = load_settings(environ={"TONDO_SERVING_HAPROXY_THREADS": threads})
        plans[threads] = plan_capacity(load, load_measurements(), load_prices(), settings).nodes[1]
    assert plans["1"].decided_by.startswith("serving.haproxy_threads")
    assert plans["0"].number == plans["8"].number < plans["1"].number

"""Measures a request view's function: the latency that it adds, and throughput against Feast's.

Both servers are one uvicorn worker without a proxy. Feast runs the function in that worker, and
its faster online store counts. Tondo runs it in a second process, and has its feature cache turned
off for this comparison, because Feast has none.
"""

from __future__ import annotations

import shutil
import urllib.request
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Any

import orjson
import pyarrow.parquet as pq

import tondo.features as f
from tondo.app.cluster.lifecycle.service.ports import find_free_port
from tondo.app.errors import Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.examples.bench.load import (
    MAX_CONNECTIONS,
    LoadTarget,
    require_complete,
    run_closed_loop,
)
from tondo.examples.bench.local_servers import run_redis
from tondo.examples.bench.processes import HOST, run_server
from tondo.examples.bench.report import Json
from tondo.examples.bench.synthetic_features import populate_store, random_events
from tondo.examples.bench.synthetic_payments import SOURCE, VIEW
from tondo.examples.bench.synthetic_replicas import run_replica, write_model
from tondo.examples.bench.user_code import ROW_COUNT
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.serial import to_data
from tondo.features.definitions.user_code import code_digests
from tondo.features.language.expressions import Expr
from tondo.features.online.lmdb import LmdbStore
from tondo.features.system.clock import SystemClock
from tondo.features.user_code.locations import bundle_folder
from tondo.serving.models.desired import DesiredModel, DesiredState, save_state

_FEAST_SCRIPT = Path(__file__).parents[1] / "arms" / "feast_on_demand.py"
_EVENT_COUNT, _COMPARED_REQUESTS, _ROUNDS = 10_000, 200, 3
_BROWSERS = ("Firefox", "Safari", "Edg")
_MODELS = ("function", "expression")


@f.function
def risk(agent: str, amount: float) -> float:
    """Combines a stored feature with the browser's name in a user agent."""
    return amount * len(agent.rpartition(" ")[2].split("/")[0])


def measure(platform: Platform, folder: Path, size: int) -> tuple[Json, dict[str, float | None]]:
    """Returns the measurements, and the ratio to Feast if ``bench.feast_python`` is set."""
    feast_python = platform.settings.bench.feast_python
    seconds = 2.0 if size >= ROW_COUNT else 0.5
    cards = _write_installation(folder)
    rows = [(card, f"Mozilla/5.0 (X11) {_BROWSERS[n % 3]}/{n}.0") for n, card in enumerate(cards)]
    bodies = [orjson.dumps({"entities": {"card": c}, "request": {"agent": a}}) for c, a in rows]
    with run_replica(folder) as url:
        targets = {name: LoadTarget(f"{url}/v1/models/{name}/predict", bodies) for name in _MODELS}
        p50_us = _median_results(targets, 1, seconds, "p50_us")
    values: Json = {
        "prediction_p50_us": p50_us,
        "function_added_p50_ms": (p50_us["function"] - p50_us["expression"]) / 1_000,
    }
    if not feast_python:
        values["feast"] = "not measured: bench.feast_python is not set"
        return values, {"requests_per_s_vs_feast": None}
    with ExitStack() as stack:
        url = stack.enter_context(run_replica(folder, TONDO_ONLINE_CACHE_S="0"))
        tondo = LoadTarget(f"{url}/v1/features/function", bodies)
        feast = _start_feast(stack, folder, feast_python, rows)
        for target in feast.values():
            _require_equal_features(tondo, target)
        targets = {"tondo": tondo, **feast}
        rates = _median_results(targets, MAX_CONNECTIONS, seconds, "requests_per_s")
    ratio = rates["tondo"] / max(rates[name] for name in feast)
    return values | {"requests_per_s": rates}, {"requests_per_s_vs_feast": ratio}


def _plan(name: str, score: Expr) -> ServicePlan:
    features = {"amount": f.last(f.col("amount"))}
    latest = f.FeatureView("latest", entity=VIEW.entity, source=SOURCE, features=features)
    request = f.RequestView("risk", request={"agent": str}, features={"score": score})
    return resolve(Library.from_definitions([f.FeatureService(name, [latest, request])]), name)


def _write_installation(folder: Path) -> list[str]:
    """Writes the features and both models, and the same features for Feast. Returns the cards."""
    agent, amount = f.col("agent"), f.ref("latest:amount")
    plans = [*map(_plan, _MODELS, (risk(agent, amount), amount * agent.length()))]
    home, now, models = Home(folder), SystemClock().now(), []
    populate_store(LmdbStore(home.online), plans[0], _EVENT_COUNT, now)
    for digest in code_digests(plans[0]):
        bundle_folder(digest)  # the replica finds it in this machine's cache
    for plan in plans:
        package = write_model(folder / plan.name, plan)
        models.append(DesiredModel(plan.name, 1, str(package.path), package.digest))
    save_state(home.serving_state, DesiredState(tuple(models), (to_data(plans[0]),), 1))
    events = random_events(SOURCE, _EVENT_COUNT, now)
    last_rows = {card: row for row, card in enumerate(events["card"].to_pylist())}
    pq.write_table(events.take([*last_rows.values()]), folder / "payments.parquet")
    return [*last_rows]


def _start_feast(
    stack: ExitStack, folder: Path, python: str, rows: Sequence[tuple[str, str]]
) -> dict[str, LoadTarget]:
    """Starts a Feast server for each available online store."""
    addresses, targets = {"feast_sqlite": ""}, {}
    if shutil.which("redis-server"):
        addresses["feast_redis"] = stack.enter_context(run_redis(folder))
    bodies = [
        orjson.dumps({"feature_service": "risk", "entities": {"card": [card], "agent": [agent]}})
        for card, agent in rows
    ]
    for name, address in addresses.items():
        port = find_free_port()
        command = [python, "-P", str(_FEAST_SCRIPT), str(folder), str(port), address]
        stack.enter_context(run_server(command, f"http://{HOST}:{port}/health"))
        targets[name] = LoadTarget(f"http://{HOST}:{port}/get-online-features", bodies)
    return targets


def _require_equal_features(tondo: LoadTarget, feast: LoadTarget) -> None:
    for index in range(_COMPARED_REQUESTS):
        values, reply = [*_post(tondo, index)["rows"][0]["values"].values()], _post(feast, index)
        results = dict(zip(reply["metadata"]["feature_names"], reply["results"], strict=True))
        feast_values = [results[name]["values"][0] for name in ("amount", "score")]
        if values != feast_values or None in values:
            raise Unavailable(
                f"Tondo returned {values}, but Feast returned {feast_values}",
                "Report this as a bug, with your version of Feast.",
            )


def _post(target: LoadTarget, index: int) -> Any:
    request = urllib.request.Request(
        target.url, target.bodies[index], {"Content-Type": target.kind}
    )
    with urllib.request.urlopen(request, timeout=30) as response:
        return orjson.loads(response.read())


def _median_results(
    targets: dict[str, LoadTarget], connections: int, seconds: float, statistic: str
) -> dict[str, float]:
    """Loads the targets in turns, after a round that warms them up."""
    samples: dict[str, list[float]] = {name: [] for name in targets}
    for _ in range(1 + _ROUNDS):
        for name, target in targets.items():
            result = require_complete(run_closed_loop(target, connections, seconds))
            samples[name].append(result[statistic])
    return {name: median(values[1:]) for name, values in samples.items()}

"""Runs replicas with synthetic features and models, without Ray Serve or HAProxy."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

import numpy as np
import pyarrow as pa
import xgboost

from tondo.app.cluster.lifecycle.service.ports import find_free_port
from tondo.app.installation.home import Home
from tondo.examples.bench.processes import HOST, run_server
from tondo.examples.bench.synthetic_features import flights_plan, populate_store, request_rows
from tondo.features.definitions.plan import ServicePlan
from tondo.features.online.lmdb import LmdbStore
from tondo.features.online.store import OnlineStore
from tondo.features.system.clock import SystemClock
from tondo.features.values.dtypes import to_arrow
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import DesiredModel, DesiredState, save_state
from tondo.training.package import (
    Package,
    PackageContent,
    bins_of,
    compile_table,
    matrix_columns,
    validate_in_child,
    write_package,
)

_TREE_COUNT, _MAX_DEPTH = 100, 6
_ROW_COUNT, _SEED = 5_000, 28
_EVENT_COUNT = 20_000
_TIERS = (1, 4)


def write_installation(
    folder: Path, store: OnlineStore | None = None, views: int | None = None, copies: int = 0
) -> Sequence[Mapping[str, object]]:
    """Writes features and the models ``tier-1`` and ``tier-4``; returns request rows for them.

    ``copies`` adds the models ``model-0`` and so on, each of which a replica loads on its own.
    """
    home, plan = Home(folder), flights_plan(views)
    populate_store(store or LmdbStore(home.online), plan, _EVENT_COUNT, SystemClock().now())
    package = write_model(folder / "package", plan)
    models = [
        DesiredModel(f"tier-{tier}", 1, str(package.path), package.digest, tier=tier)
        for tier in _TIERS
    ]
    if copies:
        size = validate_in_child(package.path, package.digest).resident_bytes
        models += [
            DesiredModel(f"model-{n}", n + 2, str(package.path), package.digest, bytes=size)
            for n in range(copies)
        ]
    policies = [ServingPolicy(f"tier-{tier}", tier=tier) for tier in _TIERS]
    save_state(home.serving_state, DesiredState(tuple(models), (), 1, tuple(policies)))
    return request_rows(plan, 1_000)


@contextmanager
def run_replica(folder: Path, *prefix: str, **variables: str) -> Iterator[str]:
    """Runs a replica in a subprocess with ``folder`` as its home, and yields its URL.

    ``prefix`` is an optional wrapper command, such as ``nice``. ``variables`` are settings.
    """
    port = find_free_port()
    command = [*prefix, sys.executable, "-m", "tondo.examples.bench.arms.replica", str(port)]
    url = f"http://{HOST}:{port}"
    readiness_url = f"{url}/v2/health/ready"
    with run_server(
        command, readiness_url, TONDO_HOME=str(folder), TONDO_HTTP_AUTH="off", **variables
    ):
        yield url


def write_model(folder: Path, plan: ServicePlan) -> Package:
    """Trains 100 trees of depth 6 on random features and returns the saved model package."""
    rng = np.random.default_rng(_SEED)
    rows = pa.table(
        {
            output.column: pa.array(_random_values(rng, output.dtype)).cast(to_arrow(output.dtype))
            for output in plan.outputs
        }
    )
    columns = matrix_columns(plan)
    matrix = compile_table(plan, columns)(rows)
    label = (matrix[:, 0] + rng.normal(size=_ROW_COUNT) > np.median(matrix[:, 0])).astype(float)
    parameters = {"objective": "binary:logistic", "max_depth": _MAX_DEPTH, "nthread": 1}
    booster = xgboost.train(parameters, xgboost.DMatrix(matrix, label=label), _TREE_COUNT)
    content = PackageContent(
        family="bench",
        plan=plan,
        columns=columns,
        model=bytes(booster.save_raw("ubj")),
        objective="binary:logistic",
        samples=rows.slice(0, 50),
        reference={columns[0].name: bins_of(matrix[:, 0])},
        score_rows=matrix[:500],
        primary_metric="auc",
    )
    return write_package(folder, content)


def _random_values(rng: np.random.Generator, dtype: str) -> list[object]:
    numbers = rng.gamma(2.0, 10.0, _ROW_COUNT)
    if dtype == "str":
        return [f"name-{int(number)}" for number in numbers]
    if dtype == "bool":
        return [bool(number > 20) for number in numbers]
    return list(map(float if dtype == "float" else int, numbers))

"""Benchmarks a scikit-learn pipeline and a no-op model class in a replica without Ray.

The baselines are FastAPI for the pipeline and MLServer for the class. The pipeline runs in the
replica's process, so the class's extra latency is the cost of calling another process.
"""

from __future__ import annotations

import shutil
import sys
from collections.abc import Mapping, Sequence
from itertools import pairwise
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.cluster.lifecycle.service.ports import find_free_port
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.examples.bench.arms import nothing
from tondo.examples.bench.load import MAX_CONNECTIONS, LoadTarget, run_closed_loops
from tondo.examples.bench.processes import HOST, run_server
from tondo.examples.bench.report import Json, build_report, resolve_size
from tondo.examples.bench.synthetic_replicas import run_replica
from tondo.features import FeatureService, Library, RequestView, col, resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.durations import MINUTE
from tondo.features.system.clock import SystemClock
from tondo.serving.models.desired import DesiredModel, DesiredState, save_state
from tondo.training import fit_sklearn, steps
from tondo.training.canvas import CanvasModel, Spine, TimeSplit
from tondo.training.dataset import Dataset, TrainingFrame, make_dataset
from tondo.training.progress import ignore_progress
from tondo.training.steps import RunContext
from tondo.training.trainers.own_code import pack_code
from tondo.training.trainers.port import FittedModel
from tondo.training.trainers.xgboost import LocalTrainer

SEED = 7
_ROW_COUNT, _DURATION_S = 5_000, 5.0
_NUMERIC_COLUMNS = [f"x{number}" for number in range(8)]
_REGIONS = ("north", "south", "east", "west")


def run(platform: Platform, size: int | None = None) -> Json:
    """Benchmarks the pipeline and the class; ``size`` is the number of training rows."""
    count = resolve_size(size, _ROW_COUNT, 1_000, "rows")
    with TemporaryDirectory(prefix="tondo-bench-") as temp_dir:
        folder = Path(temp_dir)
        dataset = _generate_dataset(folder / "rows.parquet", count)
        pipeline = _build_pipeline()
        models = {"pipeline": fit_sklearn(pipeline, dataset), "nothing": _noop_model(dataset)}
        _install_models(folder / "home", dataset, models)
        rows = _request_payloads(dataset)
        bodies = [orjson.dumps({"request": row}) for row in rows]
        with run_replica(folder / "home") as url:
            tondo_results = {
                name: run_closed_loops(
                    LoadTarget(f"{url}/v1/models/{name}/predict", bodies), _DURATION_S
                )
                for name in models
            }
        fastapi_results = _measure_fastapi(folder / "pipeline.joblib", pipeline, rows)
        python = platform.settings.bench.mlserver_python
        mlserver_rps = _measure_mlserver(python, folder / "mlserver") if python else None
    p50_ms = {
        name: load_results[1]["p50_us"] / 1_000 for name, load_results in tondo_results.items()
    }
    throughput = {
        name: load_results[MAX_CONNECTIONS]["requests_per_s"]
        for name, load_results in tondo_results.items()
    }
    return build_report(
        "pipelines",
        seed=SEED,
        baseline="the same pipeline in FastAPI with joblib, and the same class in MLServer",
        values={
            "pipeline_requests_per_s": throughput["pipeline"],
            "fastapi_requests_per_s": fastapi_results[MAX_CONNECTIONS]["requests_per_s"],
            "class_requests_per_s": throughput["nothing"],
            "mlserver_requests_per_s": mlserver_rps,
            "pipeline_p50_ms": round(p50_ms["pipeline"], 3),
            "class_p50_ms": round(p50_ms["nothing"], 3),
            "class_adds_ms": round(p50_ms["nothing"] - p50_ms["pipeline"], 3),
            "errors": sum(
                stats["errors"]
                for load_results in tondo_results.values()
                for stats in load_results.values()
            ),
        },
        ratios={
            "pipeline_vs_fastapi": throughput["pipeline"]
            / fastapi_results[MAX_CONNECTIONS]["requests_per_s"],
            "class_vs_mlserver": throughput["nothing"] / mlserver_rps if mlserver_rps else None,
        },
        packages=("scikit-learn", "onnxruntime", "fastapi"),
    )


def _build_model(split_boundaries: Sequence[int]) -> CanvasModel:
    spine = Spine("bench", time="at", label="label")
    return CanvasModel("bench.asked", "asked", spine, TimeSplit(*pairwise(split_boundaries)))


def _noop_model(dataset: Dataset) -> FittedModel:
    limits = {"memory": 2_000_000_000, "time_limit": MINUTE, "requirements": []}
    spec = {"class": "nothing:Nothing", "paths": ["."], **limits}
    return pack_code(spec, dataset, {"nothing.py": Path(nothing.__file__)}, {})


def _build_plan() -> ServicePlan:
    """Returns a plan that passes request fields through as features."""
    fields = {**dict.fromkeys(_NUMERIC_COLUMNS, float), "place": str}
    view = RequestView("asked", request=fields, features={name: col(name) for name in fields})
    return resolve(Library.from_definitions([view, FeatureService("asked", [view])]), "asked")


def _generate_dataset(file: Path, rows: int) -> Dataset:
    """Generates a dataset whose label depends on a numeric and a categorical column."""
    rng, minutes = np.random.default_rng(SEED), np.arange(rows, dtype=np.int64) * MINUTE
    numeric_values = rng.normal(size=(rows, len(_NUMERIC_COLUMNS)))
    regions = rng.integers(0, len(_REGIONS), rows)
    probability = 1 / (1 + np.exp(-numeric_values[:, 0] - regions + 1.5))
    columns: dict[str, Any] = {
        "at": pa.array(minutes).cast(pa.timestamp("us", tz="UTC")),
        "__label": (rng.random(rows) < probability).astype(np.float64),
        **{
            f"asked__{name}": numeric_values[:, index]
            for index, name in enumerate(_NUMERIC_COLUMNS)
        },
        "asked__place": np.array(_REGIONS)[regions],
    }
    pq.write_table(pa.table(columns), file)
    boundaries = [int(minutes[-1] * fraction) for fraction in (0.0, 0.6, 0.8, 1.0)]
    return make_dataset(
        _build_model(boundaries),
        TrainingFrame(_build_plan(), (file,), {"id": "bench", "snapshots": {}}),
    )


def _build_pipeline() -> Any:
    from sklearn.compose import make_column_transformer
    from sklearn.linear_model import LogisticRegression
    from sklearn.pipeline import make_pipeline
    from sklearn.preprocessing import OneHotEncoder, StandardScaler

    columns = make_column_transformer(
        (StandardScaler(), [f"asked__{name}" for name in _NUMERIC_COLUMNS]),
        (OneHotEncoder(handle_unknown="ignore"), ["asked__place"]),
    )
    return make_pipeline(columns, LogisticRegression())


def _install_models(folder: Path, dataset: Dataset, models: Mapping[str, FittedModel]) -> None:
    """Creates a home directory whose serving state includes the given models."""
    desired_models = []
    for number, (name, fitted_model) in enumerate(models.items(), 1):
        frame, path = TrainingFrame(dataset.plan, (), {}), folder / name
        path.mkdir(parents=True)
        context = RunContext(
            _build_model(range(4)),
            frame,
            name,
            path,
            LocalTrainer(),
            SystemClock(),
            ignore_progress,
        )
        package = steps.assemble(context, dataset, fitted_model)
        desired_models.append(DesiredModel(name, number, str(package.path), package.digest))
    save_state(Home(folder).serving_state, DesiredState(tuple(desired_models), (), 1))


def _request_payloads(dataset: Dataset) -> list[dict[str, Any]]:
    """Returns request payloads for the first 500 test rows."""
    table = dataset.test.table.select([f"asked__{name}" for name in (*_NUMERIC_COLUMNS, "place")])
    fields = table.rename_columns([name.removeprefix("asked__") for name in table.column_names])
    rows: list[dict[str, Any]] = fields.slice(0, 500).to_pylist()
    return rows


def _measure_fastapi(file: Path, pipeline: Any, rows: list[dict[str, Any]]) -> dict[int, Json]:
    """Benchmarks the pipeline in FastAPI, sending its input columns by name."""
    import joblib

    joblib.dump(pipeline, file)
    bodies = [
        orjson.dumps({f"asked__{name}": value for name, value in row.items()}) for row in rows
    ]
    port = find_free_port()
    url = f"http://{HOST}:{port}"
    command = [sys.executable, "-m", "tondo.examples.bench.arms.own_server", str(file), str(port)]
    with run_server(command, f"{url}/docs"):
        return run_closed_loops(LoadTarget(f"{url}/predict", bodies), _DURATION_S)


def _measure_mlserver(python: str, folder: Path) -> float:
    """Returns MLServer's requests per second for the no-op model, run in a worker process."""
    ports = {f"{name}_port": find_free_port() for name in ("http", "grpc", "metrics")}
    files = {
        "settings.json": {"host": HOST, "debug": False, **ports},
        "model-settings.json": {"name": "model", "implementation": "nothing_mlserver.Nothing"},
    }
    folder.mkdir()
    for name, content in files.items():
        (folder / name).write_bytes(orjson.dumps(content))
    shutil.copy(Path(nothing.__file__).with_name("nothing_mlserver.py"), folder)
    tensor = {"name": "row", "datatype": "FP32", "shape": [1, 9], "data": [0.5] * 9}
    url = f"http://{HOST}:{ports['http_port']}/v2"
    target = LoadTarget(f"{url}/models/model/infer", [orjson.dumps({"inputs": [tensor]})])
    command = [str(Path(python).with_name("mlserver")), "start", str(folder)]
    with run_server(command, f"{url}/health/ready", PYTHONPATH=str(folder)):
        load_results = run_closed_loops(target, _DURATION_S)
    return float(load_results[MAX_CONNECTIONS]["requests_per_s"])

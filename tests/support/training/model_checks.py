"""Imports a model, and compares its served answers with the original's."""

from __future__ import annotations

import asyncio
import json
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.asgi_client import replies
from tests.support.features.online_world import Store
from tests.support.training.generated_models import ROWS, TYPES, Case
from tests.unit.conftest import Exporter, Sink
from tondo.app.models.runs.service.trainers import with_file_inputs
from tondo.features import FeatureService, RequestView, col
from tondo.features.definitions.library import Library, resolve
from tondo.features.system.clock import SystemClock
from tondo.serving import batch
from tondo.serving.models.cache import ModelCache
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.models.loader import ReplicaLoader
from tondo.serving.models.slots import ModelSlots
from tondo.serving.monitoring.metrics import BatchedMetrics
from tondo.serving.prediction_logs.buffer import BufferedLog
from tondo.serving.predictor import Predictor
from tondo.serving.replica import Replica
from tondo.serving.web.access import OpenAccess
from tondo.serving.web.shell import PredictionApp
from tondo.training import CanvasModel, Spine, TimeSplit, steps
from tondo.training.dataset import Dataset, TrainingFrame, make_dataset
from tondo.training.package import Package
from tondo.training.package.class_matching import ClassOptions
from tondo.training.package.intake import inspect_model_file
from tondo.training.progress import ignore_progress
from tondo.training.rows.spine import build_spine
from tondo.training.steps import RunContext
from tondo.training.trainers.estimators.imported import load_in_process
from tondo.training.trainers.estimators.pickled import import_pickle_in_process, is_pickle
from tondo.training.trainers.native_import import ImportOptions, import_native_model
from tondo.training.trainers.xgboost import LocalTrainer

START = datetime(2025, 1, 1, tzinfo=UTC)
TIMES = [START + timedelta(hours=hour) for hour in range(ROWS)]
SPLIT = TimeSplit(
    train=(TIMES[0], TIMES[150]), validate=(TIMES[150], TIMES[250]), test=(TIMES[250], TIMES[-1])
)
ARROW = {float: pa.float64(), int: pa.int64(), bool: pa.bool_(), str: pa.string()}
DEFINITIONS = """
import tondo.features as f
fields = {{{fields}}}
rows = f.Source("rows", table="lake.rows", event_time="at")
form = f.RequestView("form", request=fields, features={{name: f.col(name) for name in fields}})
inputs = f.FeatureService("inputs", [form])
"""
MODEL = """
from tests.support.training.model_checks import SPLIT
from tondo.features import col
from tondo.training import CanvasModel, Spine
SPINE = Spine(table="lake.rows", time="at", label={label})
MODEL = CanvasModel(family="p.m", service="inputs", spine=SPINE, split=SPLIT, answer={answer!r})
"""


def table_of(rows: pd.DataFrame, fields: list[str], prefix: str = "") -> pa.Table:
    """The fields of some rows, with the types that the family declares."""
    return pa.table({prefix + n: pa.array(rows[n].tolist(), ARROW[TYPES[n]]) for n in fields})


def labeled_rows(case: Case) -> pa.Table:
    """The family's table."""
    rows = table_of(case.rows, case.fields).append_column("y", pa.array(case.rows["y"].tolist()))
    return rows.append_column("at", pa.array(TIMES, pa.timestamp("us", "UTC")))


def prepared(case: Case, folder: Path) -> tuple[RunContext, Dataset, ImportOptions]:
    """The family of a case with its rows, and the options of the import."""
    types = {name: TYPES[name] for name in case.fields}
    form = RequestView("form", request=types, features={name: col(name) for name in types})
    plan = resolve(Library.from_definitions([form, FeatureService("inputs", [form])]), "inputs")
    spine = Spine("lake.rows", time="at", label=eval(case.label, {"col": col}))
    model = CanvasModel("p.m", "inputs", spine, SPLIT, answer=case.answer)
    rows = build_spine(model, labeled_rows(case), [plan])
    for name in case.fields:
        rows = rows.append_column(f"form__{name}", rows[name])
    pq.write_table(rows, folder / "rows.parquet")
    frame = TrainingFrame(plan, (folder / "rows.parquet",), {})
    positive, classes = case.options.get("positive_class", ""), case.options.get("classes", ())
    options = ImportOptions(
        case.options.get("fill", ""), ClassOptions(spine.labels()[""], positive, tuple(classes))
    )
    if not is_pickle(case.file):
        model = with_file_inputs(case.file, inspect_model_file(case.file), model, plan)
    context = RunContext(
        model, frame, "run", folder, LocalTrainer(), SystemClock(), ignore_progress
    )
    return context, make_dataset(model, frame), options


def imported(case: Case, folder: Path) -> Package:
    """Imports a case as ``tondo models import`` does, but without a lake and child processes."""
    context, dataset, options = prepared(case, folder)
    if is_pickle(case.file):
        fitted = import_pickle_in_process(case.file, dataset, options)
    else:
        fitted = import_native_model(case.file, dataset, options, load=load_in_process)
    return steps.assemble(context, dataset, fitted)


def in_a_batch(package: Package, rows: pa.Table) -> list[Any]:
    """The answers of a batch prediction."""
    model = batch.BatchModel(
        family="p.m", version=1, digest=package.digest, run="run", find=lambda _: package.path
    )
    try:
        return batch.predict_table(model, rows)["prediction"].to_pylist()
    finally:  # a worker keeps its last model loaded
        batch._load_model(package.path, package.digest)[1].close()
        batch._load_model.cache_clear()


def over_http(package: Package, rows: list[dict[str, Any]]) -> list[Any]:
    """The answers of a replica to one request with all rows, and then to one for each row."""
    clock, metrics = SystemClock(), BatchedMetrics(Exporter())
    loader = ReplicaLoader(Store(), Store(), clock, cache_us=0, shared_us=0)
    cache = ModelCache(loader.model, 10**10, clock)
    predictor = Predictor(clock, BufferedLog(Sink()), metrics, cache)
    slots = ModelSlots(predictor, cache, loader.service, lambda _: None)
    app = PredictionApp(predictor, OpenAccess(), metrics)
    replica = Replica(
        predictor, slots, app, BufferedLog(Sink()), metrics, package.path.with_name("none")
    )
    desired = DesiredModel("m", 1, str(package.path), package.digest)
    replica.set_models(DesiredState((desired,), (), 1))

    async def post(body: Any) -> Any:
        message = {"type": "http.request", "body": json.dumps(body).encode()}
        start, *parts = await replies(app, "/v1/models/m/predict", [message])
        answer = json.loads(b"".join(part["body"] for part in parts))
        assert start["status"] == 200, answer
        return answer

    async def ask() -> list[Any]:
        bodies = [{"request": row} for row in rows]
        together = (await post({"rows": bodies}))["predictions"]
        return [*together, *[(await post(body))["predictions"][0] for body in bodies]]

    try:
        return asyncio.run(ask())
    finally:
        replica.close()


def check_answers(answers: list[Any], expected: list[Any], rows: pd.DataFrame) -> None:
    """Fails with the first row whose answer is not the library's."""
    for answer, right, row in zip(answers, expected, rows.to_dict("records"), strict=True):
        if np.isfinite(list(right.values()) if isinstance(right, dict) else right).all():
            found = dict(answer) if isinstance(right, dict) else answer
            assert found == pytest.approx(right, rel=1e-4, abs=1e-4), row


def written_project(case: Case, project: Path) -> Path:
    """Writes the project of a case's family."""
    (project / "models" / "m").mkdir(parents=True)
    (project / "project.yaml").write_text(
        "apiVersion: tondo/v1\nkind: Project\nmetadata: {name: p}"
    )
    fields = ", ".join(f"{name!r}: {TYPES[name].__name__}" for name in case.fields)
    (project / "definitions.py").write_text(DEFINITIONS.format(fields=fields))
    source = MODEL.format(label=case.label, answer=case.answer)
    (project / "models" / "m" / "model.py").write_text(source)
    return project

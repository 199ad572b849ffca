"""What unit tests share: a small project, and a replica without Ray."""

from __future__ import annotations

import asyncio
import fcntl
import io
import json
import logging
import os
import struct
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any

import numpy as np
import pyarrow as pa
import pytest

from tests.conftest import Tondo
from tests.support.loopback import on_port
from tests.support.training.learnable_flights import START, flights_plan
from tondo.features.offline.lake import Lake, TableSpec
from tondo.features.online.blocks import ServedBlock
from tondo.features.online.served import Position, Served
from tondo.features.system.deadline import NO_DEADLINE, set_deadline
from tondo.features.system.request_caller import CURRENT_CALLER
from tondo.features.testing import ManualClock
from tondo.serving.inputs.plan import request_shape
from tondo.serving.logs import REQUEST_ID, JsonFormatter
from tondo.serving.models.cache import ModelCache
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.models.model import LoadedModel, RespondingVersion
from tondo.serving.models.slots import ModelSlots
from tondo.serving.monitoring.metrics import BatchedMetrics
from tondo.serving.prediction_logs.buffer import BufferedLog
from tondo.serving.prediction_logs.tables import read_batch
from tondo.serving.predictor import OnlineFeatures, Predictor
from tondo.serving.replica import Replica
from tondo.serving.web.access import OpenAccess
from tondo.serving.web.shell import PredictionApp

DEFINITIONS = '''"""Definitions of a shop."""

from tondo.features import Entity, FeatureService, FeatureView, Source, col, count, hours, mean

card = Entity("card", key="card", description="A payment card.")
payments = Source(
    "payments",
    table="lake.payments",
    event_time="paid_at",
    schema={"card": str, "amount": float, "paid_at": "time"},
)
spending = FeatureView(
    "spending",
    entity=card,
    source=payments,
    owner="risk",
    features={"mean_3h": mean(col("amount")).over(hours(3)), "count_3h": count().over(hours(3))},
)
fraud = FeatureService("fraud", [spending])
'''
PROJECT = """apiVersion: tondo/v1
kind: Project
metadata: {name: shop, owner: risk}
spec: {tier: 2}
"""
MODEL = '''"""The model of the shop."""

from tests.support.training.learnable_flights import flights_model

MODEL = flights_model(family="shop.fraud", service="fraud", owner="risk")
'''
DEPLOYMENT = """apiVersion: tondo/v1
kind: Deployment
metadata: {name: fraud}
spec: {family: shop.fraud, version: "@champion"}
"""


@pytest.fixture(autouse=True)
def _request_context() -> Iterator[None]:
    """Forgets a request that a test began outside a task, so that later tests do not inherit it."""
    yield
    REQUEST_ID.set("")
    CURRENT_CALLER.set(0)
    set_deadline(NO_DEADLINE)


@pytest.fixture
def shop(tmp_path: Path) -> Path:
    """A whole project: definitions, a model, a deployment."""
    folder = tmp_path / "shop"
    (folder / "models" / "fraud").mkdir(parents=True)
    (folder / "definitions.py").write_text(DEFINITIONS)
    (folder / "project.yaml").write_text(PROJECT)
    (folder / "deployment.yaml").write_text(DEPLOYMENT)
    (folder / "models" / "fraud" / "model.py").write_text(MODEL)
    return folder


@pytest.fixture
def applied(shop: Path, tondo: Tondo) -> Path:
    """The same, applied to the installation."""
    assert tondo("apply", shop, "--yes").code == 0
    return shop


@pytest.fixture
def no_plots(monkeypatch: pytest.MonkeyPatch) -> None:
    """The plots' library is not installed: they take a third of the time of a small training."""
    monkeypatch.setitem(sys.modules, "matplotlib", None)


def times(micros: Any) -> pa.Array:
    """UTC µs as times."""
    return pa.array(micros, pa.int64()).cast(pa.timestamp("us", tz="UTC"))


def create_table(lake: Lake, name: str, rows: pa.Table) -> None:
    """A new table of the lake with these rows."""
    lake.create(TableSpec(name, rows.schema))
    lake.append(name, rows)


PLAN = request_shape(flights_plan())
BODY = {
    "entities": {"carrier": "UA"},
    "request": {"distance": 100, "hour": 18, "dest": "BOS"},
}
ANSWER = [1.5, 3, 100.0, True, "BOS"]


class Reader:
    """Answers every row with the same features, or fails as a store does."""

    def __init__(self) -> None:
        self.served = Served(
            list(ANSWER),
            ["value"] * 5,
            ["none"] * 5,
            {"carrier_delay": Position(1, 10, (7,))},
            tiers={"carrier_delay": ("L1", 2_500_000)},
        )
        self.failure: Exception | None = None
        self.asked: list[tuple[dict[str, object], int]] = []

    def read(self, rows: Sequence[dict[str, object]], q: Sequence[int]) -> ServedBlock:
        """One answer per row."""
        if self.failure is not None:
            raise self.failure
        self.asked += zip(rows, q, strict=True)
        return ServedBlock.from_rows([self.served] * len(rows))


class Runtime:
    """Scores a row with its first feature plus a version's own number."""

    def __init__(self, plus: float) -> None:
        self.plus = plus

    def predict(self, matrix: Any) -> Any:
        """One score per row."""
        return matrix[:, 0].astype(np.float64) + self.plus


class Exporter:
    """Keeps what was exported."""

    def __init__(self) -> None:
        self.counts: list[tuple[str, int, dict[str, str]]] = []
        self.levels: dict[str, float] = {}

    def count(self, name: str, amount: int, labels: Any) -> None:
        """Adds to a counter."""
        self.counts.append((name, amount, dict(labels)))

    def observe(self, name: str, values: Any, labels: Any) -> None:
        """Takes values."""

    def level(self, name: str, value: float, labels: Any = None) -> None:
        """Keeps the last one."""
        self.levels[name] = value


class Sink:
    """Keeps what was logged, or fails."""

    def __init__(self) -> None:
        self.tables: list[tuple[str, pa.Table]] = []
        self.broken = False

    def write(self, table: str, columns: str, batch: bytes) -> None:
        """Keeps a batch."""
        if self.broken:
            raise OSError("no space left")
        self.tables.append((table, read_batch(batch)))


class Bench:
    """A whole replica without Ray: predictor, slots, log, metrics and HTTP application."""

    def __init__(self, folder: Path, budget: int = 1_000) -> None:
        self.clock, self.reader, self.sink, self.exporter = (
            *(ManualClock(START), Reader()),
            *(Sink(), Exporter()),
        )
        self.refused: dict[str, Exception] = {}
        self.loaded: list[str] = []
        self.log = BufferedLog(self.sink, capacity=4)
        self.metrics = BatchedMetrics(self.exporter)
        self.cache = ModelCache(self.load, budget, self.clock)
        self.predictor = Predictor(self.clock, self.log, self.metrics, self.cache)
        self.foreseen: list[str] = []
        self.slots = ModelSlots(
            *(self.predictor, self.cache, self.load_service),
            lambda wanted: self.foreseen.append(wanted.name),
        )
        self.state_file = folder / "serving.json"
        self.app = PredictionApp(self.predictor, OpenAccess(), self.metrics)
        self.replica = Replica(
            *(self.predictor, self.slots, self.app, self.log, self.metrics, self.state_file)
        )

    def load(self, wanted: DesiredModel) -> LoadedModel:
        """A model whose score says its version."""
        if wanted.digest in self.refused:
            raise self.refused[wanted.digest]
        self.loaded.append(wanted.digest)
        version = RespondingVersion("flights.late", wanted.version)
        prepare = _first_column
        runtime = Runtime(float(wanted.version))
        return LoadedModel(
            version, wanted.digest, PLAN, self.reader, prepare, runtime, ("delay", "distance")
        )

    def load_service(self, data: dict[str, Any]) -> OnlineFeatures:
        """The one feature service there is."""
        return OnlineFeatures(PLAN, self.reader)

    def serve(self, version: int, generation: int, digest: str = "") -> Any:
        """Pushes a desired state with one model."""
        model = DesiredModel("late", version, "/p", digest or f"d{version}")
        return self.replica.set_models(DesiredState((model,), (), generation))[0]

    def ask(
        self, path: str, body: object = BODY, method: str = "POST", **more: Any
    ) -> tuple[int, dict[str, str], Any]:
        """One HTTP request through the ASGI application: status, headers, JSON."""
        content = body if isinstance(body, bytes) else json.dumps(body).encode()
        messages = more.get("messages") or [{"type": "http.request", "body": content}]
        app, query = more.get("app", self.app), more.get("query", b"")
        return self.call(app, method, path, messages, query, more.get("headers", ()))

    def raw(
        self, path: str, kind: str, *parts: bytes, method: str = "POST", **more: bytes
    ) -> tuple[int, dict[str, str], bytes]:
        """One request whose body comes in parts and is no JSON: status, headers, bytes."""
        messages = [{"type": "http.request", "body": part, "more_body": True} for part in parts]
        messages[-1]["more_body"] = False
        scope = {"type": "http", "method": method, "path": path, "query_string": b""}
        named = [(name.replace("_", "-").encode(), value) for name, value in more.items()]
        headers = [(b"content-type", kind.encode()), *named]
        return asyncio.run(_asgi(self.app, {**scope, "headers": headers}, messages))

    def call(
        self,
        app: Any,
        method: str,
        path: str,
        messages: list[dict[str, Any]],
        query: bytes = b"",
        headers: Sequence[tuple[bytes, bytes]] = (),
    ) -> tuple[int, dict[str, str], Any]:
        """One request through any ASGI application."""
        scope = {"type": "http", "method": method, "path": path, "query_string": query}
        given = {**scope, "headers": list(headers)}
        status, told, content = asyncio.run(_asgi(app, given, messages))
        return status, told, json.loads(content)


@contextmanager
def json_lines(logger: str) -> Iterator[Callable[[], list[dict[str, Any]]]]:
    """What a process of the platform would log inside the block."""
    lines = io.StringIO()
    handler = logging.StreamHandler(lines)
    handler.setFormatter(JsonFormatter())
    logging.getLogger(logger).addHandler(handler)
    try:
        yield lambda: [json.loads(line) for line in lines.getvalue().splitlines()]
    finally:
        logging.getLogger(logger).removeHandler(handler)


def _first_column(rows: Sequence[Sequence[object]]) -> Any:
    return np.array([[row[0]] for row in rows], dtype=np.float32)


async def _asgi(
    app: Any, scope: dict[str, Any], messages: list[dict[str, Any]]
) -> tuple[int, dict[str, str], bytes]:
    sent: list[dict[str, Any]] = []
    waiting = iter(messages)

    async def receive() -> dict[str, Any]:
        return next(waiting)

    async def send(message: dict[str, Any]) -> None:
        sent.append(message)

    await app(scope, receive, send)
    headers = {name.decode(): value.decode() for name, value in sent[0]["headers"]}
    return sent[0]["status"], headers, b"".join(part["body"] for part in sent[1:])


@pytest.fixture
def replica(tmp_path: Path) -> Bench:
    """A replica that serves version 1."""
    bench = Bench(tmp_path)
    bench.serve(1, 1)
    return bench


@pytest.fixture
def port(replica: Bench) -> Iterator[int]:
    """Where that replica answers HTTP."""
    with on_port(replica.app) as port:
        yield port


@pytest.fixture
def nfs(monkeypatch: pytest.MonkeyPatch) -> None:
    """Locks as Linux has them on NFS: of a file's bytes, exclusive only if they may be written."""
    if not hasattr(fcntl, "F_OFD_SETLKW"):
        pytest.skip("only Linux has these locks")

    def lock_bytes(file: IO[str] | int, how: int) -> None:
        kind = fcntl.F_WRLCK if how & fcntl.LOCK_EX else fcntl.F_RDLCK
        command = fcntl.F_OFD_SETLK if how & fcntl.LOCK_NB else fcntl.F_OFD_SETLKW
        fcntl.fcntl(file, command, struct.pack("hhqqi", kind, os.SEEK_SET, 0, 0, 0))

    monkeypatch.setattr(fcntl, "flock", lock_bytes)

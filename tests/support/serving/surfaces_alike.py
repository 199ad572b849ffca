"""Sends the same request in each format of the prediction service."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from typing import Any

import pyarrow as pa

from tests.support.serving.tables import ARROW, stream
from tests.unit.conftest import BODY
from tondo.features.system.deadline import current_deadline
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.web.problem import error_status

LINES = "application/x-ndjson"
INPUTS = {"inputs": [{"name": "features", "datatype": "FP32", "shape": [1, 2], "data": [1.5, 2]}]}
Answered = tuple[int, list[float], int]
"""Status, predictions, and the level of degradation."""


def table(**columns: object) -> bytes:
    """One row as an Arrow stream."""
    return stream(pa.table({name: [value] for name, value in columns.items()}))


def native(replica: Any) -> Answered:
    """JSON with entity keys."""
    status, _, answer = replica.ask("/v1/models/late/predict")
    told = answer.get("degradation", {"level": 0})
    return status, answer.get("predictions", []), told["level"]


def lines(replica: Any) -> Answered:
    """One row as a line; a stream that has begun is 200, whatever its lines say."""
    status, _, answer = replica.raw("/v1/models/late/predict", LINES, json.dumps(BODY).encode())
    said = json.loads(answer)
    found = [said["prediction"]] if "prediction" in said else []
    return said.get("status", status), found, said.get("degradation", {"level": 0})["level"]


def by_table(path: str, **columns: object) -> Callable[[Any], Answered]:
    """An Arrow stream, of keys and fields or of features."""

    def ask(replica: Any) -> Answered:
        status, _, answer = replica.raw(f"{path}", ARROW, table(**columns))
        if status != 200:
            return status, [], 0
        found = pa.ipc.open_stream(answer).read_all()
        told = json.loads(found.schema.metadata.get(b"degradation", b'{"level": 0}'))
        return status, found["prediction"].to_pylist(), told["level"]

    return ask


def tensors(replica: Any) -> Answered:
    """The Open Inference Protocol in JSON."""
    status, _, answer = replica.ask("/v2/models/late/infer", INPUTS)
    if status != 200:
        return status, [], 0
    told = answer.get("parameters", {"degradation": 0})
    return status, answer["outputs"][0]["data"], told["degradation"]


def by_handle(replica: Any) -> Answered:
    """A call in the cluster."""
    try:
        answer = asyncio.run(replica.replica.predict("late", BODY))
    except Exception as error:
        return error_status(error)[0], [], 0
    return 200, answer["predictions"], answer["degradation"]["level"]


SURFACES = [
    native,
    lines,
    by_table("/v1/models/late/predict", carrier="UA", distance=100, hour=18, dest="BOS"),
    tensors,
    by_table("/v2/models/late/infer", delay=1.5, distance=2.0),
    by_handle,
]


class Timed:
    """A runtime that breaks when told to; it keeps the time that each call had."""

    def __init__(self, replica: Any) -> None:
        self.is_broken = False
        self.left: list[int] = []
        model = replica.predictor.model("late")
        self._runtime = model.runtime
        object.__setattr__(model, "runtime", self)

    def predict(self, matrix: Any) -> Any:
        """Scores, or fails."""
        self.left.append(current_deadline().left())
        if self.is_broken:
            raise RuntimeError("secret")
        return self._runtime.predict(matrix)


def serve(replica: Any, **policy: Any) -> Timed:
    """Model ``late`` with this policy."""
    policies = (ServingPolicy("late", "flights.late", **policy),)
    models = (DesiredModel("late", 1, "/p", "d1"),)
    replica.replica.set_models(DesiredState(models, (), 2, policies))
    return Timed(replica)

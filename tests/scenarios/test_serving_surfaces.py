"""The other formats and protocols of predictions, on a running platform."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import orjson
import pyarrow as pa
import pytest
from tritonclient.grpc import InferenceServerClient, InferInput

from tests.support.app.installation import Installation
from tests.support.app.shop import FAMILY, Body

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(600)]


def test_ndjson_and_arrow_answer_like_json(platform: Installation, bodies: Sequence[Body]) -> None:
    """Through HAProxy."""
    body, path = bodies[0], f"/v1/models/{FAMILY}/predict"
    table = pa.Table.from_pylist([body["entities"] | body["request"]] * 3)
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, table.schema) as stream:
        stream.write_table(table)
    with platform.client() as client:
        expected = client.post(path, json=body).json()["predictions"] * 3
        kind = {"Content-Type": "application/x-ndjson"}
        lines = client.post(path, content=(orjson.dumps(body) + b"\n") * 3, headers=kind).content
        kind = {"Content-Type": "application/vnd.apache.arrow.stream"}
        batches = client.post(path, content=sink.getvalue().to_pybytes(), headers=kind).content
    scores = [orjson.loads(line)["prediction"] for line in lines.splitlines()]
    assert scores == pytest.approx(expected, abs=1e-6)
    scores = pa.ipc.open_stream(batches).read_all()["prediction"].to_pylist()
    assert scores == pytest.approx(expected, abs=1e-6)


def test_grpc_scores_features_from_the_client(platform: Installation) -> None:
    """With Triton's own client."""
    key = {"authorization": f"Bearer {platform.key}"}
    with InferenceServerClient(f"127.0.0.1:{platform.port('TONDO_SERVING_GRPC_PORT')}") as client:
        (features,) = client.get_model_metadata(FAMILY, headers=key).inputs
        rows = np.zeros((3, features.shape[1]), np.float32)
        tensor = InferInput("features", list(rows.shape), "FP32").set_data_from_numpy(rows)
        scores = client.infer(FAMILY, [tensor], headers=key).as_numpy("prediction")
    assert scores.shape == (3,)
    assert 0 < scores[0] < 1

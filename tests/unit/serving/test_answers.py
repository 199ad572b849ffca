"""Answers of several numbers, and inputs of text, are the same on every surface."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest
from tritonclient import grpc, http
from tritonclient.utils import serialize_byte_tensor

from tests.support.serving.several_answers import CLASSES, Several, SeveralBench, serving
from tests.support.serving.surfaces_alike import LINES, table
from tests.support.serving.tables import ARROW, stream
from tests.unit.conftest import BODY
from tondo.serving.inference.scores import infer
from tondo.serving.rpc import parse_infer_message, response_message
from tondo.training.package.answer import Answer

PREDICT, INFER = "/v1/models/late/predict", "/v2/models/late/infer"
KINDS = [
    CLASSES,
    Answer("values", ("width", "height", "depth")),
    Answer("quantiles", ("0.1", "0.5", "0.9")),
    Answer("embedding", width=3),
]
SIZE = "inference_header_content_length"


def columns(content: bytes) -> dict[str, Any]:
    """An Arrow stream as plain columns; maps as objects."""
    found = pa.ipc.open_stream(content).read_all()
    return found.to_pydict(maps_as_pydicts="strict")


@pytest.mark.parametrize("answer", KINDS, ids=lambda answer: answer.kind)
def test_every_surface_gives_the_numbers_of_the_runtime(tmp_path: Path, answer: Answer) -> None:
    """By name or as a list, with the most probable class beside it, and so does the log."""
    replica = serving(tmp_path, answer, {})
    scores = Several().predict(np.array([[1.5]], np.float32))
    (plain,), likeliest = answer.to_json(scores), answer.predicted_classes(scores)
    assert likeliest == (["dog"] if answer is CLASSES else [])

    _, _, found = replica.ask(PREDICT)
    assert (found["predictions"], found.get("predicted_classes", [])) == ([plain], likeliest)
    _, _, lines = replica.raw(PREDICT, LINES, json.dumps(BODY).encode())
    line = json.loads(lines)
    named = {"predicted_class": likeliest[0]} if likeliest else {}
    assert {name: line[name] for name in line if name.startswith("predict")} == {
        "prediction": plain,
        **named,
    }
    row = {"carrier": "UA", "distance": 100, "hour": 18, "dest": "BOS"}
    expected = {"prediction": [plain], **{name: [value] for name, value in named.items()}}
    assert columns(replica.raw(PREDICT, ARROW, table(**row))[2]) == expected
    assert columns(replica.raw(INFER, ARROW, table(delay=1.5, distance=1.5))[2]) == expected
    assert list(answer.columns(scores[:0])) == list(expected)  # an empty part of a batch

    replica.log.flush()
    logged = [rows.to_pydict(maps_as_pydicts="strict") for _, rows in replica.sink.tables]
    assert [value for rows in logged for value in rows["prediction"]] == [plain] * 3


@pytest.mark.parametrize("answer", KINDS, ids=lambda answer: answer.kind)
@pytest.mark.parametrize("is_raw", [True, False])
def test_tensors_have_a_column_for_each_part(tmp_path: Path, answer: Answer, is_raw: bool) -> None:
    """As ``tritonclient`` reads them, in JSON and bytes, and over gRPC; the metadata names them."""
    replica = serving(tmp_path, answer, {})
    rows = np.array([[1.5, 2], [4, 0.5]], np.float32)
    scores = Several().predict(rows)
    body, size = http.InferenceServerClient.generate_request_body(
        [http.InferInput("features", [2, 2], "FP32").set_data_from_numpy(rows, is_raw)],
        outputs=[
            http.InferRequestedOutput(one["name"], is_raw)
            for one in replica.ask("/v2/models/late", method="GET")[2]["outputs"]
        ],
    )
    sizes = {SIZE: b"%d" % size} if size else {}
    status, headers, content = replica.raw(INFER, "application/json", body, **sizes)
    assert status == 200, content
    length = headers.get("inference-header-content-length")
    by_http = http.InferResult.from_response_body(content, header_length=length and int(length))

    tensor = grpc.InferInput("features", [2, 2], "FP32").set_data_from_numpy(rows)
    asked = grpc.service_pb2.ModelInferRequest(model_name="late", inputs=[tensor._get_tensor()])
    asked.raw_input_contents.append(tensor._get_content())
    found = infer(replica.predictor, "late", "", lambda: parse_infer_message(asked))
    by_grpc = grpc.InferResult(response_message(found))
    for result in (by_http, by_grpc):
        np.testing.assert_array_equal(result.as_numpy("prediction"), scores)
        classes = result.as_numpy("predicted_class")
        assert _texts(classes) == (["dog", "newt"] if answer is CLASSES else None)

    described = replica.ask("/v2/models/late", method="GET")[2]["outputs"][0]
    assert described["shape"] == [-1, 3]
    assert described.get("parameters", {"names": []})["names"] == list(answer.names)


def _texts(values: Any) -> list[str] | None:
    if values is None:
        return None
    return [value.decode() if isinstance(value, bytes) else value for value in values]


def test_texts_are_sent_as_texts_or_as_their_codes(tmp_path: Path) -> None:
    """A text that the model does not know is missing, in every form."""
    replica = serving(tmp_path)
    (inputs,) = replica.ask("/v2/models/late", method="GET")[2]["inputs"]
    assert inputs["parameters"]["categories"] == {"distance": ["near", "far"]}
    delay = {"name": "delay", "datatype": "FP32", "shape": [3], "data": [1, 2, 3]}
    texts = {"name": "distance", "datatype": "BYTES", "shape": [3], "data": ["far", "new", "near"]}
    whole = {"name": "features", "datatype": "FP32", "shape": [3, 2], "data": [1, 1, 2, None, 3, 0]}
    expected = [1.0, None, 0.0]
    for body in ([delay, texts], [delay, {**texts, "shape": [3, 1]}], [whole]):
        status, _, found = replica.ask(INFER, {"inputs": body})
        assert status == 200, found
        assert [row[1] for row in found["outputs"][0]["data"]] == expected
        assert found["outputs"][1]["data"][1] is None

    packed = serialize_byte_tensor(np.array(texts["data"], object)).item()
    raw = {**texts, "parameters": {"binary_data_size": len(packed)}}
    del raw["data"]
    head = json.dumps({"inputs": [delay, raw]}).encode()
    size = {SIZE: b"%d" % len(head)}
    found = json.loads(replica.raw(INFER, "application/json", head + packed, **size)[2])
    assert [row[1] for row in found["outputs"][0]["data"]] == expected
    for kind in (pa.string(), pa.dictionary(pa.int32(), pa.string())):
        rows = pa.table({"delay": [1.0, 2, 3], "distance": pa.array(texts["data"]).cast(kind)})
        answers = columns(replica.raw(INFER, ARROW, stream(rows))[2])
        assert [one["dog"] for one in answers["prediction"]][::2] == expected[::2]


@pytest.mark.parametrize(
    ("datatype", "shape", "data", "says"),
    [
        ("FP32", [1], [0], "'distance' must contain strings"),
        ("BYTES", [1], [3], "must contain exactly 1 strings"),
        ("BYTES", [2], ["far"], "must contain exactly 2 strings"),
        ("BYTES", [1, 2], ["far", "far"], "shape [1, 2]"),
    ],
)
def test_what_is_no_text_is_refused(
    tmp_path: Path, datatype: str, shape: Any, data: Any, says: str
) -> None:
    """With what to send instead; a number is not taken for a code."""
    given = {"name": "distance", "datatype": datatype, "shape": shape, "data": data}
    delay = {"name": "delay", "datatype": "FP32", "shape": [1], "data": [1]}
    status, _, answer = serving(tmp_path).ask(INFER, {"inputs": [delay, given]})
    assert (status, says in answer["detail"]) == (400, True), answer


@pytest.mark.parametrize("code", [2, -1, 0.5])
def test_a_number_that_is_no_code_is_refused(tmp_path: Path, code: float) -> None:
    """A model would take it for another text."""
    whole = {"name": "features", "datatype": "FP32", "shape": [1, 2], "data": [1, code]}
    status, _, answer = serving(tmp_path).ask(INFER, {"inputs": [whole]})
    assert (status, f"{code:g} is not a valid category code" in answer["detail"]) == (400, True), (
        answer
    )


def test_a_model_of_texts_is_sent_the_texts(tmp_path: Path) -> None:
    """One input for each text, whatever the model makes of it; numbers are no texts."""
    replica = SeveralBench(tmp_path)
    replica.codes = {}
    replica.texts = {"subject": lambda texts: np.array([[len(one or "")] for one in texts])}
    replica.serve(1, 1)
    (inputs,) = replica.ask("/v2/models/late", method="GET")[2]["inputs"]
    assert inputs == {"name": "subject", "datatype": "BYTES", "shape": [-1]}
    texts = {"name": "subject", "datatype": "BYTES", "shape": [2], "data": ["abc", None]}
    status, _, found = replica.ask(INFER, {"inputs": [texts]})
    assert status == 200, found
    assert [row[1] for row in found["outputs"][0]["data"]] == [3.0, 0.0]
    for given, says in (
        ({**texts, "datatype": "FP32", "data": [1, 2]}, "'subject' must contain strings"),
        ({**texts, "name": "features"}, "unknown input 'features'"),
    ):
        status, _, answer = replica.ask(INFER, {"inputs": [given]})
        assert (status, says in answer["detail"]) == (400, True), answer

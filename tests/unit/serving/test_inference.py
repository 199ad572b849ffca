"""The Open Inference Protocol: tensors in JSON and in bytes, and what does not fit."""

from __future__ import annotations

import gzip
import json
import zlib
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.extra import numpy as arrays

from tondo.features.errors import BadInput
from tondo.serving.inputs.body import MAX_BODY
from tondo.serving.inputs.tensors import DATATYPES, RawBytes, read_tensor

INFER = "/v2/models/late/infer"


def features(data: object, shape: object = (2, 2), **more: object) -> dict[str, Any]:
    """One input with all columns."""
    return {"name": "features", "datatype": "FP32", "shape": shape, "data": data, **more}


REQUEST = json.dumps({"inputs": [features([1, 2, 3, 4])]}).encode()


def infer(replica: Any, *inputs: object, **more: object) -> tuple[int, Any]:
    """Status and JSON of one request."""
    status, _, answer = replica.ask(INFER, {"inputs": list(inputs), **more})
    return status, answer


def test_a_row_may_come_in_each_form_of_json(replica: Any) -> None:
    """Nested, flat, and a tensor for each column are the same request."""
    nested = features([[1.5, 2], [None, 4]])
    columns = [
        {"name": "distance", "datatype": "INT64", "shape": [2], "data": [2, 4]},
        {"name": "delay", "datatype": "FP64", "shape": [2, 1], "data": [1.5, None]},
    ]
    for inputs in ([nested], [features([1.5, 2, None, 4])], columns):
        status, answer = infer(replica, *inputs, id="mine")
        assert status == 200, answer
        assert answer == {
            "model_name": "late",
            "model_version": "1",
            "id": "mine",
            "outputs": [
                {"name": "prediction", "datatype": "FP64", "shape": [2], "data": [2.5, None]}
            ],
        }


@pytest.mark.parametrize("path", ["", "/health/live", "/health/ready", "/models/late/ready",
                                  "/models/late", "/models/late/versions/1"])  # fmt: skip
def test_what_is_there_says_so(replica: Any, path: str) -> None:
    """Health, readiness and metadata answer 200."""
    assert replica.ask(f"/v2{path}", method="GET")[0] == 200


def test_a_refused_model_is_not_ready(replica: Any) -> None:
    """Its own readiness and the server's say 503 until it loads; others go on."""
    from tondo.serving.models.desired import DesiredModel, DesiredState

    replica.refused["bad"] = ValueError("damaged")
    models = (DesiredModel("late", 1, "/p", "d1"), DesiredModel("other", 1, "/p", "bad"))
    replica.replica.set_models(DesiredState(models, (), 2))
    asked = ("/v2/health/ready", "/v2/models/other/ready", "/v2/models/late/ready")
    assert [replica.ask(path, method="GET")[0] for path in asked] == [503, 503, 200]


@pytest.mark.parametrize(
    ("inputs", "says"),
    [
        ([features([1, 2, 3])], "3 values"),
        ([features([[1, 2], [3]])], "rows of equal length"),
        ([features([1, 2, 3], (1, 3))], "shape [1, 3]"),
        ([features([], (0, 2))], "shape [0, 2]"),
        ([features([], (1 << 40, 1 << 40, 0))], "shape"),
        ([features(["1", "2", "3", "4"])], "only numbers"),
        ([features(["x" * 50_000, *[1] * 5_000])], "only numbers"),
        ([features([[1, 2, 3], [4, 5, 6]], (3, 2))], "[2, 3]"),
        ([features([[[1, "2"]], [[3, 4]]])], "only numbers"),
        ([features([1, 2, 3, {}])], "only numbers"),
        ([features([1, 2, None, "4"])], "only numbers"),
        ([features([1, 2, 3, 4], (-1, 2))], "shape"),
        ([features([1, 2, 3, 4], "2,2")], "shape"),
        ([features(None)], "must be a list"),
        ([features([1, 2, 3, 4]), features([1, 2, 3, 4])], "names must be unique"),
        ([features([1, 2, 3, 4], datatype="FP33")], "FP33"),
        ([features([1, 2, 3, 4], datatype="BYTES")], "BYTES"),
        ([features([1.5, 2, 3, 4], datatype="INT32")], "INT32"),
        ([features([1, 2, 3, 400], datatype="UINT8")], "UINT8"),
        (
            [{"name": "delay", "datatype": "FP32", "shape": [1], "data": [1]}],
            "'distance' is missing",
        ),
        ([{"name": "dely", "datatype": "FP32", "shape": [1], "data": [1]}], "'dely'"),
        ([{"name": "features", "datatype": "FP32", "shape": [1, 2]}], "no data"),
        (["features"], "name"),
        ([], "missing"),
    ],
)
def test_what_does_not_fit_is_refused_with_the_reason(
    replica: Any, inputs: list[object], says: str
) -> None:
    """400, and clients of the protocol find the reason under ``error``."""
    status, answer = infer(replica, *inputs)
    assert status == 400
    assert says in answer["detail"]
    assert answer["error"].startswith(answer["detail"])


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("/v2/models/late/versions/7/infer", 404),
        ("/v2/models/other/infer", 404),
        ("/v2/models/late/explain", 404),
        ("/v2/repository/index", 404),
    ],
)
def test_what_is_not_there_is_404(replica: Any, path: str, status: int) -> None:
    """Also a version that is not the one that is served."""
    assert replica.ask(path, {"inputs": [features([1, 2, 3, 4])]})[0] == status


@pytest.mark.parametrize(
    ("encoding", "body", "status"),
    [
        ("gzip", gzip.compress(REQUEST, mtime=0), 200),
        ("deflate", zlib.compress(REQUEST), 200),
        ("gzip", gzip.compress(b" " * (MAX_BODY + 1), mtime=0), 413),
        ("gzip", gzip.compress(b"{}", mtime=0)[:-9], 400),
        ("gzip", b"[]", 400),
        ("br", b"{}", 400),
    ],
)
def test_compressed_bodies_are_bounded(
    replica: Any, encoding: str, body: bytes, status: int
) -> None:
    """They are unpacked as far as a body may be long, and no further."""
    headers = [(b"content-encoding", encoding.encode())]
    assert replica.ask(INFER, body, headers=headers)[0] == status


def test_clients_in_python_write_nan(replica: Any) -> None:
    """Which JSON does not have; it is what null is. What else is no JSON stays none."""
    found = []
    huge = b"NaN, 2, 1.5, 1" + b"0" * 400
    for data in (b"NaN, 2, 1.5, -Infinity", b"NaN, 2, 1.5,", b"[" * 9_999 + b"NaN", huge):
        body = REQUEST.replace(b"1, 2, 3, 4", data)
        status, _, answer = replica.ask(INFER, body)
        found.append((status, answer.get("outputs", [{}])[0].get("data")))
    assert found == [(200, [None, 2.5]), *[(400, None)] * 3]


@pytest.mark.parametrize("size", [b"9999", b"20"])
def test_headers_of_an_earlier_request_do_no_harm(replica: Any, size: bytes) -> None:
    """``tritonclient`` leaves them in the dict that its caller passes again."""
    stale = [(b"inference-header-content-length", size), (b"content-encoding", b"gzip")]
    status, _, answer = replica.ask(INFER, REQUEST, headers=stale)
    assert (status, answer["outputs"][0]["data"]) == (200, [2.0, 4.0])


@pytest.mark.parametrize("size", [b"x", b"-1", b"99999", "٣".encode()])
def test_a_wrong_length_of_the_json_is_refused(replica: Any, size: bytes) -> None:
    """Whatever the header holds."""
    headers = [(b"inference-header-content-length", size)]
    assert replica.ask(INFER, b"{}", headers=headers)[0] == 400


@given(st.data())
def test_both_forms_are_the_same_tensor(data: st.DataObject) -> None:
    """What JSON and raw bytes say of an array of any datatype and shape is that array."""
    datatype = data.draw(st.sampled_from(sorted(DATATYPES)))
    shape = arrays.array_shapes(max_dims=3, max_side=4)
    # JSON has no infinities, and null stands for NaN.
    finite = {"allow_infinity": False} if datatype.startswith("FP") else {}
    found = data.draw(arrays.arrays(DATATYPES[datatype], shape, elements=finite or None))
    head = {"name": "x", "datatype": datatype, "shape": list(found.shape)}
    raw = found.tobytes()
    sized = {**head, "parameters": {"binary_data_size": len(raw)}}
    written = json.loads(json.dumps(found.tolist()).replace("NaN", "null"))
    for given_, rest in ((sized, raw), ({**head, "data": written}, b"")):
        left = RawBytes(memoryview(rest))
        tensor = read_tensor(given_, left)
        left.end()
        assert tensor.values.dtype == found.dtype
        np.testing.assert_array_equal(tensor.values, found)


def test_bytes_that_belong_to_no_tensor_are_refused() -> None:
    """Too few as well as too many."""
    head = {"name": "x", "datatype": "FP32", "shape": [1], "parameters": {"binary_data_size": 4}}
    with pytest.raises(BadInput, match="3 are left"):
        read_tensor(head, RawBytes(memoryview(b"123")))
    left = RawBytes(memoryview(b"12345"))
    read_tensor(head, left)
    with pytest.raises(BadInput, match="unexpected bytes after the last tensor"):
        left.end()

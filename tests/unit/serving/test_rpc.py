"""``tritonclient.grpc``, unchanged, and what other clients of the protocol may send."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from typing import Any

import grpc
import numpy as np
import pytest
from tritonclient.grpc import InferenceServerClient, InferInput, service_pb2, service_pb2_grpc
from tritonclient.utils import InferenceServerException

from tondo.features.durations import SECOND
from tondo.features.system.deadline import current_deadline
from tondo.serving.inputs.body import MAX_BODY
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.rpc import RpcServer, parse_infer_message

ROWS = np.array([[1.5, 2], [np.nan, 4], [3, 1e30]], np.float32)
KEY = {"authorization": "Bearer mine"}


class OneKey:
    """Lets in whoever has this key, or one that is limited."""

    def allows(self, authorization: bytes) -> bool:
        """Whether it is one of them."""
        return authorization in (b"Bearer mine", b"Bearer limited")

    def allows_path(self, authorization: bytes, path: str) -> bool:
        """The limited one is not for everything."""
        return bool(path) or authorization == b"Bearer mine"


@pytest.fixture
def address(replica: Any) -> Iterator[str]:
    """Where the gRPC server of a replica listens, on an event loop of its own."""
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    replica.app.handler.keys = OneKey()
    server = RpcServer(replica.app.handler, "127.0.0.1:0")
    port = asyncio.run_coroutine_threadsafe(server.start(), loop).result(30)
    yield f"127.0.0.1:{port}"
    asyncio.run_coroutine_threadsafe(server.stop(), loop).result(30)
    loop.call_soon_threadsafe(loop.stop)
    thread.join(30)
    loop.close()


@pytest.fixture
def client(address: str) -> Iterator[InferenceServerClient]:
    """A client of that replica."""
    with InferenceServerClient(address) as found:
        yield found


def asked(rows: Any = ROWS) -> list[InferInput]:
    """The rows as the client sends them."""
    return [InferInput("features", list(rows.shape), "FP32").set_data_from_numpy(rows)]


def test_health_and_metadata(client: InferenceServerClient) -> None:
    """What the client asks before it infers; health wants no key."""
    assert client.is_server_live()
    assert client.is_server_ready()
    assert client.is_model_ready("late", headers=KEY)
    assert client.is_model_ready("late", "1", headers=KEY)
    assert not client.is_model_ready("late", "2", headers=KEY)
    assert client.get_server_metadata(headers=KEY).name == "tondo"
    (described,) = client.get_model_metadata("late", headers=KEY).inputs
    assert (described.datatype, list(described.shape)) == ("FP32", [-1, 2])


@pytest.mark.parametrize("packed", [None, "gzip"])
def test_the_scores_come_back(client: InferenceServerClient, packed: str | None) -> None:
    """With the request's own id, packed or not."""
    found = client.infer(
        "late", asked(), request_id="mine", headers=KEY, compression_algorithm=packed
    )
    np.testing.assert_array_equal(found.as_numpy("prediction"), ROWS[:, 0].astype(float) + 1)
    assert found.get_response().id == "mine"


def test_calls_that_are_not_here_say_so(client: InferenceServerClient, caplog: Any) -> None:
    """Without a line in the log: anybody may send them."""
    with pytest.raises(InferenceServerException) as caught:
        client.get_model_config("late")
    assert (caught.value.status(), caplog.records) == ("StatusCode.UNIMPLEMENTED", [])


def test_typed_contents_are_answered_in_kind(address: str) -> None:
    """Clients that fill ``contents`` read their answer there; a tensor for each column will do."""
    columns = [("delay", "FP64", "fp64_contents", [1.5, 3]),
               ("distance", "INT16", "int_contents", [2, 4])]  # fmt: skip
    inputs = [
        {"name": name, "datatype": datatype, "shape": [2], "contents": {place: values}}
        for name, datatype, place, values in columns
    ]
    with grpc.insecure_channel(address) as channel:
        stub = service_pb2_grpc.GRPCInferenceServiceStub(channel)
        request = service_pb2.ModelInferRequest(model_name="late", inputs=inputs)
        found = stub.ModelInfer(request, metadata=list(KEY.items()))
    assert list(found.outputs[0].contents.fp64_contents) == [2.5, 4]
    assert not found.raw_output_contents


@pytest.mark.parametrize(
    ("model", "rows", "key", "code", "says"),
    [
        ("late", ROWS, "Bearer other", "UNAUTHENTICATED", "A project owner"),
        ("lat", ROWS, "Bearer mine", "NOT_FOUND", "Did you mean late"),
        ("lat", ROWS, "Bearer limited", "NOT_FOUND", "is not served. Check .* status$"),
        ("l" * 100_000, ROWS, "Bearer mine", "NOT_FOUND", "llll"),
        ("late", ROWS[:, :1], "Bearer mine", "INVALID_ARGUMENT", r"\[rows, 2\]"),
        ("late", np.zeros((10_001, 2), np.float32), "Bearer mine", "RESOURCE_EXHAUSTED", "10000"),
        (
            "late",
            np.zeros((MAX_BODY // 8, 2), np.float32),
            "Bearer mine",
            "RESOURCE_EXHAUSTED",
            "larg",
        ),
    ],
)
def test_errors_have_their_status_and_reason(
    client: InferenceServerClient, model: str, rows: Any, key: str, code: str, says: str
) -> None:
    """The client raises its own exception, and the next request is answered."""
    with pytest.raises(InferenceServerException, match=says) as caught:
        client.infer(model, asked(rows), headers={"authorization": key})
    assert caught.value.status() == f"StatusCode.{code}"
    assert client.infer("late", asked(), headers=KEY).as_numpy("prediction")[0] == 2.5


def test_its_requests_wait_and_are_refused_like_others(
    replica: Any, client: InferenceServerClient
) -> None:
    """They have the client's deadline, else the tier's; under pressure their tier counts, too."""
    left: list[int] = []

    class Timed:
        def predict(self, matrix: Any) -> Any:
            left.append(current_deadline().left())
            return matrix[:, 0].astype(float)

    object.__setattr__(replica.predictor.model("late"), "runtime", Timed())
    client.infer("late", asked(), headers=KEY)
    client.infer("late", asked(), headers=KEY, client_timeout=60)
    assert left[0] == 5 * SECOND < left[1] < 70 * SECOND
    replica.app.admission.shedding.close(0, replica.clock.now())
    with pytest.raises(InferenceServerException, match="overloaded") as caught:
        client.infer("late", asked(), headers=KEY)
    assert caught.value.status() == "StatusCode.UNAVAILABLE"
    assert replica.app.admission.in_flight == 0


def test_a_model_that_fails_is_spared_and_its_constant_answers(
    replica: Any, client: InferenceServerClient, caplog: pytest.LogCaptureFixture
) -> None:
    """As on every other surface; the answer's parameters say so."""
    models, policy = (DesiredModel("late", 1, "/p", "d1"),), ServingPolicy("late", constant=0.5)
    replica.replica.set_models(DesiredState(models, (), 2, (policy,)))
    replica.predictor.model("late").runtime.plus = "secret"
    found = [client.infer("late", asked(), headers=KEY) for _ in range(6)]
    assert {tuple(one.as_numpy("prediction")) for one in found} == {(0.5, 0.5, 0.5)}
    told = [one.get_response().parameters for one in found]
    assert [one["reason"].string_param for one in told] == ["failed"] * 5 + ["unavailable"]
    assert (told[0]["degradation"].int64_param, told[0]["fallback"].string_param) == (4, "constant")


def test_an_unforeseen_error_says_nothing_of_itself(
    replica: Any, client: InferenceServerClient, caplog: pytest.LogCaptureFixture
) -> None:
    """The client gets INTERNAL, the log the reason."""
    replica.predictor.model("late").runtime.plus = "secret"
    with pytest.raises(InferenceServerException) as caught:
        client.infer("late", asked(), headers=KEY)
    assert caught.value.status() == "StatusCode.INTERNAL"
    assert "secret" not in str(caught.value)
    (record,) = caplog.records
    assert (record.operation, record.status, record.model) == ("infer", 500, "late, version 1")


def test_an_error_has_the_id_that_is_in_the_log(address: str) -> None:
    """As over HTTP, so that its reason can be looked up."""
    with grpc.insecure_channel(address) as channel:
        stub = service_pb2_grpc.GRPCInferenceServiceStub(channel)
        with pytest.raises(grpc.RpcError) as caught:
            stub.ServerMetadata(
                service_pb2.ServerMetadataRequest(), metadata=[("x-request-id", "r")]
            )
    assert ("x-request-id", "r") in [tuple(pair) for pair in caught.value.trailing_metadata()]


def test_a_parameter_without_a_value_says_nothing() -> None:
    """A client may leave the choice open."""
    asked = service_pb2.ModelInferRequest(outputs=[{"name": "prediction"}])
    asked.outputs[0].parameters["classification"].SetInParent()
    tensor = asked.inputs.add(name="features", datatype="FP32", shape=[1, 1])
    tensor.contents.fp32_contents.append(1.0)
    assert parse_infer_message(asked).tensors["features"].values.tolist() == [[1.0]]

"""``tritonclient``, unchanged, over a real socket."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
import pytest
from tritonclient.http import InferenceServerClient, InferInput, InferRequestedOutput
from tritonclient.utils import InferenceServerException

ROWS = np.array([[1.5, 2], [np.nan, 4], [3, 1e30]], np.float32)


@pytest.fixture
def client(port: int) -> Iterator[InferenceServerClient]:
    """A client of a replica that listens on a port of its own."""
    with InferenceServerClient(f"127.0.0.1:{port}") as found:
        yield found


def asked(binary: bool) -> list[InferInput]:
    """The rows as the client sends them."""
    tensor = InferInput("features", list(ROWS.shape), "FP32")
    return [tensor.set_data_from_numpy(ROWS, binary_data=binary)]


def test_health_and_metadata(client: InferenceServerClient) -> None:
    """What the client asks before it infers."""
    assert client.is_server_live()
    assert client.is_server_ready()
    assert client.is_model_ready("late")
    assert client.is_model_ready("late", "1")
    assert not client.is_model_ready("late", "2")
    assert client.get_server_metadata()["name"] == "tondo"
    (described,) = client.get_model_metadata("late")["inputs"]
    assert described["shape"] == [-1, 2]


@pytest.mark.parametrize("packed", [None, "gzip", "deflate"])
@pytest.mark.parametrize("outputs", [None, True, False])
def test_the_same_scores_whatever_the_form(
    client: InferenceServerClient, packed: str | None, outputs: bool | None
) -> None:
    """Raw or as JSON, packed or not, there and back."""
    wanted = None if outputs is None else [InferRequestedOutput("prediction", binary_data=outputs)]
    found = client.infer(
        "late",
        asked(binary=True),
        outputs=wanted,
        request_id="mine",
        request_compression_algorithm=packed,
        response_compression_algorithm=packed,
    )
    np.testing.assert_array_equal(found.as_numpy("prediction"), ROWS[:, 0].astype(float) + 1)
    assert found.get_response()["id"] == "mine"


def test_errors_can_be_read(client: InferenceServerClient) -> None:
    """The client raises its own exception with our reason and hint."""
    wrong = InferInput("features", [1, 3], "FP32")
    wrong.set_data_from_numpy(np.zeros((1, 3), np.float32))
    with pytest.raises(InferenceServerException, match=r"shape \[1, 3\].*\[rows, 2\]") as caught:
        client.infer("late", [wrong])
    assert caught.value.status() == "400"
    with pytest.raises(InferenceServerException, match="'other' is not served"):
        client.infer("other", asked(binary=True))

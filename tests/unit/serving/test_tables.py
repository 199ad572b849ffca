"""Arrow bodies: the same predictions as for JSON, and nothing that unpacks into more than it is."""

from __future__ import annotations

import json
import struct
from contextlib import suppress
from typing import Any

import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.serving.tables import ARROW, stream
from tests.support.training.learnable_flights import flights_plan
from tondo.features.errors import BadInput
from tondo.serving.inputs.arrow import read_table, table_to_request
from tondo.serving.inputs.plan import request_shape

PLAN = request_shape(flights_plan())
PREDICT, INFER = "/v1/models/late/predict", "/v2/models/late/infer"
ROWS = {"carrier": ["UA", None], "distance": [100, 2.5], "hour": [18, 3], "dest": ["BOS", "é"]}


def ask(replica: Any, table: pa.Table, path: str = PREDICT) -> tuple[int, Any]:
    """Status, and the table that is the answer or the problem."""
    status, headers, body = replica.raw(path, f"{ARROW}; charset=binary", stream(table))
    if status == 200:
        assert headers["content-type"] == ARROW
        return status, pa.ipc.open_stream(body).read_all()
    return status, json.loads(body)


def test_rows_are_the_same_as_in_json(replica: Any) -> None:
    """Whatever form they have, the reader is asked the same, and the answer says as much."""
    names = [{"entities": {"carrier": c}, "request": {"distance": d, "hour": h, "dest": t}}
             for c, d, h, t in zip(*ROWS.values(), strict=True)]  # fmt: skip
    _, _, answer = replica.ask(PREDICT, {"rows": names})
    asked, replica.reader.asked = replica.reader.asked, []
    table = pa.table(ROWS)
    for sent in (
        table,
        table.set_column(0, "carrier", table["carrier"].dictionary_encode()),
        table.cast(table.schema.set(2, pa.field("hour", pa.int16()))),
    ):
        status, found = ask(replica, sent)
        assert status == 200, found
        assert found["prediction"].to_pylist() == answer["predictions"]
        about = {name.decode(): json.loads(value) for name, value in found.schema.metadata.items()}
        assert about["model"] == answer["model"]
        assert about["degradation"] == answer["degradation"]
        assert replica.reader.asked == asked
        replica.reader.asked = []


def test_a_client_may_bring_the_features(replica: Any) -> None:
    """As with tensors: a column for each of the model's, null for what is missing."""
    status, found = ask(replica, pa.table({"delay": [1.5, None], "distance": [2, 4]}), INFER)
    assert status == 200, found
    (first, second) = found["prediction"].to_pylist()
    assert first == 2.5
    assert second != second
    status, problem = ask(replica, pa.table({"delay": ["1"], "distance": [2]}), INFER)
    assert (status, problem["detail"]) == (
        400,
        "input 'delay' must contain numbers, not strings (BYTES)",
    )


@pytest.mark.parametrize(
    ("changed", "status", "says"),
    [
        ({"hour": None}, 400, "'hour' is missing"),
        ({"hour": [18.5, 3.0]}, 400, "'hour' is a number"),
        ({"hour": ["18", "3"]}, 400, "'hour' has the wrong type: str"),
        ({"hour": pa.array([1 << 63, 3], pa.uint64())}, 400, "'hour'"),
        ({"ours": [18, 3]}, 400, "unknown column 'ours'"),
        ({"hour": pa.array([b"18", b"3"])}, 400, "unsupported Arrow type binary"),
        ({name: pa.array([], pa.array(values).type) for name, values in ROWS.items()}, 400, "rows"),
        ({name: [*values] * 5001 for name, values in ROWS.items()}, 413, "10002 rows"),
    ],
)
def test_columns_that_do_not_fit_are_named(
    replica: Any, changed: dict[str, Any], status: int, says: str
) -> None:
    """With a hint."""
    given = {name: values for name, values in {**ROWS, **changed}.items() if values is not None}
    found, problem = ask(replica, pa.table(given))
    assert found == status
    assert says in problem["detail"]
    assert problem["hint"]


@pytest.mark.parametrize("packed", ["zstd", "lz4"])
def test_nothing_small_becomes_large(replica: Any, packed: str) -> None:
    """Compressed batches are refused unread, and so is one long text that every row names."""
    for column in (pa.array(["x" * 1000] * 9), pa.array(["x" * 1000] * 9).dictionary_encode()):
        with pytest.raises(BadInput, match="compressed"):
            read_table(stream(pa.table({"carrier": column}), compression=packed))
    long = pa.DictionaryArray.from_arrays(pa.array([0] * 10_000, pa.int32()), ["x" * 10_000])
    many = {name: [values[0]] * 10_000 for name, values in ROWS.items()}
    status, problem = ask(replica, pa.table({**many, "carrier": long}))
    assert (status, problem["detail"]) == (
        413,
        "the strings in column 'carrier' are too large: 100,000,000 bytes",
    )


def test_texts_may_be_views(replica: Any) -> None:
    """As Polars writes them; they may also be one long text that every row names."""
    views = {"carrier": pa.array(["UA", "AA"]).cast(pa.string_view())}
    assert ask(replica, pa.table({**ROWS, **views}))[0] == 200
    text = b"x" * 100_000
    view = struct.pack("<i4sii", len(text), text[:4], 0, 0)
    long = pa.Array.from_buffers(
        pa.string_view(), 1_000, [None, pa.py_buffer(view * 1_000), pa.py_buffer(text)]
    )
    many = {name: [values[0]] * 1_000 for name, values in ROWS.items()}
    assert ask(replica, pa.table({**many, "carrier": long}))[0] == 413


def test_batches_as_arrow_compressed_them_once_are_refused() -> None:
    """Before its fifth version the compression was said elsewhere."""
    batch = pa.record_batch({"delay": [1.0]})
    options = pa.ipc.IpcWriteOptions(metadata_version=pa.ipc.MetadataVersion.V4)
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, batch.schema, options=options) as written:
        written.write_batch(batch, custom_metadata={"ARROW:experimental_compression": "zstd"})
    with pytest.raises(BadInput, match="compressed"):
        read_table(sink.getvalue().to_pybytes())


def test_two_columns_of_one_name_are_refused(replica: Any) -> None:
    """Nobody could say which of them is meant, whoever brings the features."""
    table = pa.table([[1.0], [2.0], [9.0]], ["delay", "distance", "delay"])
    status, problem = ask(replica, table, INFER)
    assert (status, problem["detail"]) == (400, "column names must be unique")


@given(st.data())
def test_a_damaged_stream_is_refused(data: st.DataObject) -> None:
    """Whichever bytes were changed or lost: it is read, or it is bad input, and nothing else."""
    body = bytearray(stream(pa.table(ROWS)))
    for _ in range(data.draw(st.integers(1, 4))):
        body[data.draw(st.integers(0, len(body) - 1))] = data.draw(st.integers(0, 255))
    cut = data.draw(st.integers(0, len(body)))
    noise = data.draw(st.binary(min_size=cut, max_size=cut))
    for damaged in (bytes(body), bytes(body[:cut]), noise):
        with suppress(BadInput):
            table_to_request(PLAN, read_table(damaged))

"""Measures rows per server CPU second for 256-row requests in each wire format.

``/infer`` requests supply the feature values, like the baseline. ``/predict`` requests supply
entity keys, and the server looks up the features.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from itertools import cycle, islice
from typing import Any

import numpy as np
import orjson
import pyarrow as pa

from tondo.examples.bench.cpu import ProcessGroup, measure_cpu
from tondo.examples.bench.load import LoadTarget, measure_peak_throughput
from tondo.examples.bench.report import Json

ROWS_PER_REQUEST = 256
_TICK_S = 0.01
_ARROW_MEDIA_TYPE = "application/vnd.apache.arrow.stream"


def measure_formats(
    targets: Mapping[str, LoadTarget], group: ProcessGroup, requests: int = 300
) -> Json:
    """Returns rows per CPU second for each format, plus the number of failed requests."""
    values: Json = {"rows_errors": 0}
    for name, target in targets.items():
        usage = measure_cpu(
            partial(measure_peak_throughput, target, requests, 1), {"server": group}
        )
        errors = usage.measured["errors"]
        rows = ROWS_PER_REQUEST * (usage.measured["requests"] - errors)
        values[f"rows_per_s_{name}"] = round(rows / max(usage.cpu_s["server"], _TICK_S))
        values["rows_errors"] += errors
    return values


def repeat_rows(rows: Sequence[Any]) -> list[Any]:
    """Repeats or truncates the rows to fill one request."""
    return list(islice(cycle(rows), ROWS_PER_REQUEST))


def infer_targets(
    url: str, key: str, columns: Sequence[str], matrix: np.ndarray[Any, np.dtype[np.float32]]
) -> dict[str, LoadTarget]:
    """Builds ``/infer`` targets in three formats. NaN becomes 0, since JSON has no NaN."""
    rows = np.nan_to_num(np.array(repeat_rows(list(matrix)), dtype=np.float32))
    tensor = {"name": "features", "datatype": "FP32", "shape": list(rows.shape)}
    binary_parameters = {"parameters": {"binary_data_size": rows.nbytes}}
    json_header = orjson.dumps(
        {"inputs": [tensor | binary_parameters], "parameters": {"binary_data_output": True}}
    )
    text = orjson.dumps({"inputs": [tensor | {"data": rows.ravel().tolist()}]})
    table = pa.table(dict(zip(columns, rows.T, strict=True)))
    length_header = f"Inference-Header-Content-Length: {len(json_header)}"
    return {
        "json": LoadTarget(url, [text], key),
        "tensors": LoadTarget(
            url, [json_header + rows.tobytes()], key, "application/octet-stream", [length_header]
        ),
        "arrow": LoadTarget(url, [_to_arrow_ipc(table)], key, _ARROW_MEDIA_TYPE),
    }


def predict_targets(
    url: str, key: str, requests: Sequence[Mapping[str, Any]]
) -> dict[str, LoadTarget]:
    """Builds ``/predict`` targets in two formats, using the first request's timestamp."""
    rows = repeat_rows(
        [
            {"entities": request["entities"], "request": request.get("request", {})}
            for request in requests
        ]
    )
    time_field = {"at": requests[0]["at"]} if "at" in requests[0] else {}
    table = pa.Table.from_pylist([row["entities"] | row["request"] for row in rows])
    return {
        "predict_json": LoadTarget(url, [orjson.dumps({"rows": rows, **time_field})], key),
        "predict_arrow": LoadTarget(
            url, [_to_arrow_ipc(table.replace_schema_metadata(time_field))], key, _ARROW_MEDIA_TYPE
        ),
    }


def _to_arrow_ipc(table: pa.Table) -> bytes:
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, table.schema) as stream:
        stream.write_table(table)
    content: bytes = sink.getvalue().to_pybytes()
    return content

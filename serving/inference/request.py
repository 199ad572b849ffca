"""Reads the body of ``/infer``: JSON, optionally followed by raw tensors."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from tondo.features.errors import BadInput
from tondo.serving.inputs.body import MAX_BODY, parse_json
from tondo.serving.inputs.fields import suggest_names
from tondo.serving.inputs.tensors import RawBytes, Tensor, read_tensor
from tondo.training.package.answer import PREDICTED_CLASS, PREDICTION

OUTPUT_NAMES = (PREDICTION, PREDICTED_CLASS)
"""The names of the outputs; only classifiers have the second."""
_FORMAT_HINT = 'Send {"inputs": [{"name": …, "datatype": …, "shape": […], "data": […]}]}.'


@dataclass(frozen=True, slots=True)
class InferRequest:
    """A parsed Open Inference Protocol request.

    ``binary`` selects raw bytes as the default output encoding. ``outputs`` maps each requested
    output to its own binary flag; if it is empty, all outputs are returned.
    """

    id: str
    tensors: Mapping[str, Tensor]
    binary: bool
    outputs: Mapping[str, bool] = field(default_factory=dict)

    @property
    def rows(self) -> int:
        """The row count. Raises BadInput if the tensors have different row counts."""
        row_counts: set[int] = {tensor.values.shape[0] for tensor in self.tensors.values()}
        if len(row_counts) != 1:
            raise BadInput(
                f"the inputs have different row counts: {sorted(row_counts)}",
                "Send the same number of rows in every input.",
            )
        return row_counts.pop()


def read_infer_request(body: bytes, json_size: bytes) -> InferRequest:
    """Parses an ``/infer`` body. ``json_size`` is the Inference-Header-Content-Length header.

    If the whole body is JSON, the header is ignored: ``tritonclient`` adds it to the caller's
    dictionary, which the caller may use again for the next request. Raises BadInput if the body is
    invalid, and TooLarge if it has too many rows.
    """
    try:
        return _parse_body(body, _json_size(json_size, len(body)))
    except BadInput:
        if json_size and _is_json(body):
            return _parse_body(body, len(body))
        raise


def _parse_body(body: bytes, size: int) -> InferRequest:
    # A wide tensor has millions of short numbers, so only the body's size limits them.
    header = parse_json(body[:size], _FORMAT_HINT, max_values=MAX_BODY // 2)
    return parse_infer_request(header, RawBytes(memoryview(body)[size:]))


def _is_json(body: bytes) -> bool:
    try:
        parse_json(body)
    except BadInput:
        return False
    return True


def parse_infer_request(body: object, raw_bytes: RawBytes) -> InferRequest:
    """Builds a request from parsed JSON. ``raw_bytes`` contains the binary tensor data."""
    if not isinstance(body, dict) or not isinstance(body.get("inputs"), list):
        raise BadInput("the body must contain a list of inputs", _FORMAT_HINT)
    tensors = [read_tensor(item, raw_bytes) for item in body["inputs"]]
    raw_bytes.end()
    tensors_by_name = {tensor.name: tensor for tensor in tensors}
    if len(tensors_by_name) < len(tensors):
        raise BadInput("input names must be unique")
    binary_default = bool(_parse_parameters(body).get("binary_data_output", False))
    return InferRequest(
        _parse_id(body), tensors_by_name, binary_default, _parse_outputs(body, binary_default)
    )


def _json_size(header: bytes, body_size: int) -> int:
    if not header:
        return body_size
    size = int(header) if header.isdigit() else -1
    if not 0 <= size <= body_size:
        raise BadInput(
            f"Inference-Header-Content-Length is {header.decode('latin-1')!r}, "
            f"but the body has {body_size} bytes"
        )
    return size


def _parse_id(body: Mapping[str, object]) -> str:
    request_id = body.get("id", "")
    if not isinstance(request_id, str):
        raise BadInput("id must be a string")
    return request_id


def _parse_outputs(body: Mapping[str, object], binary_default: bool) -> dict[str, bool]:
    """Maps each requested output to its binary flag. Raises BadInput for unknown outputs."""
    outputs = body.get("outputs") or []
    if not isinstance(outputs, list):
        raise BadInput("outputs must be a list", f'Send [{{"name": "{PREDICTION}"}}].')
    binary_flags = {}
    for output in outputs:
        name = output.get("name") if isinstance(output, dict) else output
        if name not in OUTPUT_NAMES:
            raise BadInput(f"unknown output {name!r}", suggest_names(str(name), [*OUTPUT_NAMES]))
        parameters = _parse_parameters(output)
        if parameters.get("classification"):
            raise BadInput(
                "classification is not supported",
                f"Request the output {PREDICTED_CLASS!r} to get the most probable class.",
            )
        binary_flags[name] = bool(parameters.get("binary_data", binary_default))
    return binary_flags


def _parse_parameters(item: Mapping[str, object]) -> Mapping[str, object]:
    parameters = item.get("parameters") or {}
    if not isinstance(parameters, dict):
        raise BadInput("parameters must be an object")
    return parameters

"""The handlers for the HTTP routes."""

from __future__ import annotations

import gzip
import shlex
from collections.abc import Callable, Mapping
from typing import Any

import orjson
import pyarrow as pa

from tondo.features.errors import BadInput, Unavailable
from tondo.serving.errors import Forbidden, UnknownModel
from tondo.serving.inference import scores
from tondo.serving.inference.request import InferRequest, read_infer_request
from tondo.serving.inference.scores import (
    FEATURES_INPUT,
    InferResult,
    check_ready,
    get_ready_model,
)
from tondo.serving.inputs.arrow import (
    ARROW_MEDIA_TYPE,
    read_table,
    table_to_request,
    table_to_tensors,
    untyped_request,
    write_arrow_stream,
)
from tondo.serving.inputs.body import K_HINT, Request, parse_json
from tondo.serving.inputs.call import JSON_OPTIONS, Call, Reply, ServedOperation
from tondo.serving.inputs.plan import RequestShape
from tondo.serving.inputs.tensors import STRING_DATATYPE, tensor_to_bytes
from tondo.serving.models.model import LoadedModel
from tondo.serving.openapi import build_openapi_document
from tondo.serving.predictor import Explain, Predictor
from tondo.serving.web.routes import ROUTES
from tondo.training.package.answer import PREDICTED_CLASS, PREDICTION, build_prediction_columns

_SERVER_METADATA = {"name": "tondo", "version": "2", "extensions": ["binary_tensor_data"]}


def handle_predict(predictor: Predictor, call: Call) -> Reply:
    """Handles a prediction request in JSON or Arrow format."""
    if call.kind == ARROW_MEDIA_TYPE:
        return _predict_table(predictor, call)
    body, explain = parse_json(call.body), call.wants_provenance and _explains(predictor, call)
    return _json_reply(predictor.predict(call.arguments["model"], body, call.id, explain=explain))


def _explains(predictor: Predictor, call: Call) -> Explain:
    """Returns for which features the caller gets values. Raises Forbidden if not for the model's.

    Another arm or the fallback may have other features, which is known only once it answers.
    """

    def may_explain(plan: RequestShape) -> bool:
        return not plan.views or call.may_read(plan)  # without views, they are the caller's own

    name = call.arguments["model"]
    try:
        plan = predictor.model(name).plan
    except UnknownModel, Unavailable:
        return may_explain
    if not may_explain(plan):
        patterns = (shlex.quote(each) for each in (f"models/{name}", f"features/{plan.service}"))
        raise Forbidden(
            f"explain=1 returns the values of features/{plan.service}, "
            "to which the API key does not grant access",
            "Remove explain=1, or ask a project owner to create a key for both: "
            f"tondo keys create client --only {' --only '.join(patterns)}",
        )
    return may_explain


def handle_features(predictor: Predictor, call: Call) -> Reply:
    """Handles an online feature request."""
    body, explain = parse_json(call.body), call.wants_provenance
    return _json_reply(
        predictor.features(call.arguments["service"], body, call.id, explain=explain)
    )


def handle_openapi(predictor: Predictor, call: Call) -> Reply:
    """Returns the OpenAPI document for the service or for one model."""
    name = call.arguments.get("model", "")
    return _json_reply(
        build_openapi_document(name, predictor.model(name)) if name else build_openapi_document()
    )


def _predict_table(predictor: Predictor, call: Call) -> Reply:
    name = call.arguments["model"]
    request = _request_from_table(predictor, name, read_table(call.body))
    explain = call.wants_provenance and _explains(predictor, call)
    response = predictor.predict(name, request, call.id, explain=explain)
    predictions, classes = response.pop("predictions"), response.pop("predicted_classes", ())
    columns = build_prediction_columns(predictions, classes)  # type: ignore[arg-type]
    metadata = {name: orjson.dumps(value, option=JSON_OPTIONS) for name, value in response.items()}
    return Reply(write_arrow_stream(columns, metadata), ARROW_MEDIA_TYPE)


def _request_from_table(predictor: Predictor, name: str, table: pa.Table) -> Request:
    if b"k" in (table.schema.metadata or ()):
        raise BadInput('an Arrow request does not accept "k"', K_HINT)
    try:
        return table_to_request(predictor.model(name).plan, table)
    except UnknownModel, Unavailable:
        if not predictor.has_fallback(name):
            raise
        return untyped_request(table)


def _json_reply(response: object) -> Reply:
    return Reply(orjson.dumps(response, option=JSON_OPTIONS))


def handle_ready(predictor: Predictor, call: Call) -> Reply:
    """Handles the readiness probe. Raises Unavailable if any model cannot be served."""
    check_ready(predictor)
    return _json_reply({"ready": True})


def handle_infer(predictor: Predictor, call: Call) -> Reply:
    """Handles an Open Inference Protocol request. Raises BadInput for invalid tensors."""
    name, version = call.arguments["model"], call.arguments.get("version", "")
    if call.kind == ARROW_MEDIA_TYPE:
        return _arrow_reply(
            scores.infer(predictor, name, version, lambda: _parse_arrow_request(call.body))
        )
    size = call.headers.get(b"inference-header-content-length", b"")
    reply = _infer_reply(
        scores.infer(predictor, name, version, lambda: read_infer_request(call.body, size))
    )
    if b"gzip" not in call.headers.get(b"accept-encoding", b""):
        return reply
    compressed_body = gzip.compress(reply.body, compresslevel=1)
    return Reply(compressed_body, reply.kind, (*reply.headers, (b"content-encoding", b"gzip")))


def _resolve_model(predictor: Predictor, call: Call) -> LoadedModel:
    return get_ready_model(predictor, call.arguments["model"], call.arguments.get("version", ""))


_TENSOR_SPECS: Mapping[str, Mapping[str, Any]] = {
    "list": {"datatype": "FP64", "shape": [-1, -1]},
    "number": {"datatype": "FP64", "shape": [-1]},
    "text": {"datatype": STRING_DATATYPE, "shape": [-1]},
}


def model_metadata(name: str, model: LoadedModel, *, with_categories: bool) -> dict[str, Any]:
    """Describes a model's input and output tensors.

    ``categories`` lists each column's categories in code order. They are values from the
    training rows, so only callers who may read the model's features get them.
    """
    kinds = model.kinds or dict.fromkeys(model.texts, "text")
    values = [{"name": name, **_TENSOR_SPECS[kind]} for name, kind in kinds.items()]
    categories = {name: list(codes) for name, codes in model.codes.items()}
    output_dims, output_spec = model.answer.shape(-1)[1:], model.answer
    score_tensor: dict[str, Any] = {
        "name": PREDICTION,
        "datatype": "FP64",
        "shape": [-1, *output_dims],
    }
    if output_dims and output_spec.names:
        score_tensor["parameters"] = {"names": output_spec.names}
    class_tensor = {"name": PREDICTED_CLASS, "datatype": STRING_DATATYPE, "shape": [-1]}
    return {
        "name": name,
        "versions": [str(model.version.version)],
        "platform": "tondo",
        "inputs": values
        or [
            {
                "name": FEATURES_INPUT,
                "datatype": "FP64" if model.dtype == "float64" else "FP32",
                "shape": [-1, len(model.columns)],
                "parameters": {
                    "columns": model.columns,
                    **({"categories": categories} if categories and with_categories else {}),
                },
            }
        ],
        "outputs": [score_tensor, class_tensor]
        if output_spec.kind == "classes"
        else [score_tensor],
    }


def _parse_arrow_request(body: bytes) -> InferRequest:
    return InferRequest("", table_to_tensors(read_table(body)), True)


def _arrow_reply(result: InferResult) -> Reply:
    metadata = {"model_name": result.name, "model_version": result.version}
    if result.degradation.level:
        metadata["degradation"] = orjson.dumps(result.degradation.data()).decode()
    return Reply(
        write_arrow_stream(result.answer.columns(result.scores), metadata), ARROW_MEDIA_TYPE
    )


def _infer_reply(result: InferResult) -> Reply:
    request = result.request
    message: dict[str, object] = {"model_name": result.name, "model_version": result.version}
    if request.id:
        message["id"] = request.id
    if result.parameters:
        message["parameters"] = result.parameters
    outputs: list[dict[str, object]] = []
    binary_outputs: list[bytes] = []
    for tensor in result.outputs():
        output: dict[str, object] = {"name": tensor.name, "datatype": tensor.datatype}
        output["shape"] = tensor.values.shape
        if request.outputs.get(tensor.name, request.binary):
            binary_outputs.append(tensor_to_bytes(tensor))
            output["parameters"] = {"binary_data_size": len(binary_outputs[-1])}
        else:
            output["data"] = tensor.values.tolist()
        outputs.append(output)
    message["outputs"] = outputs
    if not binary_outputs:
        return _json_reply(message)
    json_header = orjson.dumps(message)
    size = (b"inference-header-content-length", b"%d" % len(json_header))
    return Reply(b"".join((json_header, *binary_outputs)), b"application/octet-stream", (size,))


def _handle_model_ready(predictor: Predictor, call: Call) -> Reply:
    _resolve_model(predictor, call)
    return _json_reply({"name": call.arguments["model"], "ready": True})


def _handle_metadata(predictor: Predictor, call: Call) -> Reply:
    name, model = call.arguments["model"], _resolve_model(predictor, call)
    return _json_reply(model_metadata(name, model, with_categories=call.may_read(model.plan)))


def _handle_models(predictor: Predictor, call: Call) -> Reply:
    models = [each for each in predictor.models() if call.may_reach("models", str(each["name"]))]
    return _json_reply({"models": models})


_HANDLERS: Mapping[str, Callable[[Predictor, Call], Reply | None]] = {
    "predict": handle_predict,
    "features": handle_features,
    "infer": handle_infer,
    "events": lambda predictor, call: None,  # the HTTP application passes them on
    "models": _handle_models,
    "openapi": handle_openapi,
    "health": lambda predictor, call: _json_reply({"status": "ok"}),
    "server": lambda predictor, call: _json_reply(_SERVER_METADATA),
    "live": lambda predictor, call: _json_reply({"live": True}),
    "ready": handle_ready,
    "model_ready": _handle_model_ready,
    "metadata": _handle_metadata,
}
_ADMISSION_CONTROLLED_OPERATIONS = ("predict", "features", "infer")
"""The operations that have a deadline and go through admission control."""
OPERATIONS = {
    route.operation: ServedOperation(
        route.operation,
        _HANDLERS[route.operation],
        route.is_open,
        is_cheap=route.operation not in _ADMISSION_CONTROLLED_OPERATIONS,
    )
    for route in ROUTES
}
"""The operations of all routes, by name."""

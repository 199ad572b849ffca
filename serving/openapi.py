"""Builds the OpenAPI document for the whole service or for a single model."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

from tondo.serving.inference.request import OUTPUT_NAMES
from tondo.serving.inputs.arrow import ARROW_MEDIA_TYPE
from tondo.serving.inputs.body import MAX_ROWS
from tondo.serving.inputs.fields import INT64_LIMIT, Field
from tondo.serving.inputs.plan import RequestShape
from tondo.serving.inputs.tensors import DATATYPES, STRING_DATATYPE
from tondo.serving.models.model import LoadedModel
from tondo.serving.web.lines import NDJSON
from tondo.serving.web.problem import STATUS_TITLES
from tondo.serving.web.routes import MAX_ARGUMENT_LENGTH, ROUTES, HttpRoute
from tondo.training.package.answer import Answer

Schema = Mapping[str, Any]

_SCALAR_SCHEMAS: Mapping[str, Schema] = {
    "str": {"type": ["string", "null"]},
    "bool": {"type": ["boolean", "null"]},
    "int": {"type": ["integer", "null"], "minimum": -INT64_LIMIT, "maximum": INT64_LIMIT - 1},
    "float": {"type": ["number", "null"]},
    "time": {"type": ["string", "null"], "format": "date-time"},
}
_STRING: Schema = {"type": "string"}
_STRING_MAP: Schema = {"type": "object", "additionalProperties": _STRING}
_ANY_OBJECT: Schema = {"type": "object"}
_DATE_TIME: Schema = {"type": "string", "format": "date-time"}


def exact_object_schema(**properties: Schema) -> Schema:
    """Returns the schema of an object with exactly these properties."""
    return _object_schema(properties, required=list(properties))


_EVENT_ID_DESCRIPTION = "The id of the request's event, so that it counts once if already stored."
_OPTIONAL_FIELDS = {
    "horizon": "How far ahead to forecast, such as 7d. Defaults to the longest horizon.",
    "forecast_time": "The time to forecast, instead of a horizon.",
}


def type_schema(dtype: str) -> Schema:
    """Returns the JSON schema for a feature type."""
    if dtype.startswith("list<"):
        return {"type": ["array", "null"], "items": type_schema(dtype[5:-1])}
    if dtype.startswith("map<"):
        value_type = dtype[4:-1].split(",", 1)[1].strip()
        return {"type": ["object", "null"], "additionalProperties": type_schema(value_type)}
    return _SCALAR_SCHEMAS[dtype]


def native_request_schema(shape: RequestShape | None = None) -> Schema:
    """Returns the prediction or feature request schema; generic if ``shape`` is None."""
    if shape is None:
        row = _object_schema({"entities": _ANY_OBJECT, "request": _ANY_OBJECT})
        time_property: dict[str, Schema] = {"at": _DATE_TIME}
    else:
        fields_by_section = {"entities": shape.keys, "request": shape.fields}
        required_sections = [
            name for name, fields in fields_by_section.items() if _required_names(fields)
        ]
        row = _object_schema(
            {name: _fields_schema(fields) for name, fields in fields_by_section.items()},
            required_sections,
        )
        time_property = {"at": _DATE_TIME} if shape.replay else {}
    if shape is None or shape.forecast:
        time_property["horizons"] = {"type": "array", "items": _STRING, "minItems": 1}
    rows = {"type": "array", "items": row, "minItems": 1, "maxItems": MAX_ROWS}
    single_row_schema = {**row, "properties": {**row["properties"], **time_property}}
    return {"anyOf": [single_row_schema, _object_schema({"rows": rows, **time_property}, ["rows"])]}


def predict_request_schema(model: LoadedModel | None = None) -> Schema:
    """Adds the request with ``k``, unless the model has no candidates."""
    schema = native_request_schema(model.plan if model else None)
    if model and not model.recommender:
        return schema
    row = native_request_schema(model.for_request(1)[0] if model else None)["anyOf"][0]
    k = {"type": "integer", "minimum": 1, "maximum": MAX_ROWS}
    with_k = _object_schema({**row["properties"], "k": k}, [*row.get("required", ()), "k"])
    return {"anyOf": [*schema["anyOf"], with_k]}


def _fields_schema(fields: Sequence[Field]) -> Schema:
    properties = {field.name: type_schema(field.dtype) for field in fields}
    for name in (field.name for field in fields if field.is_optional):
        description = _OPTIONAL_FIELDS.get(name, _EVENT_ID_DESCRIPTION)
        properties[name] = {**properties[name], "description": description}
    return _object_schema(properties, _required_names(fields))


def _required_names(fields: Sequence[Field]) -> list[str]:
    return [field.name for field in fields if not field.is_optional]


def _object_schema(properties: Mapping[str, Schema], required: Sequence[str] = ()) -> Schema:
    schema: dict[str, Any] = {
        "type": "object",
        "properties": dict(properties),
        "additionalProperties": False,
    }
    return {**schema, "required": list(required)} if required else schema


_DEGRADATION_SCHEMA = _object_schema(
    {
        "level": {"type": "integer", "minimum": 0, "maximum": 4},
        "features": _STRING_MAP,
        "snapshot": _DATE_TIME,
        "fallback": _STRING,
        "reason": _STRING,
    },
    ["level", "features"],
)
_NUMBER: Schema = {"type": ["number", "null"]}
_NUMBER_ARRAY: Schema = {"type": "array", "items": _NUMBER}
_NUMBER_MAP: Schema = {"type": "object", "additionalProperties": _NUMBER}
_CLASSES_SCHEMA: Schema = {"type": "array", "items": {"type": ["string", "null"]}}
_SHAPE_SCHEMA: Schema = {"type": "array", "items": {"type": "integer", "minimum": 1}, "minItems": 1}
_PARAMETERS_SCHEMA: Schema = {"type": "object"}
_TENSOR_SCHEMA = _object_schema(
    {
        "name": _STRING,
        "datatype": {"enum": [*DATATYPES, STRING_DATATYPE]},
        "shape": _SHAPE_SCHEMA,
        "data": {"type": "array", "items": {}},
        "parameters": _PARAMETERS_SCHEMA,
    },
    ["name", "datatype", "shape"],
)

REQUEST_SCHEMAS: Mapping[str, Schema] = {
    "predict": predict_request_schema(),
    "features": native_request_schema(),
    "events": {"type": "object"},
    "infer": {
        "type": "object",
        "properties": {
            "id": _STRING,
            "inputs": {"type": "array", "items": _TENSOR_SCHEMA, "minItems": 1},
            "outputs": {
                "type": "array",
                "items": exact_object_schema(name={"enum": list(OUTPUT_NAMES)}),
            },
            "parameters": _PARAMETERS_SCHEMA,
        },
        "required": ["inputs"],
    },
}
"""The request bodies, by operation."""

_MODEL_SCHEMA = exact_object_schema(family=_STRING, version={"type": "integer"}, arm=_STRING)
_PARTS_PROPERTY = {"parts": {"type": "object", "additionalProperties": _MODEL_SCHEMA}}
_PROVENANCE_PROPERTY = {"provenance": {"type": "array", "items": _ANY_OBJECT}}


def prediction_schema(output_spec: Answer | None = None, item_dtype: str = "") -> Schema:
    """Returns the prediction response schema; generic if ``output_spec`` is None."""
    has_classes = output_spec is None or output_spec.kind == "classes"
    items = {"type": "array", "items": type_schema(item_dtype) if item_dtype else {}}
    return _object_schema(
        {
            **({"items": items} if output_spec is None or item_dtype else {}),
            "predictions": {"type": "array", "items": _predicted_value_schema(output_spec)},
            "model": _MODEL_SCHEMA,
            "degradation": _DEGRADATION_SCHEMA,
            "request_id": _STRING,
            **({"predicted_classes": _CLASSES_SCHEMA} if has_classes else {}),
            "made_at": _DATE_TIME,
            "forecast_times": {"type": "array", "items": type_schema("time")},
            **_PROVENANCE_PROPERTY,
            **(
                _PARTS_PROPERTY if output_spec is None else {}
            ),  # a chain has no document of its own
        },
        ["predictions", "model", "degradation", "request_id"],
    )


def _predicted_value_schema(output_spec: Answer | None) -> Schema:
    if output_spec is None:
        return {"anyOf": [_NUMBER, _NUMBER_MAP, _NUMBER_ARRAY]}
    if output_spec.is_single:
        return _NUMBER
    # A fallback may have other classes.
    return (
        {**_NUMBER_MAP, "properties": dict.fromkeys(output_spec.names, _NUMBER)}
        if output_spec.names
        else _NUMBER_ARRAY
    )


RESPONSE_SCHEMAS: Mapping[str, Schema] = {
    "predict": prediction_schema(),
    "features": exact_object_schema(
        service=_STRING,
        rows={
            "type": "array",
            "items": _object_schema(
                {"values": _ANY_OBJECT, "states": _STRING_MAP, "provenance": _ANY_OBJECT},
                ["values", "states"],
            ),
        },
        degradation=_DEGRADATION_SCHEMA,
        request_id=_STRING,
    ),
    "events": _ANY_OBJECT,
    "models": exact_object_schema(
        models={
            "type": "array",
            "items": _object_schema(
                {
                    "name": _STRING,
                    "version": {"type": "integer"},
                    "arm": _STRING,
                    "digest": _STRING,
                    "loaded": {"type": "boolean"},
                    # Only for models in memory.
                    "family": _STRING,
                    "answer": _ANY_OBJECT,
                    "service": _STRING,
                    "entities": _STRING_MAP,
                    "request": _STRING_MAP,
                    "recommends": _ANY_OBJECT,
                },
                ["name", "version", "arm", "digest", "loaded"],
            ),
        }
    ),
    "health": exact_object_schema(status={"const": "ok"}),
    "openapi": _ANY_OBJECT,
    "server": exact_object_schema(
        name=_STRING, version=_STRING, extensions={"type": "array", "items": _STRING}
    ),
    "live": exact_object_schema(live={"const": True}),
    "ready": exact_object_schema(ready={"const": True}),
    "metadata": exact_object_schema(
        name=_STRING,
        versions={"type": "array", "items": _STRING},
        platform=_STRING,
        inputs={"type": "array", "items": _ANY_OBJECT},
        outputs={"type": "array", "items": _ANY_OBJECT},
    ),
    "model_ready": exact_object_schema(name=_STRING, ready={"const": True}),
    "infer": _object_schema(
        {
            "model_name": _STRING,
            "model_version": _STRING,
            "id": _STRING,
            "parameters": _PARAMETERS_SCHEMA,
            "outputs": {"type": "array", "items": _TENSOR_SCHEMA},
        },
        ["model_name", "model_version", "outputs"],
    ),
}
"""The response bodies for status 200, by operation."""

PROBLEM_SCHEMA = exact_object_schema(
    type=_STRING,
    title=_STRING,
    status={"type": "integer"},
    detail=_STRING,
    hint=_STRING,
    request_id=_STRING,
    error=_STRING,
)


_JSON, _PROBLEM_JSON = "application/json", "application/problem+json"
_EXTRA_MEDIA_TYPES = {
    "predict": (ARROW_MEDIA_TYPE, NDJSON),
    "events": (NDJSON,),
    "infer": (ARROW_MEDIA_TYPE,),
}
"""Extra request media types by operation. Except for events, responses use them too."""
_EXPLAIN_PARAMETER = {
    "name": "explain",
    "in": "query",
    "description": "Set to 1 to include the provenance of each value",
    "schema": {"type": "string"},
}


def build_openapi_document(name: str = "", model: LoadedModel | None = None) -> dict[str, Any]:
    """Builds the OpenAPI document, restricted to one model's routes if ``model`` is given."""
    paths: dict[str, dict[str, Any]] = {}
    requests, responses = REQUEST_SCHEMAS, RESPONSE_SCHEMAS
    if model is not None:
        requests = {**REQUEST_SCHEMAS, "predict": predict_request_schema(model)}
        item_dtype = model.recommender.plan.item_dtype if model.recommender else ""
        responses = {**RESPONSE_SCHEMAS, "predict": prediction_schema(model.answer, item_dtype)}
    for route in ROUTES:
        path = route.path
        if model is not None:
            if "{model}" not in path:
                continue
            path = path.replace("{model}", name).replace("{version}", str(model.version.version))
        operations = paths.setdefault(path, {})
        operations[route.method.lower()] = _build_operation(route, requests, responses, path)
    return {
        "openapi": "3.1.0",
        "info": {"title": f"Tondo: {name}" if name else "Tondo: predictions", "version": "1"},
        "paths": paths,
        "security": [{"key": []}],
        "components": {
            "securitySchemes": {"key": {"type": "http", "scheme": "bearer"}},
            "schemas": {"Problem": PROBLEM_SCHEMA},
            "responses": {
                str(status): _problem_response(title) for status, title in STATUS_TITLES.items()
            },
        },
    }


def _build_operation(
    route: HttpRoute, requests: Mapping[str, Schema], responses: Mapping[str, Schema], path: str
) -> dict[str, Any]:
    path_parameters = re.findall(r"{(\w+)}", path)
    operation_id = "_".join([route.operation, *re.findall(r"{(\w+)}", route.path)])
    operation: dict[str, Any] = {
        "operationId": operation_id,
        "summary": route.says,
        "parameters": [_path_parameter(name) for name in path_parameters],
        "responses": {
            "200": _success_response(route.operation, responses),
            **_error_responses(route),
        },
    }
    if route.operation in ("predict", "features"):
        operation["parameters"].append(_EXPLAIN_PARAMETER)
    if route.operation in requests:
        content = {_JSON: {"schema": requests[route.operation]}, **_extra_content(route.operation)}
        operation["requestBody"] = {"required": True, "content": content}
    if route.is_open:
        operation["security"] = []
    return operation


def _path_parameter(name: str) -> dict[str, Any]:
    schema = {"type": "string", "minLength": 1, "maxLength": MAX_ARGUMENT_LENGTH}
    return {"name": name, "in": "path", "required": True, "schema": schema}


def _success_response(operation: str, responses: Mapping[str, Schema]) -> dict[str, Any]:
    extra_content = {} if operation == "events" else _extra_content(operation)
    return {
        "description": "Success",
        "content": {_JSON: {"schema": responses[operation]}, **extra_content},
    }


def _extra_content(operation: str) -> dict[str, Any]:
    return {kind.decode(): {} for kind in _EXTRA_MEDIA_TYPES.get(operation, ())}


def _error_responses(route: HttpRoute) -> dict[str, Any]:
    """Returns the OpenAPI error responses for a route."""
    excluded_statuses = {405}
    if route.is_open:
        excluded_statuses |= {401, 403}
    if route.operation not in REQUEST_SCHEMAS:
        excluded_statuses |= {400, 413}
    if "{" not in route.path:
        excluded_statuses |= {404}
    if route.operation != "events":
        excluded_statuses |= {409}
    statuses = [status for status in STATUS_TITLES if status not in excluded_statuses]
    return {str(status): {"$ref": f"#/components/responses/{status}"} for status in statuses}


def _problem_response(title: str) -> dict[str, Any]:
    content = {_PROBLEM_JSON: {"schema": {"$ref": "#/components/schemas/Problem"}}}
    return {"description": title, "content": content}

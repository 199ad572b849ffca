"""Adds the schemas of results and errors to the OpenAPI document."""

from __future__ import annotations

from collections.abc import Mapping
from copy import deepcopy
from typing import Any

from pydantic import TypeAdapter

from tondo.serving.openapi import PROBLEM_SCHEMA

RouteKey = tuple[str, str]
"""An HTTP method and a full path."""


def with_result_schemas(
    document: dict[str, Any],
    response_types: Mapping[RouteKey, Any],
    background_result_types: Mapping[RouteKey, Any],
) -> dict[str, Any]:
    """Returns a copy of an OpenAPI document with response schemas added.

    For routes that start a background operation, ``x-result`` describes the operation's result.
    """
    types = dict.fromkeys([*response_types.values(), *background_result_types.values()])
    schemas, definitions = TypeAdapter.json_schemas(
        [(schema_type, "serialization", TypeAdapter(schema_type)) for schema_type in types],
        ref_template="#/components/schemas/{model}",
    )
    document = deepcopy(document)
    components, paths = document["components"]["schemas"], document["paths"]
    if conflicting_names := sorted(components.keys() & definitions["$defs"].keys()):
        raise TypeError(f"request and result schemas have conflicting names: {conflicting_names}")
    components.update(definitions["$defs"])
    for (method, path), result_type in response_types.items():
        content = {"application/json": {"schema": schemas[result_type, "serialization"]}}
        paths[path][method.lower()]["responses"]["200"]["content"] = content
    for (method, path), result_type in background_result_types.items():
        paths[path][method.lower()]["x-result"] = schemas[result_type, "serialization"]
    return document


def declare_error_responses(document: dict[str, Any]) -> None:
    """Replaces FastAPI's unused 422 response with the problem details error schema."""
    components = document["components"]["schemas"]
    del components["HTTPValidationError"], components["ValidationError"]
    components["Problem"] = PROBLEM_SCHEMA
    content = {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}}
    for methods in document["paths"].values():
        for route in methods.values():
            route["responses"].pop("422", None)
            route["responses"]["default"] = {"description": "An error.", "content": content}

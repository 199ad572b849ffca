"""Every JSON route has a typed result, and a schema for it in the OpenAPI document."""

from __future__ import annotations

import pytest

from tests.support.result_types import mismatches
from tondo.app.alerts.results import SilencedResource
from tondo.app.api.application import build_app
from tondo.app.api.registry import all_operations
from tondo.app.installation.compose import open_platform

USERS_KEYS = {"get /api/v1/files/{file}/rows"}
"""Routes whose keys are the columns of a user's file."""


def is_specific(schema):
    """Whether a schema says more than that the value is an object, or a list of them."""
    if "anyOf" in schema:
        return all(map(is_specific, schema["anyOf"]))
    if schema.get("type") in ("array", "object"):
        inner = schema.get("items", schema.get("additionalProperties"))
        return isinstance(inner, dict) and is_specific(inner)
    return "$ref" in schema or "type" in schema


def test_every_json_route_has_a_response_schema():
    document = build_app(open_platform()).openapi()
    schemas = {}
    for path, routes in document["paths"].items():
        for method, route in routes.items():
            if body := route["responses"]["200"].get("content", {}).get("application/json"):
                schemas[f"{method} {path}"] = body["schema"]
    for _, operation in all_operations():
        if operation.takes_long:
            route = document["paths"][f"/api/v1{operation.path}"][operation.method.lower()]
            schemas[f"work of {operation.name}"] = route["x-result"]
    assert {name for name, schema in schemas.items() if not is_specific(schema)} == USERS_KEYS
    # Pydantic tells types of the same name apart by their modules, which are not public.
    assert [name for name in document["components"]["schemas"] if "__" in name] == []


@pytest.mark.parametrize(
    "wrong",
    [{"resource": "a"}, {"resource": "a", "until": 1}, {"resource": "a", "until": "b", "x": 1}],
)
def test_a_result_that_differs_from_its_type_is_noticed(wrong):
    assert mismatches(list[SilencedResource], [wrong])
    assert not mismatches(list[SilencedResource], [{"resource": "a", "until": "b"}])

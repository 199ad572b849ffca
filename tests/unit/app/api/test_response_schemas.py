"""The control API's OpenAPI document describes every response."""

from __future__ import annotations

from typing import Any

import jsonschema
import pytest
from fastapi.testclient import TestClient

from tests.support.result_types import mismatches
from tondo.app.api.application import build_app
from tondo.app.api.results.agents import McpErrorResponse, McpResponse
from tondo.app.installation.compose import Platform, platform_at
from tondo.app.monitoring.alerts.results import SilencedResource

JSON = "application/json"


@pytest.fixture(scope="module")
def platform(tmp_path_factory: pytest.TempPathFactory) -> Platform:
    return platform_at(tmp_path_factory.mktemp("home"))


@pytest.fixture(scope="module")
def document(platform: Platform) -> dict[str, Any]:
    return build_app(platform).openapi()


@pytest.fixture(scope="module")
def schemas(document: dict[str, Any]) -> dict[str, Any]:
    """The schema of each route's result, or None if it is not JSON."""
    return {
        f"{method.upper()} {path}": route.get(
            "x-result", route["responses"]["200"].get("content", {}).get(JSON, {}).get("schema")
        )
        for path, methods in document["paths"].items()
        for method, route in methods.items()
    }


def is_typed(schema: Any) -> bool:
    if not isinstance(schema, dict):
        return False
    if "anyOf" in schema:
        return all(map(is_typed, schema["anyOf"]))
    if schema.get("type") in ("array", "object"):
        return is_typed(schema.get("items") or schema.get("additionalProperties"))
    return "$ref" in schema or "type" in schema


def test_only_the_rows_of_users_are_untyped(schemas: dict[str, Any]) -> None:
    untyped = {route for route, each in schemas.items() if each is not None and not is_typed(each)}
    assert untyped == {"GET /api/v1/files/{file}/rows"}


def test_files_pages_and_empty_responses_do_not_claim_json(schemas: dict[str, Any]) -> None:
    assert {route for route, schema in schemas.items() if schema is None} == {
        "GET /api/packages/{protocol}/{package}",
        "PUT /api/packages/{protocol}/{package}",
        "GET /api/v1/files/{file}",
        "GET /api/v1/following/{follower}/packages/{digest}",
        "POST /api/v1/following/{follower}/features",
        "GET /api/v1/models/{reference}/report",
    }


def test_schema_names_are_unique(document: dict[str, Any]) -> None:
    """Pydantic prefixes a name with its module if two classes share it."""
    assert not [name for name in document["components"]["schemas"] if "__" in name]


def test_mcp_responses_match_their_schemas(platform: Platform) -> None:
    key = platform.keys().create("agent", role="viewer")
    with TestClient(build_app(platform), headers={"Authorization": f"Bearer {key}"}) as client:

        def send(**message: Any) -> Any:
            return client.post("/api/v1/mcp", json={"jsonrpc": "2.0", **message})

        assert not mismatches(McpResponse, send(id=1, method="ping").json())
        assert not mismatches(McpErrorResponse, send(id=2, method="unknown").json())
        accepted = send(method="notifications/initialized")
        assert (accepted.status_code, accepted.content) == (202, b"")


@pytest.mark.parametrize(
    "wrong",
    [{"resource": "a"}, {"resource": "a", "until": 1}, {"resource": "a", "until": "b", "x": 1}],
)
def test_a_result_that_differs_from_its_type_is_noticed(wrong):
    assert mismatches(list[SilencedResource], [wrong])
    assert not mismatches(list[SilencedResource], [{"resource": "a", "until": "b"}])


def test_an_invalid_request_gets_the_declared_error(platform, document):
    key = platform.keys().create("planner", role="viewer")
    with TestClient(build_app(platform), headers={"Authorization": f"Bearer {key}"}) as client:
        response = client.post("/api/v1/plan", json={})
    declared = document["paths"]["/api/v1/plan"]["post"]["responses"]
    assert (response.status_code, set(declared)) == (400, {"200", "default"})
    schema = declared["default"]["content"][response.headers["content-type"]]["schema"]
    jsonschema.validate(response.json(), {**schema, "components": document["components"]})

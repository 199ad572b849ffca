"""Collects all operations for the control API and the MCP server."""

from __future__ import annotations

from dataclasses import dataclass

from tondo.app.operations.declaring import AnyOperation, operations_in


@dataclass(frozen=True, slots=True)
class ApiArea:
    """An operation's OpenAPI tag and MCP tool name prefix. Both are public API."""

    tag: str
    tool_prefix: str


_DATA = ApiArea("Data", "data")
_LAKE = ApiArea("Data", "lake")
_MODELS = ApiArea("Models", "models")
_ADMINISTRATION = ApiArea("Administration", "people")
_PLATFORM = ApiArea("Operations", "platform")
_RESOURCES = ApiArea("Resources", "resources")

_MODULES = {
    "resources.operations": _RESOURCES,
    "projects.operations": _RESOURCES,
    "discovery.operations": ApiArea("Features", "features"),
    "data.operations": _DATA,
    "streams.operations": _DATA,
    "operations.files_and_work": ApiArea("Data", "files"),
    "models.operations": _MODELS,
    "diagnostics.operations": _PLATFORM,
    "deployments.operations": _PLATFORM,
    "experiments.operations": _PLATFORM,
    "monitoring.operations": _PLATFORM,
    "alerts.operations": _PLATFORM,
    "runs.operations": _PLATFORM,
    "automation.operations": _PLATFORM,
    "llm.operations": ApiArea("GenAI Gateway", "llm"),
    "audit.operations": _ADMINISTRATION,
    "keys.operations": _ADMINISTRATION,
}
"""The modules of ``tondo.app`` that declare operations, in the order of the OpenAPI document."""

_OVERRIDES = {
    "GET /health": _MODELS,
    "GET /home": ApiArea("Operations", "overview"),
    "GET /sets": _LAKE,
    "GET /sets/{id}": _LAKE,
    "GET /tables": _LAKE,
    "GET /tables/{table}/history": _LAKE,
    "POST /tables/maintenance": _LAKE,
    "POST /tables/publication": _LAKE,
    "POST /services/{service}/check": _DATA,
}
"""Operations whose area differs from their module's, for backward compatibility."""


def all_operations() -> list[tuple[ApiArea, AnyOperation]]:
    """Returns every operation, paired with the ``ApiArea`` that it belongs to."""
    return [
        (_OVERRIDES.get(f"{operation.method} {operation.path}", area), operation)
        for module, area in _MODULES.items()
        for operation in operations_in(f"tondo.app.{module}")
    ]

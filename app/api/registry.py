"""Collects all operations for the control API and the MCP server."""

from __future__ import annotations

from dataclasses import dataclass

from tondo.app.operations.declaring import AnyOperation, operations_in


@dataclass(frozen=True, slots=True)
class ApiArea:
    """An operation's OpenAPI tag and MCP tool name prefix. Both are public API.

    Operations without a prefix are not offered to coding agents.
    """

    tag: str
    tool_prefix: str | None


_DATA_AREA = ApiArea("Data", "data")
_MODELS_AREA = ApiArea("Models", "models")
_ADMINISTRATION_AREA = ApiArea("Administration", "people")
_PLATFORM_AREA = ApiArea("Operations", "platform")
_RESOURCES_AREA = ApiArea("Resources", "resources")

_AREA_BY_MODULE = {
    "resources.operations": _RESOURCES_AREA,
    "projects.operations": _RESOURCES_AREA,
    "discovery.operations": ApiArea("Features", "features"),
    "data.operations": _DATA_AREA,
    "derived.operations": _DATA_AREA,
    "streams.operations": _DATA_AREA,
    "erasure.operations": ApiArea("Data", None),  # an agent's transcript would keep the keys
    "operations.files_and_work": ApiArea("Data", "files"),
    "models.operations": _MODELS_AREA,
    "inspection.operations": _MODELS_AREA,
    "diagnostics.operations": _PLATFORM_AREA,
    "deployments.operations": _PLATFORM_AREA,
    "followers.operations": _PLATFORM_AREA,
    "experiments.operations": _PLATFORM_AREA,
    "monitoring.operations": _PLATFORM_AREA,
    "replay.operations": _PLATFORM_AREA,
    "alerts.operations": _PLATFORM_AREA,
    "runs.operations": _PLATFORM_AREA,
    "backtests.operations": _PLATFORM_AREA,
    "automation.operations": _PLATFORM_AREA,
    "llm.operations": ApiArea("GenAI Gateway", "llm"),
    "audit.operations": _ADMINISTRATION_AREA,
    "keys.operations": _ADMINISTRATION_AREA,
}
"""The modules of ``tondo.app`` that declare operations, in the order of the OpenAPI document."""


def all_operations() -> list[tuple[ApiArea, AnyOperation]]:
    """Returns every operation, paired with the ``ApiArea`` that it belongs to."""
    return [
        (area, operation)
        for module, area in _AREA_BY_MODULE.items()
        for operation in operations_in(f"tondo.app.{module}")
    ]

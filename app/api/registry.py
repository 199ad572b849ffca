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
    "projects.resources.operations": _RESOURCES_AREA,
    "projects.apply.operations": _RESOURCES_AREA,
    "data.discovery.operations": ApiArea("Features", "features"),
    "data.features.operations": _DATA_AREA,
    "data.derived.operations": _DATA_AREA,
    "data.streams.operations": _DATA_AREA,
    # An agent's transcript would keep the keys.
    "governance.erasure.operations": ApiArea("Data", None),
    "operations.files_and_work": ApiArea("Data", "files"),
    "models.registry.operations": _MODELS_AREA,
    "models.batch.operations": _MODELS_AREA,
    "models.inspection.operations": _MODELS_AREA,
    "monitoring.diagnostics.operations": _PLATFORM_AREA,
    "serving.deployments.operations": _PLATFORM_AREA,
    "serving.followers.operations": _PLATFORM_AREA,
    "serving.experiments.operations": _PLATFORM_AREA,
    "monitoring.quality.operations": _PLATFORM_AREA,
    "serving.replay.operations": _PLATFORM_AREA,
    "monitoring.alerts.operations": _PLATFORM_AREA,
    "models.runs.operations": _PLATFORM_AREA,
    "models.backtests.operations": _PLATFORM_AREA,
    "models.automation.operations": _PLATFORM_AREA,
    "serving.llm.operations": ApiArea("GenAI Gateway", "llm"),
    "governance.audit.operations": _ADMINISTRATION_AREA,
    "governance.keys.operations": _ADMINISTRATION_AREA,
}
"""The modules of ``tondo.app`` that declare operations, in the order of the OpenAPI document."""


def all_operations() -> list[tuple[ApiArea, AnyOperation]]:
    """Returns every operation, paired with the ``ApiArea`` that it belongs to."""
    return [
        (area, operation)
        for module, area in _AREA_BY_MODULE.items()
        for operation in operations_in(f"tondo.app.{module}")
    ]

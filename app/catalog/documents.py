"""Serializes resources to JSON documents for display and storage."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, cast

from tondo.app.catalog.resources import (
    API_VERSION,
    DEFINITIONS,
    Resource,
    Status,
    StatusCondition,
    StoredResource,
)
from tondo.app.catalog.results import (
    ResourceCondition,
    ResourceDocument,
    ResourceStatus,
)
from tondo.app.times import format_time as iso_time


def to_resource_document(stored_resource: StoredResource) -> ResourceDocument:
    """Converts a stored resource to the document printed by ``tondo get -o json``."""
    resource = stored_resource.resource
    return {
        "apiVersion": API_VERSION,
        "kind": resource.kind,
        "metadata": {
            "name": resource.name,
            "project": resource.project,
            "owner": resource.owner,
            "description": resource.description,
            "labels": dict(resource.labels),
            "origin": resource.origin,
            "fingerprint": resource.fingerprint,
            "generation": stored_resource.generation,
            "resourceVersion": stored_resource.version,
            "createdAt": iso_time(stored_resource.created_at),
            "updatedAt": iso_time(stored_resource.updated_at),
        },
        "spec": dict(
            resource.spec["definition"] if resource.kind in DEFINITIONS else resource.spec
        ),
        "status": _status_document(stored_resource.status),
    }


def _status_document(status: Status) -> ResourceStatus:
    common_fields: ResourceStatus = {
        "observedGeneration": status.observed_generation,
        "phase": status.phase,
        "conditions": [_condition_document(condition) for condition in status.conditions],
    }
    return cast(ResourceStatus, {**common_fields, **status.detail})  # each kind has its own details


def _condition_document(condition: StatusCondition) -> ResourceCondition:
    return {
        "type": condition.type,
        "status": condition.status,
        "reason": condition.reason,
        "message": condition.message,
        "operatorMessage": condition.operator_message,
        "hint": condition.hint,
        "lastTransitionTime": iso_time(condition.at) if condition.at else None,
    }


def serialize_resource(resource: Resource) -> dict[str, Any]:
    """Serializes a resource to a dict that ``deserialize_resource`` can read."""
    return {name: getattr(resource, name) for name in _RESOURCE_FIELDS}


def deserialize_resource(data: Mapping[str, Any]) -> Resource:
    """Deserializes a resource from the output of ``serialize_resource``."""
    return Resource(**data)


def serialize_status(status: Status) -> dict[str, Any]:
    """Serializes a status to a dict that ``deserialize_status`` can read."""
    return {
        "observed_generation": status.observed_generation,
        "phase": status.phase,
        "conditions": [{n: getattr(c, n) for n in _CONDITION_FIELDS} for c in status.conditions],
        "detail": dict(status.detail),
    }


def deserialize_status(data: Mapping[str, Any]) -> Status:
    """Deserializes a status from the output of ``serialize_status``."""
    conditions = tuple(StatusCondition(**condition) for condition in data["conditions"])
    return Status(data["observed_generation"], data["phase"], conditions, data["detail"])


_RESOURCE_FIELDS = tuple(Resource.__dataclass_fields__)
_CONDITION_FIELDS = tuple(StatusCondition.__dataclass_fields__)

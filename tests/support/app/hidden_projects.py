"""Sends resources to operations as a member of one project."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from tondo.app.access.roles import Identity
from tondo.app.catalog.documents import to_resource_document
from tondo.app.catalog.resources import Resource, StoredResource, resource_from_definition
from tondo.app.installation.compose import open_platform
from tondo.app.operations.declaring import Operation
from tondo.features import Source


def source(name: str, table: str, **options: Any) -> Source:
    """A source of customers' events."""
    return Source(name, table=table, event_time="at", schema={"id": str, "at": "time"}, **options)


def call(operation: Operation, who: Identity, **arguments: Any) -> Any:
    """Runs an operation with the permission checks of the API."""
    operation.check(open_platform(), who, **arguments)
    return operation.call(open_platform(), who, **arguments)


def send(operation: Operation, who: Identity, *things: Any, project: str = "") -> Any:
    """Plans or applies resources and definitions in the caller's project."""
    placed = (
        replace(
            each if isinstance(each, Resource) else resource_from_definition(each),
            project=project or next(iter(who.roles)),
        )
        for each in things
    )
    documents = [to_resource_document(StoredResource(each, 0, 0, 0, 0)) for each in placed]
    return call(operation, who, wanted={"resources": documents})

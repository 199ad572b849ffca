"""Response types for resource operations."""

from typing import TypedDict

from tondo.app.catalog.results import ResourceDocument, ResourceEvent, ResourceStatus
from tondo.features.findings.finding import FindingData


class ResourceDetails(ResourceDocument):
    """A resource document with its events in chronological order."""

    events: list[ResourceEvent]


class ResourceExplanation(TypedDict):
    """The output of ``tondo why``: a resource's status and most recent events."""

    kind: str
    name: str
    status: ResourceStatus
    events: list[ResourceEvent]


class DeletedResource(TypedDict):
    """The address (``Kind/name``) of a deleted resource, and warnings about its data."""

    deleted: str
    findings: list[FindingData]

"""Results of the operations on applied resources."""

from typing_extensions import TypedDict

from tondo.app.catalog.results import ResourceDocument, ResourceEvent, ResourceStatus


class ResourceDetails(ResourceDocument):
    """A resource with its history, oldest first."""

    events: list[ResourceEvent]


class ResourceExplanation(TypedDict):
    """The status of a resource and its latest events, as ``tondo why`` shows them."""

    kind: str
    name: str
    status: ResourceStatus
    events: list[ResourceEvent]


class DeletedResource(TypedDict):
    """The address (``Kind/name``) of a deleted resource, and warnings about its data."""

    deleted: str
    warnings: list[str]

"""Python API methods for listing, inspecting and deleting resources."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.app.client.calls import OperationClient
from tondo.app.client.display import Listing, as_result
from tondo.app.client.lazy_operations import lazy_operations
from tondo.app.client.objects import object_name

if TYPE_CHECKING:
    from tondo.app.catalog.results import (
        ResourceDocument,
    )
    from tondo.app.resources import operations
    from tondo.app.resources.results import ResourceDetails
    from tondo.features.definitions.views import Definition
    from tondo.training.canvas import CanvasModel
else:
    operations = lazy_operations("tondo.app.resources.operations")

_PAGE_SIZE = 10_000
"""The maximum number of rows that one request returns."""


class ResourceMethods(OperationClient):
    """Resource management methods shared by ``Store`` and ``Remote``."""

    def resources(self, kind: str) -> Listing[ResourceDocument]:
        """Lists the resources of one kind, with their metadata, spec and status.

        Args:
            kind: The resource kind, such as ``"Deployment"``. Case-insensitive; may be plural.
        """
        rows: list[ResourceDocument] = []
        while True:
            cursor = str(rows[-1]["metadata"]["name"]) if rows else ""
            page = self._run_operation(
                operations.list_resources, kind=kind, after=cursor, limit=_PAGE_SIZE
            )
            rows += page
            if len(page) < _PAGE_SIZE:
                return Listing(rows)

    def resource(self, kind: str, name: str | Definition | CanvasModel) -> ResourceDetails:
        """Returns a resource with its status and history (``events``).

        Args:
            kind: The resource kind, such as ``"Deployment"``.
            name: The resource name, or the definition or model.

        Example:
            phase = store.resource("Deployment", "fraud")["status"]["phase"]
        """
        return as_result(self._run_operation(operations.show, kind=kind, name=object_name(name)))

    def delete(self, kind: str, name: str | Definition | CanvasModel) -> None:
        """Deletes a resource from the catalog.

        Raises NotFound if it does not exist, or Conflict if other resources depend on it.

        Args:
            kind: The resource kind, such as ``"Deployment"``.
            name: The resource name, or the definition or model.
        """
        as_result(self._run_operation(operations.delete, kind=kind, name=object_name(name)))

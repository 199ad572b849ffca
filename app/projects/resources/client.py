"""The Python API for listing resources."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.app.client.calls import Client
from tondo.app.client.display import Listing

if TYPE_CHECKING:
    from tondo.app.catalog.results import (
        ResourceDocument,
    )

_PAGE_SIZE = 10_000
"""The maximum number of rows that one request returns."""


class ResourceMethods(Client):
    """Resource management methods of ``Store``."""

    def resources(self, kind: str) -> Listing[ResourceDocument]:
        """Lists the resources of one kind, with their metadata, spec and status.

        Args:
            kind: The resource kind, such as ``"Deployment"``. Case-insensitive; may be plural.
        """
        rows: list[ResourceDocument] = []
        while True:
            cursor = str(rows[-1]["metadata"]["name"]) if rows else ""
            page = self._list_resources(kind, after=cursor, limit=_PAGE_SIZE)
            rows += page
            if len(page) < _PAGE_SIZE:
                return Listing(rows)

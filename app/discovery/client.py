"""The Python API for finding and describing features."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tondo.app.client.display import Listing, as_result
from tondo.app.client.lazy_operations import lazy_operations
from tondo.app.client.objects import ObjectClient, object_name

if TYPE_CHECKING:
    from tondo.app.discovery import operations
    from tondo.app.discovery.results import Description, FeatureMatches, ListedFeature
    from tondo.features.definitions.sources import Entity, Source
    from tondo.features.definitions.views import Definition
    from tondo.training.canvas import CanvasModel
else:
    operations = lazy_operations("tondo.app.discovery.operations")

_PAGE_SIZE = 10_000
"""The maximum number of rows per request."""


class DiscoveryMethods(ObjectClient):
    """Feature discovery methods shared by ``Store`` and ``Remote``."""

    def features(self, text: str = "") -> Listing[ListedFeature]:
        """Lists all features, or only the features that match every word in ``text``."""
        return Listing(self.search_features(text, limit=None)["features"])

    def search_features(
        self,
        text: str = "",
        *,
        owner: str | None = None,
        tag: str | None = None,
        entity: str | Entity | None = None,
        source: str | Source | None = None,
        deprecated: bool | None = None,
        limit: int | None = 100,
        offset: int = 0,
    ) -> FeatureMatches:
        """Returns the matching ``features``, best match first, and their ``total`` count.

        Args:
            text: Words that must all occur in a feature's name, tags, owner, description
                or columns.
            owner: Filter by owner.
            tag: Filter by tag.
            entity: Filter by entity.
            source: Filter by source.
            deprecated: True for only deprecated features, False to exclude them.
            limit: The maximum number of results, or None for all.
            offset: The number of results to skip.
        """
        filters: dict[str, Any] = {
            "text": text,
            "owner": owner,
            "tag": tag,
            "deprecated": deprecated,
        }
        filters["entity"] = entity and object_name(entity)
        filters["source"] = source and object_name(source)
        rows: list[ListedFeature] = []
        while True:
            size = _PAGE_SIZE if limit is None else min(limit - len(rows), _PAGE_SIZE)
            start = offset + len(rows)
            page = self._run_operation(
                operations.search_features, **filters, limit=size, offset=start
            )
            rows += page["features"]
            if not page["features"] or len(rows) in (limit, page["total"] - offset):
                page["features"] = rows
                return as_result(page)

    def describe(self, ref: str | Definition | CanvasModel, *, code: bool = False) -> Description:
        """Returns a definition's details, lineage and consumers.

        Args:
            ref: A view, service, source or model, its name, or a ``view:feature`` or
                ``source.column`` reference.
            code: Include the stored functions or query of a view, feature or source.
        """
        ref = self._applied_name(ref)
        return as_result(self._run_operation(operations.describe, of=ref, code=code))

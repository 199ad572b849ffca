"""The Python API for finding and describing features."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tondo.app.client.calls import Calls
from tondo.app.client.display import Listing, as_result
from tondo.features.system.lazy import lazy_module

if TYPE_CHECKING:
    from tondo.app.discovery import operations
    from tondo.app.discovery.results import Description, FeatureMatches, ListedFeature
else:
    operations = lazy_module("tondo.app.discovery.operations")

_PAGE = 10_000
"""As many rows as an operation returns at most."""


class DiscoveryMethods(Calls):
    """The methods of ``Store`` and ``Remote`` for finding and describing features."""

    def features(self, text: str = "") -> Listing[ListedFeature]:
        """Every feature, or those that match all the words of ``text``."""
        return Listing(self.search_features(text, limit=None)["features"])

    def search_features(
        self,
        text: str = "",
        *,
        owner: str | None = None,
        tag: str | None = None,
        entity: str | None = None,
        source: str | None = None,
        deprecated: bool | None = None,
        limit: int | None = 100,
        offset: int = 0,
    ) -> FeatureMatches:
        """The ``features`` that match, the best first, and how many there are (``total``)."""
        filters: dict[str, Any] = {"text": text, "owner": owner, "tag": tag, "entity": entity}
        filters |= {"source": source, "deprecated": deprecated}
        rows: list[ListedFeature] = []
        while True:
            size = _PAGE if limit is None else min(limit - len(rows), _PAGE)
            place = offset + len(rows)
            page = self._do(operations.search_features, **filters, limit=size, offset=place)
            rows += page["features"]
            if not page["features"] or len(rows) in (limit, page["total"] - offset):
                page["features"] = rows
                return as_result(page)

    def describe(self, ref: str) -> Description:
        """Everything about a view, feature, service, source, column or model, and who uses it."""
        return as_result(self._do(operations.describe, of=ref))

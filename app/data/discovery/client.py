"""The Python API for finding and describing features."""

from __future__ import annotations

from typing import TYPE_CHECKING, Unpack

from tondo.app.client.calls import Client
from tondo.app.client.display import Listing, as_result
from tondo.app.client.signatures import with_options_of

if TYPE_CHECKING:
    from tondo.app.client.methods import SearchFeaturesOptions
    from tondo.app.data.discovery.results import FeatureMatches, ListedFeature

_PAGE_SIZE = 10_000
"""The maximum number of rows per request."""


class DiscoveryMethods(Client):
    """Feature discovery methods of ``Store``."""

    def features(self, text: str = "") -> Listing[ListedFeature]:
        """Lists all features, or only the features that match every word in ``text``."""
        return Listing(self.search_features(text, limit=None)["features"])

    @with_options_of("_search_features")
    def search_features(
        self,
        text: str = "",
        *,
        limit: int | None = 100,
        offset: int = 0,
        **filters: Unpack[SearchFeaturesOptions],
    ) -> FeatureMatches:
        """Returns the matching ``features``, best match first, and their ``total`` count.

        Args:
            text: Words that must all occur in a feature's name, tags, owner, description
                or columns.
            limit: The maximum number of results, or None for all.
            offset: The number of results to skip.
        """
        rows: list[ListedFeature] = []
        while True:
            size = _PAGE_SIZE if limit is None else min(limit - len(rows), _PAGE_SIZE)
            start = offset + len(rows)
            page = self._search_features(text, limit=size, offset=start, **filters)
            rows += page["features"]
            if not page["features"] or len(rows) in (limit, page["total"] - offset):
                page["features"] = rows
                return as_result(page)

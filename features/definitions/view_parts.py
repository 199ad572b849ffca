"""What the checks that a feature view runs on itself can read of it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

from tondo.features.definitions.sources import Entity, Source
from tondo.features.language.aggregations import Aggregation


class ViewParts(Protocol):
    """The attributes of a ``FeatureView`` that say what it aggregates."""

    @property
    def name(self) -> str:
        """The view's name."""
        ...

    @property
    def entity(self) -> Entity:
        """The entity that the features describe."""
        ...

    @property
    def source(self) -> Source:
        """The source of the events."""
        ...

    @property
    def hop(self) -> int | None:
        """The hop of all windows in µs, if it is not the default."""
        ...

    @property
    def aggregations(self) -> Mapping[str, Aggregation]:
        """The aggregations by name."""
        ...

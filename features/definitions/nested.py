"""Lists a view's aggregations under the feature names that users know."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from tondo.features.definitions.views import FeatureView
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.composition import aggregations_in


def feature_aggregations(view: FeatureView) -> Iterator[tuple[str, Aggregation]]:
    """Yields (feature name, aggregation) for each aggregation that a feature is or contains.

    Use this for messages. ``view.aggregations`` has internal names, and lists an aggregation only
    once even if several features contain it.
    """
    for name, feature in view.features.items():
        yield from ((name, aggregation) for aggregation in aggregations_in(feature))


def features_with(view: FeatureView, condition: Callable[[Aggregation], bool]) -> list[str]:
    """Returns the features that are or contain an aggregation that meets the condition."""
    return [*{name: None for name, each in feature_aggregations(view) if condition(each)}]

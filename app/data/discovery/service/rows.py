"""Converts feature definitions to the rows that listings and search return."""

from __future__ import annotations

from tondo.app.data.discovery.results import ListedFeature
from tondo.app.errors import TondoError
from tondo.features.definitions.library import Library
from tondo.features.definitions.views import FeatureView, RequestView
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.composition import aggregations_in
from tondo.features.language.expressions import Expr
from tondo.features.language.feature_text import format_feature
from tondo.features.values.windows import resolve_hop

REQUEST_PLACEHOLDER = "(request)"
"""The placeholder shown as the entity and source of request features."""
UNKNOWN_DTYPE = "?"
"""The placeholder type for a feature whose source table does not exist yet."""


def feature_listing_rows(library: Library, view: FeatureView | RequestView) -> list[ListedFeature]:
    """Returns one listing row per feature in a view, in definition order."""
    feature_view, dtypes = (
        view if isinstance(view, FeatureView) else None,
        _feature_dtypes(library, view),
    )
    return [
        {
            "ref": f"{view.name}:{name}",
            "view": view.name,
            "feature": name,
            "dtype": dtypes.get(name, UNKNOWN_DTYPE),
            "entity": feature_view.entity.name if feature_view else REQUEST_PLACEHOLDER,
            "source": feature_view.source.name if feature_view else REQUEST_PLACEHOLDER,
            "owner": view.owner,
            "expression": format_feature(feature),
            "columns": feature_input_columns(view, feature),
            "window": _feature_window(feature),
            "hop": _feature_hop(feature_view, feature) if feature_view else None,
            "ttl": feature_view.ttl if feature_view else None,
            "tags": list(view.tags),
            "description": view.description,
            "deprecated": feature_view.deprecated if feature_view else "",
        }
        for name, feature in view.features.items()
    ]


def feature_input_columns(
    view: FeatureView | RequestView, feature: Aggregation | Expr
) -> list[str]:
    """Returns the columns or request fields that a feature reads, directly or indirectly."""
    if isinstance(feature, Aggregation):
        return list(feature.columns())
    if isinstance(view, RequestView):
        return list(feature.names())
    dependencies = (name.removeprefix("@") for name in feature.names() if name.startswith("@"))
    inputs = (*aggregations_in(feature), *(view.features[name] for name in dependencies))
    columns = (column for each in inputs for column in feature_input_columns(view, each))
    return list(dict.fromkeys(columns))


def _feature_dtypes(library: Library, view: FeatureView | RequestView) -> dict[str, str]:
    """Returns a view's feature types, or an empty dict if a source table does not exist yet."""
    from tondo.features.definitions.library import resolve

    try:
        if isinstance(view, FeatureView):
            return view.dtypes()
        outputs = resolve(library, f"{view.name}:*").outputs  # it may read other views
    except TondoError:
        return {}
    return {output.column.removeprefix(f"{view.name}__"): output.dtype for output in outputs}


def _feature_hop(view: FeatureView, feature: Aggregation | Expr) -> int | None:
    window = _feature_window(feature)
    return None if window is None else resolve_hop(window, view.hop)


def _feature_window(feature: Aggregation | Expr) -> int | None:
    """Returns the time window that all aggregations in a feature share, if there is one."""
    windows = {aggregation.window for aggregation in aggregations_in(feature)}
    return windows.pop() if len(windows) == 1 else None

"""Layouts: the order in which cells and stream states store a view's aggregations.

A fingerprint ignores the order of features, so two definitions with the same view id can differ in
it. Stored state therefore records its writer's layout, and everything that opens it follows that.
"""

from __future__ import annotations

from tondo.features.algebra.view import ViewAlgebra
from tondo.features.definitions.request_events import remembers_events, supporting_aggregations
from tondo.features.definitions.views import FeatureView
from tondo.features.errors import DamagedData

_RECENT_EVENTS = ";recent"
"""Ends the layout of cells that have ``RECENT_EVENTS``."""


def layout_of(view: FeatureView) -> str:
    """Returns the alphabetical rank of each aggregation in definition order, such as ``1,0,2``."""
    ranks = {name: rank for rank, name in enumerate(sorted(view.aggregations))}
    suffix = _RECENT_EVENTS * remembers_events(view.source, view.aggregations.values())
    return ",".join(str(ranks[name]) for name in view.aggregations) + suffix


def algebra_for_layout(view: FeatureView, layout: str) -> ViewAlgebra:
    """Compiles a view for stored state. Raises DamagedData if the layout does not fit the view.

    An empty layout stands for the view's own order.
    """
    if not layout:
        return ViewAlgebra(view)
    aggregations, ranks = view.aggregations, layout.removesuffix(_RECENT_EVENTS).split(",")
    names = {str(rank): name for rank, name in enumerate(sorted(aggregations))}
    if sorted(ranks) != sorted(names):
        raise DamagedData(
            f"the stored features of view {view.name} do not match its definition",
            f"Run: tondo features materialize {view.name}",
        )
    ordered = {names[rank]: aggregations[names[rank]] for rank in ranks}
    only_ids = not layout.endswith(_RECENT_EVENTS)
    supporting = supporting_aggregations(view.source, ordered.values(), only_ids=only_ids)
    return ViewAlgebra(view, ordered | supporting)

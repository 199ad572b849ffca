"""Layouts: the order in which cells and stream states store a view's aggregations.

A fingerprint ignores the order of features, so two definitions with the same view id can differ in
it. Stored state therefore records its writer's layout, and everything that opens it follows that.
"""

from __future__ import annotations

from tondo.features.algebra.view import ViewAlgebra
from tondo.features.definitions.request_events import supporting_aggregations
from tondo.features.definitions.views import FeatureView
from tondo.features.errors import DamagedData


def layout_of(view: FeatureView) -> str:
    """Returns the alphabetical rank of each aggregation in definition order, such as ``1,0,2``."""
    ranks = {name: rank for rank, name in enumerate(sorted(view.aggregations))}
    return ",".join(str(ranks[name]) for name in view.aggregations)


def algebra_for_layout(view: FeatureView, layout: str) -> ViewAlgebra:
    """Compiles a view for stored state. Raises DamagedData if the layout does not fit the view.

    An empty layout stands for the view's own order.
    """
    if not layout:
        return ViewAlgebra(view)
    aggregations, ranks = view.aggregations, layout.split(",")
    names = {str(rank): name for rank, name in enumerate(sorted(aggregations))}
    if sorted(ranks) != sorted(names):
        raise DamagedData(
            f"the stored features of view {view.name} do not match its definition",
            f"Run: tondo features materialize {view.name}",
        )
    ordered = {names[rank]: aggregations[names[rank]] for rank in ranks}
    return ViewAlgebra(view, ordered | supporting_aggregations(view.source, ordered.values()))

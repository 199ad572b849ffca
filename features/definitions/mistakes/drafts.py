"""The warnings of a plan, for definitions that are tested or joined without being applied."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from tondo.features.definitions.mistakes.features import definition_warnings
from tondo.features.definitions.mistakes.units import UnitWarnings, bare_number_warnings
from tondo.features.definitions.nested import feature_aggregations
from tondo.features.definitions.views import FeatureView
from tondo.features.durations import duration
from tondo.features.findings import Finding
from tondo.features.values.windows import resolve_hop


def draft_warnings(drafts: Iterable[Any], context: Iterable[Any] = ()) -> list[Finding]:
    """Returns the warnings about drafts. ``context`` has the definitions that they refer to."""
    checked, others = (
        {f"{type(each).__name__}/{each.name}": each for each in definitions}
        for definitions in (drafts, context)
    )
    return [
        *definition_warnings([*checked.items()]),
        *UnitWarnings({}, others | checked).warnings(hidden=others.keys() - checked.keys()),
    ]


def local_draft_warnings(view: Any) -> list[Finding]:
    """Returns the warnings about a view, including those that serializing it would hide."""
    return [*draft_warnings([view]), *bare_number_warnings(view), *_ending_warnings(view)]


def _ending_warnings(view: Any) -> Iterator[Finding]:
    for name, aggregation in feature_aggregations(view) if isinstance(view, FeatureView) else ():
        if aggregation.window and aggregation.ending:
            hop = resolve_hop(aggregation.window, view.hop)
            if aggregation.ending % hop:
                yield Finding(
                    "window-ending",
                    f"FeatureView/{view.name}: {name} has "
                    f"ending={duration(aggregation.ending)}, which is not a multiple of its "
                    f"hop, so the window ends up to {duration(hop)} earlier",
                    "Give the view a hop= that divides both the window and the ending.",
                    subject=f"FeatureView/{view.name}",
                )

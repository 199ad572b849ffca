"""Lists the sources that a model's labels read, for permissions, lineage and schedules."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING

from tondo.features.definitions.sources import Source
from tondo.features.language.composition import aggregations_in

if TYPE_CHECKING:
    from tondo.training.canvas import CanvasModel


def label_source_columns(model: CanvasModel) -> dict[str, list[str]]:
    """Returns the columns that each ``Label`` and any regular rows read, by source name."""
    spine, columns = model.spine, defaultdict[str, set[str]](set)
    for label in spine.window_labels().values():
        inputs = (name for each in aggregations_in(label.outcome) for name in each.columns())
        columns[label.source.name] |= {label.source.event_time, *label.keys.values(), *inputs}
    if spine.every is not None and isinstance(source := spine.table, Source):
        conditions = () if spine.where is None else spine.where.names()
        columns[source.name] |= {source.event_time, *model.row_keys, *conditions}
    return {name: sorted(columns[name]) for name in sorted(columns)}

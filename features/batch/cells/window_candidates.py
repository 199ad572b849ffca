"""Selects the events that a window of events can keep, before their values are computed."""

from __future__ import annotations

from collections.abc import Mapping

import numpy as np
import pyarrow as pa

from tondo.features.batch.order import Ints
from tondo.features.definitions.previous_columns import hidden_types
from tondo.features.definitions.views import FeatureView
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.compile_columns import compile_columns


def window_candidates(
    view: FeatureView,
    spec: Aggregation,
    columns: Mapping[str, pa.Array],
    times: Ints,
    entities: Ints,
) -> Ints:
    """Returns the rows of each entity's newest events that take a place, with those they tie with.

    The events must be sorted by entity and event time.
    """
    assert spec.event_count is not None
    rows = np.arange(len(times))
    if spec.condition is not None:
        schema = view.source.view_columns | hidden_types(view)
        condition = compile_columns(spec.condition, schema)(columns, pa.nulls(len(rows)))
        is_placed = condition.values.fill_null(False).to_numpy(zero_copy_only=False)
        rows = rows[is_placed if condition.errors is None else is_placed | condition.errors]
    times, entities = times[rows], entities[rows]
    starts, ends = entities.searchsorted(entities), entities.searchsorted(entities, "right")
    return np.asarray(rows[times >= times[np.maximum(starts, ends - spec.event_count)]])

"""Chooses one whole row where a load of facts has several for the same key."""

from __future__ import annotations

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.lists import sortable
from tondo.features.algebra.view import id_codes, joined_ids, typed_columns
from tondo.features.definitions.facts import HELD_SINCE
from tondo.features.definitions.views import FeatureView


def fact_id(view: FeatureView) -> tuple[str, ...]:
    """The columns in which rows agree that compete for being the one fact; empty if none compete.

    A view with ``where``, ``by`` or ``k`` expects several rows for a key, and gets all of them.
    """
    parts = view.aggregations.values()
    has_several = any(a.condition is not None or a.group is not None or a.k for a in parts)
    if not view.source.has_facts or has_several:
        return ()
    sequence = () if view.source.sequence is None else (view.source.sequence,)
    return tuple(dict.fromkeys((*view.entity.keys, HELD_SINCE, *sequence)))


def whole_facts(events: pa.Table, view: FeatureView) -> pa.Table:
    """The events with one row for each key and load, so that features never mix rows.

    That is the row with the largest values, column by column in order of names; null is lowest.
    """
    names, source = fact_id(view), view.source
    if not names or not events.num_rows:
        return events
    codes = id_codes(joined_ids([*typed_columns(events, source, names).values()]))
    rivals = np.flatnonzero((np.bincount(codes + 1)[codes + 1] > 1) & (codes >= 0))
    if not len(rivals):
        return events
    known = set(events.column_names)
    deciding = [name for name in source.deciding_columns(known) if name in known]
    values = typed_columns(events.select(deciding).take(pa.array(rivals)), source, deciding)
    content = pa.table({"": codes[rivals], **{n: sortable(v) for n, v in values.items()}})
    by_content = pc.sort_indices(content, [(name, "descending") for name in content.column_names])
    order = rivals[by_content.to_numpy()]
    counts = np.ones(events.num_rows, dtype=bool)
    counts[order[1:]] = codes[order[1:]] != codes[order[:-1]]
    return events.filter(pa.array(counts))

"""Deduplicates fact rows that share a key within one load."""

from __future__ import annotations

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.entity_keys import event_keys
from tondo.features.algebra.lists import to_sortable_array
from tondo.features.algebra.view import composite_ids, id_codes, typed_columns
from tondo.features.definitions.facts import VALID_FROM_COLUMN
from tondo.features.definitions.views import FeatureView


def fact_id_columns(view: FeatureView) -> tuple[str, ...]:
    """Returns the columns that identify duplicate facts, or () if the view does not deduplicate.

    A view with ``where``, ``by`` or ``k`` expects multiple rows per key, so all rows are retained.
    """
    aggregations = view.aggregations.values()
    is_multi_row = any(a.condition is not None or a.group is not None or a.k for a in aggregations)
    if not view.source.has_facts or is_multi_row:
        return ()
    sequence_columns = () if view.source.sequence is None else (view.source.sequence,)
    return tuple(dict.fromkeys((*view.event_key_columns, VALID_FROM_COLUMN, *sequence_columns)))


def deduplicate_facts(events: pa.Table, view: FeatureView) -> pa.Table:
    """Deduplicates facts by key and load, so that features never mix values across rows.

    The row with the largest values wins. Columns are compared in name order, and null is lowest.
    """
    names, source = fact_id_columns(view), view.source
    if not names or not events.num_rows:
        return events
    load_columns = typed_columns(
        events, source, [n for n in names if n not in view.event_key_columns]
    )
    codes = id_codes(composite_ids([*event_keys(view, events), *load_columns.values()]))
    duplicate_rows = np.flatnonzero((np.bincount(codes + 1)[codes + 1] > 1) & (codes >= 0))
    if not len(duplicate_rows):
        return events
    column_names = set(events.column_names)
    tie_breakers = [name for name in source.deciding_columns(column_names) if name in column_names]
    values = typed_columns(
        events.select(tie_breakers).take(pa.array(duplicate_rows)), source, tie_breakers
    )
    sort_table = pa.table(
        {"": codes[duplicate_rows], **{n: to_sortable_array(v) for n, v in values.items()}}
    )
    sort_indices = pc.sort_indices(
        sort_table, [(name, "descending") for name in sort_table.column_names]
    )
    order = duplicate_rows[sort_indices.to_numpy()]
    is_selected = np.ones(events.num_rows, dtype=bool)
    is_selected[order[1:]] = codes[order[1:]] != codes[order[:-1]]
    return events.filter(pa.array(is_selected))

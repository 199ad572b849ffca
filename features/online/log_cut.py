"""Selects the events in a version's tail and heads."""

from __future__ import annotations

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import event_ids, id_codes, to_micros_array, valid_events
from tondo.features.batch.queries import to_int64_array
from tondo.features.definitions.sources import Source
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN


def events_for_cut(events: pa.Table, source: Source, cut: int) -> pa.Table:
    """Returns the tail and head events for a cut, deduplicated by id; tail events take priority."""
    available_times = to_micros_array(events.column(source.available_at))
    is_streamed = events.column(OFFSET_COLUMN).is_valid().to_numpy()
    if source.duplicate_window is not None:  # uncounted copies matter too, and heads have no ties
        return valid_events(events.filter(pa.array((available_times < cut) | is_streamed)), source)
    tail_events = valid_events(events.filter(pa.array(available_times < cut)), source)
    head_events = events.filter(pa.array((available_times >= cut) & is_streamed))
    if source.event_id is not None:
        tail_ids = event_ids(tail_events, source).drop_null()
        head_events = head_events.filter(
            pc.invert(pc.is_in(event_ids(head_events, source), value_set=tail_ids))
        )
        head_events = _deduplicate_head(head_events, source)
    return pa.concat_tables([tail_events, head_events])


def _deduplicate_head(head_events: pa.Table, source: Source) -> pa.Table:
    """Deduplicates head events like the stream does: the first in log order wins."""
    codes = id_codes(event_ids(head_events, source))
    log_positions = [
        to_int64_array(head_events.column(name).combine_chunks())
        for name in (OFFSET_COLUMN, PARTITION_COLUMN)
    ]
    order = np.lexsort((*log_positions, codes))
    is_first = np.ones(len(order), dtype=bool)
    is_first[1:] = (np.diff(codes[order]) != 0) | (codes[order][1:] < 0)
    return head_events.take(pa.array(np.sort(order[is_first])))

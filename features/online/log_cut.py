"""Selects the events in a version's tail and heads."""

from __future__ import annotations

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import event_ids, id_codes, micros, valid_events
from tondo.features.batch.queries import numbers_of
from tondo.features.definitions.sources import Source
from tondo.features.offline.lake import OFFSET, PARTITION


def events_for_cut(events: pa.Table, source: Source, cut: int) -> pa.Table:
    """Returns the tail and head events for a cut, deduplicated by id; tail events take priority."""
    available = micros(events.column(source.available_at))
    tail = valid_events(events.filter(pa.array(available < cut)), source)
    streamed = events.column(OFFSET).is_valid().to_numpy()
    head = events.filter(pa.array((available >= cut) & streamed))
    if source.event_id is not None:
        ids = event_ids(tail, source).drop_null()
        head = head.filter(pc.invert(pc.is_in(event_ids(head, source), value_set=ids)))
        head = _deduplicate_head(head, source)
    return pa.concat_tables([tail, head])


def _deduplicate_head(head: pa.Table, source: Source) -> pa.Table:
    """Deduplicates head events like the stream does: the first in log order wins."""
    codes = id_codes(event_ids(head, source))
    log_positions = [numbers_of(head.column(name).combine_chunks()) for name in (OFFSET, PARTITION)]
    order = np.lexsort((*log_positions, codes))
    is_first = np.ones(len(order), dtype=bool)
    is_first[1:] = (np.diff(codes[order]) != 0) | (codes[order][1:] < 0)
    return head.take(pa.array(np.sort(order[is_first])))

"""Matches before-images to the rows that they retract."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import pyarrow as pa

from tondo.features.algebra.entity_keys import event_keys
from tondo.features.algebra.view import composite_ids, id_codes, to_micros_array, typed_columns
from tondo.features.batch.queries import Ints
from tondo.features.definitions.views import FeatureView

_NEVER = np.iinfo(np.int64).max


def match_retractions(view: FeatureView, events: pa.Table, arrivals: Ints) -> tuple[pa.Table, Ints]:
    """Delays each before-image until its row has arrived, and drops it if there is no such row.

    Its row has the same entity, and either the same event time, or an earlier one and equal values.
    """
    source = view.source
    if not source.matches_retractions:
        return events, arrivals
    is_image = np.asarray(events[source.before_image].fill_null(False), dtype=bool)
    if not is_image.any():
        return events, arrivals
    times, keys = to_micros_array(events[source.event_time]), event_keys(view, events)
    values = typed_columns(events, source, view.retraction_columns).values()
    row_arrivals = np.where(is_image, _NEVER, arrivals)
    matched_at = np.minimum(
        _first_arrivals([*keys, pa.array(times)], times, row_arrivals),
        _first_arrivals([*keys, *values], times, row_arrivals),
    )
    is_kept = matched_at < _NEVER
    return events.filter(pa.array(is_kept)), np.maximum(arrivals, matched_at)[is_kept]


def _first_arrivals(columns: Sequence[pa.Array], times: Ints, arrivals: Ints) -> Ints:
    """Returns, for each row, the first arrival of an equal row whose time is not later."""
    groups = id_codes(composite_ids([_value_codes(column) for column in columns]))
    distinct, ranks = np.unique(arrivals, return_inverse=True)
    order = np.lexsort((ranks, times, groups))
    # Each group lies below all earlier ones, so the running minimum starts anew.
    offsets = groups[order].astype(np.int64) * len(distinct)
    first = np.empty_like(arrivals)
    first[order] = distinct[np.minimum.accumulate(ranks[order] - offsets) + offsets]
    return first


def _value_codes(column: pa.Array) -> pa.Array:
    if pa.types.is_nested(column.type):
        column = pa.array(map(repr, column.to_pylist()))
    return column.dictionary_encode(null_encoding="encode").indices.cast(pa.int64())

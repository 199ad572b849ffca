"""Splits the queries of each group into *segments*, in which its events stay the same.

A group has at most two segments per event, however many queries see it. Aggregating segments
instead of (group, query) pairs therefore takes time in proportion to the events.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from tondo.features.batch.order import Ints, argsort_by_pair, run_starts
from tondo.features.batch.queries import Intervals


class Segments(NamedTuple):
    """The segments that have events, sorted by entity, group and query.

    Attributes:
        events: The indexes of the events that cover a query, stably sorted by entity and group.
        event_intervals: The segments that each of ``events`` covers.
        intervals: The queries that each segment covers.
        counts: The number of events in each segment.
        examples: For each segment, the index of an event of the same entity and group.
    """

    events: Ints
    event_intervals: Intervals
    intervals: Intervals
    counts: Ints
    examples: Ints


def split_into_segments(intervals: Intervals, entities: Ints, groups: Ints) -> Segments:
    """Finds the segments, given each event's entity code and group code."""
    events = np.flatnonzero(intervals.first < intervals.end)
    order, pairs = argsort_by_pair(entities[events], groups[events])
    events, query_bits = events[order], intervals.size.bit_length()
    first, end = intervals.first[events], intervals.end[events]
    # With few queries, long runs of events have the same interval.
    runs = run_starts(pairs, first, end)
    sizes, shifts = np.diff(runs, append=len(events)), pairs[runs] << query_bits
    edges = np.concatenate([first[runs] + shifts, end[runs] + shifts])
    edge_order = np.argsort(edges, kind="stable")  # usually a merge of two sorted halves
    edges = edges[edge_order]
    counts = np.cumsum(np.concatenate([sizes, -sizes])[edge_order])
    is_start = counts > 0
    is_start[:-1] &= edges[:-1] != edges[1:]
    starts = np.flatnonzero(is_start)
    positions = np.empty_like(edges)
    positions[edge_order] = np.cumsum(is_start) - is_start
    first, end = np.repeat(positions.reshape(2, len(runs)), sizes, axis=1)
    edges &= (1 << query_bits) - 1
    return Segments(
        events,
        Intervals(first, end, len(starts)),
        Intervals(edges[starts], edges[starts + 1], intervals.size),
        counts[starts],
        events[runs[starts >> 1]],  # each group has two edges per run
    )

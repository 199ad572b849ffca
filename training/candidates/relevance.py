"""Finds every item that was relevant for a query, whether or not it was a candidate."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.labels import Label
from tondo.features.findings import Finding
from tondo.features.labels.engine import label_rows
from tondo.features.offline.events import open_event_table
from tondo.features.offline.join import Join
from tondo.features.offline.lake import Condition, Lake
from tondo.training.candidates.retriever import pair_rows
from tondo.training.canvas import CanvasModel
from tondo.training.package.candidates.selection import QUERY
from tondo.training.rows.groups import find_rows
from tondo.training.rows.labeled_spine import read_times
from tondo.training.rows.spine import LABEL, labels_to_float


def relevant_pairs(
    model: CanvasModel,
    queries: pa.Table,
    lake: Lake,
    join: Join,
    snapshots: Mapping[str, int],
    now: int,
    scratch: Path,
) -> tuple[pa.Table, list[Finding]]:
    """Returns ``QUERY``, the item and ``LABEL`` where that is above 0, and the label's warnings."""
    label, time = model.spine.window_labels()[""], model.spine.time
    pairs = _pairs_with_events(model, label, queries, lake, snapshots[label.source.table])
    rows = pair_rows(queries, pairs)
    result = label_rows(
        label,
        rows,
        lake,
        time_column=time,
        join=join,
        snapshots=snapshots,
        now=now,
        scratch=scratch,
    )
    pairs = pairs.append_column(LABEL, labels_to_float(model, result.values))
    return pairs.filter(pc.field(LABEL) > 0), result.report.warnings()


def _pairs_with_events(
    model: CanvasModel, label: Label, queries: pa.Table, lake: Lake, snapshot: int
) -> pa.Table:
    """Pairs queries with the items in or at the edge of their windows. The label decides later."""
    starts, ends = label.windows(read_times(queries, model.spine.time))
    time, users = label.source.event_time, find_rows(queries, queries, model.row_keys)
    period = [Condition(time, ">=", int(starts.min())), Condition(time, "<=", int(ends.max()))]
    columns = [*dict.fromkeys([*label.keys.values(), time])]
    events = open_event_table(label.source, lake).scan(snapshot, columns, period).drop_null()
    keys = pa.table({name: events[column] for name, column in label.keys.items()})
    times, positions = np.unique(read_times(events, time), return_inverse=True)
    # One number orders the events by user and then by time, so that each window is a range.
    stride = len(times) + 1
    codes = find_rows(keys, queries, model.row_keys) * stride + positions
    order = np.argsort(codes)
    first = np.searchsorted(codes[order], users * stride + times.searchsorted(starts))
    last = np.searchsorted(codes[order], users * stride + times.searchsorted(ends, "right"))
    sizes = last - first
    numbers = np.repeat(np.arange(len(queries)), sizes)
    matches = order[np.arange(len(numbers)) + (last - np.cumsum(sizes))[numbers]]
    pairs = pa.table({QUERY: numbers, model.item: keys[model.item].take(matches)})
    distinct = pairs.group_by(pairs.column_names).aggregate([])
    return distinct.sort_by([(name, "ascending") for name in pairs.column_names])

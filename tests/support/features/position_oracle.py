"""Features at served positions, with one pass for each cut. It is the kernel's oracle."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.features.algebra.entity_keys import event_keys, lookup_keys
from tondo.features.algebra.view import late_event_mask, to_micros_array, well_formed_mask
from tondo.features.batch.join import (
    assemble_output_table,
    key_table,
    stored_features_table,
    with_computed_keys,
    with_key_errors,
)
from tondo.features.batch.kernel import PointInTimeFeatures, features_as_of
from tondo.features.batch.previous_events import with_previous
from tondo.features.batch.queries import Ints, Mask, entity_codes, to_int64_array
from tondo.features.definitions.plan import ServicePlan, ViewPlan, lookup_rounds
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN
from tondo.features.online.consistency import LoggedRows, _skip_rejoin
from tondo.features.online.log_cut import events_for_cut
from tondo.features.online.recomputing.backfills import Backfill
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN
from tondo.features.online.recomputing.rejoined import RejoinFunction
from tondo.features.online.recomputing.served_events import NEVER
from tondo.features.online.served import Position

_MIN_TIME = -(1 << 62)


def recompute_outputs(
    plan: ServicePlan,
    read_events: Callable[[ViewPlan, pa.Table], pa.Table],
    logged_rows: LoggedRows,
    rejoin: RejoinFunction = _skip_rejoin,
) -> pa.Table:
    """Recomputes each row's outputs from the events visible at its served position.

    ``read_events`` returns a view's events, at least for the keys in the given spine.
    """
    stored_features: dict[str, pa.Table] = {}
    for views in lookup_rounds(plan):
        spine = with_computed_keys(
            plan, views, logged_rows.spine, REQUEST_TIME_COLUMN, stored_features
        )
        for view in views:
            events, positions = read_events(view, spine), logged_rows.positions[view.role]
            backfills = logged_rows.backfills.get(view.role)
            features = features_at_positions(view, events, spine, positions, rejoin, backfills)
            stored_features[view.role] = stored_features_table(plan, view, features)
    return assemble_output_table(plan, logged_rows.spine, REQUEST_TIME_COLUMN, stored_features)


def features_at_positions(
    view: ViewPlan,
    events: pa.Table,
    spine: pa.Table,
    positions: Sequence[Position],
    rejoin: RejoinFunction = _skip_rejoin,
    backfills: Mapping[int, Backfill] | None = None,
) -> PointInTimeFeatures:
    """Recomputes a view's features from the events visible at each row's served position."""
    keys = key_table(view, spine, REQUEST_TIME_COLUMN, 0)
    events = events.filter(well_formed_mask(events, view.view.source))
    events = events.filter(pa.array(~late_event_mask(events, view.view.source)))
    values: dict[str, list[pa.Array]] = {name: [] for name in view.features}
    errors: dict[str, list[Mask]] = {name: [] for name in view.features}
    order: list[Ints] = []
    for cut, backfill, rows in _group_by_tail(positions, backfills or {}):
        known_events = backfill.remove_from(events) if backfill else events
        version_events = rejoin(
            view.view.source, events_for_cut(known_events, view.view.source, cut), cut
        )
        # A head knows previous events from partitions that the position does not include yet.
        version_events = with_previous(view.view, version_events, view.aggregations.values())
        for group_rows in _monotonic_groups(keys, view, rows, positions):
            visibility_times = _visibility_times(
                version_events, view, keys, group_rows, positions, cut
            )
            visible_indexes = np.flatnonzero(visibility_times < NEVER)
            group_keys = keys.take(pa.array(group_rows))
            visible_events = version_events.take(pa.array(visible_indexes))
            result = features_as_of(
                view, visible_events, group_keys, known_from=visibility_times[visible_indexes]
            )
            order.append(group_rows)
            for name, column in result.columns.items():
                values[name].append(column)
                errors[name].append(result.errors.get(name, np.zeros(len(group_rows), dtype=bool)))
    indexes = pa.array(np.argsort(np.concatenate(order)))
    columns = {
        n: pa.chunked_array(parts).combine_chunks().take(indexes) for n, parts in values.items()
    }
    masks = {n: np.concatenate(parts)[indexes.to_numpy()] for n, parts in errors.items()}
    masks = {name: mask for name, mask in masks.items() if mask.any()}
    return with_key_errors(view, PointInTimeFeatures(columns, masks), keys)


def _group_by_tail(
    positions: Sequence[Position], backfills: Mapping[int, Backfill]
) -> list[tuple[int, Backfill | None, Ints]]:
    groups: dict[tuple[int, Backfill | None], list[int]] = {}
    for row, position in enumerate(positions):
        groups.setdefault((position.cut, backfills.get(position.version)), []).append(row)
    return [(cut, backfill, np.array(rows, np.int64)) for (cut, backfill), rows in groups.items()]


def _monotonic_groups(
    keys: pa.Table, view: ViewPlan, rows: Ints, positions: Sequence[Position]
) -> list[Ints]:
    """Splits rows into groups in which each entity's position never decreases over time.

    Positions can only move backward with caching or multiple replicas.
    """
    request_times = to_int64_array(keys.column("__as_of").combine_chunks())
    entities = [*zip(*(part.to_pylist() for part in lookup_keys(view, keys)), strict=True)]
    chains: dict[tuple[Any, ...], list[tuple[int, tuple[int, ...]]]] = {}
    groups: dict[int, list[int]] = {}
    for row in sorted(rows.tolist(), key=lambda r: (request_times[r], positions[r].offsets)):
        chain_ends = chains.setdefault(entities[row], [])
        groups.setdefault(
            _append_to_chain(chain_ends, int(request_times[row]), positions[row].offsets), []
        ).append(row)
    return [np.array(part, dtype=np.int64) for _, part in sorted(groups.items())]


def _append_to_chain(
    chain_ends: list[tuple[int, tuple[int, ...]]], request_time: int, offsets: tuple[int, ...]
) -> int:
    """Assigns a row to a chain of non-decreasing positions and returns the chain's index.

    Starts a new chain if the row cannot extend an existing chain.
    """
    for index, (last_time, last_offsets) in enumerate(chain_ends):
        is_later = request_time > last_time and all(
            offset >= last_offset for offset, last_offset in zip(offsets, last_offsets, strict=True)
        )
        if is_later or (request_time == last_time and offsets == last_offsets):
            chain_ends[index] = (request_time, offsets)
            return index
    chain_ends.append((request_time, offsets))
    return len(chain_ends) - 1


def _visibility_times(
    events: pa.Table,
    view: ViewPlan,
    keys: pa.Table,
    rows: Ints,
    positions: Sequence[Position],
    cut: int,
) -> Ints:
    """Returns the timestamp from which each event is visible to requests.

    Tail events are always visible. Head events become visible once the served position passes their
    log offset.
    """
    row_keys = [part.take(pa.array(rows)) for part in lookup_keys(view, keys)]
    row_codes, event_codes, *_ = entity_codes(row_keys, event_keys(view.view, events))
    request_times = to_int64_array(keys.column("__as_of").combine_chunks())[rows]
    order = np.lexsort((request_times, row_codes))
    visible_from = np.full(events.num_rows, _MIN_TIME, dtype=np.int64)
    is_head = to_micros_array(events.column(view.view.source.available_at)) >= cut
    event_partitions = to_int64_array(events.column(PARTITION_COLUMN).combine_chunks())
    offset = to_int64_array(events.column(OFFSET_COLUMN).combine_chunks())
    for partition in np.unique(event_partitions[is_head]):
        in_partition = is_head & (event_partitions == partition)
        end_offsets = np.array(
            [partition_offset(positions[r], int(partition)) for r in rows[order]], dtype=np.int64
        )
        visible_from[in_partition] = _first_visible_times(
            row_codes[order],
            end_offsets,
            request_times[order],
            event_codes[in_partition],
            offset[in_partition],
        )
    return visible_from


def _first_visible_times(
    codes: Ints, end_offsets: Ints, request_times: Ints, event_codes: Ints, event_offsets: Ints
) -> Ints:
    """Returns, per event, the timestamp just before the first request that could see it."""
    stride = int(max(end_offsets.max(initial=0), event_offsets.max(initial=0))) + 2
    indexes = np.searchsorted(
        codes * stride + end_offsets, event_codes * stride + event_offsets, "right"
    )
    clamped_indexes = np.minimum(indexes, len(codes) - 1)
    is_visible = (
        (indexes < len(codes)) & (codes[clamped_indexes] == event_codes) & (event_codes >= 0)
    )
    return np.where(is_visible, request_times[clamped_indexes] - 1, NEVER)


def partition_offset(position: Position, partition: int) -> int:
    """Returns the log offset that ``position`` records for ``partition``, or 0 if missing."""
    return position.offsets[partition] if partition < len(position.offsets) else 0

"""Validates and deduplicates events, and extracts the inputs of a view's aggregations."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.compiled import (
    AggregationInput,
    Slots,
    compile_aggregation,
    to_input_values,
    to_plain_list,
)
from tondo.features.algebra.entity_keys import event_keys
from tondo.features.algebra.interface import EventOrder
from tondo.features.algebra.lists import to_sortable_array
from tondo.features.definitions.previous_columns import hidden_types
from tondo.features.definitions.request_events import supporting_aggregations
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.previous import HIDDEN_PREFIX, uses_previous, with_hidden_columns
from tondo.features.user_code.sharing import shared_calls
from tondo.features.values.dtypes import as_dtype
from tondo.features.values.keys import key_bytes

Times = npt.NDArray[np.int64]
Mask = npt.NDArray[np.bool_]


@dataclass(frozen=True, slots=True)
class EventRow:
    """An event reduced to its entity key, sort key and one input value per aggregation."""

    key: bytes
    order: EventOrder
    values: tuple[Any, ...]


class ViewAlgebra:
    """Compiles a view's aggregations and extracts their inputs from events."""

    def __init__(
        self, view: FeatureView, aggregations: Mapping[str, Aggregation] | None = None
    ) -> None:
        self.view = view
        self.source = view.source
        if aggregations is None:
            supporting = supporting_aggregations(view.source, view.aggregations.values())
            aggregations = view.aggregations | supporting
        columns, before_image = view.source.view_columns, view.source.before_image
        self.uses_previous = uses_previous(*view.aggregations.values())
        if self.uses_previous:
            columns |= hidden_types(view)
            time = view.source.event_time
            aggregations = {n: with_hidden_columns(a, time) for n, a in aggregations.items()}
        self.slots = Slots(
            compile_aggregation(name, spec, columns, view.hop, before_image)
            for name, spec in aggregations.items()
        )
        self.columns = view.columns_read(aggregations)
        self.is_joined = self.uses_previous or not view.source.joined.keys().isdisjoint(
            self.columns
        )

    @shared_calls()
    def take(self, events: pa.Table) -> list[AggregationInput]:
        """Returns each aggregation's input from well-formed events, in slot order."""
        columns = typed_columns(events, self.source, self.columns)
        return [slot.take(columns, events.num_rows) for slot in self.slots]

    def rows(self, events: pa.Table) -> Iterator[EventRow]:
        """Yields a row for each event with a non-null key. The events must be well-formed."""
        columns = typed_columns(events, self.source, self.columns)
        with shared_calls():
            slot_inputs = [
                to_input_values(slot.take(columns, events.num_rows), slot.dtype)
                for slot in self.slots
            ]
        values = zip(*slot_inputs, strict=True) if slot_inputs else iter([()] * events.num_rows)
        keys = zip(
            *(to_plain_list(part, "") for part in event_keys(self.view, events)), strict=True
        )
        for key, order, row in zip(
            keys, event_sort_keys(columns, self.source), values, strict=True
        ):
            encoded_key = key_bytes(key)
            if encoded_key is not None:
                yield EventRow(encoded_key, order, row)


def typed_columns(events: pa.Table, source: Source, names: Sequence[str]) -> dict[str, pa.Array]:
    """Returns the named columns as contiguous arrays, cast to their declared types."""
    types = source.view_columns
    return {
        name: events.column(name).combine_chunks()
        if name.startswith(HIDDEN_PREFIX)
        else as_dtype(events.column(name), types[name])
        for name in names
    }


def event_sort_keys(columns: Mapping[str, pa.Array], source: Source) -> Iterator[EventOrder]:
    """Yields each event's sort key: (event time, available time, sequence)."""
    event_times = to_plain_list(columns[source.event_time], "")
    available_times = to_plain_list(columns[source.available_at], "")
    sequence_numbers: Sequence[Any] = [None] * len(event_times)
    if source.sequence is not None:
        sequence_numbers = to_plain_list(columns[source.sequence], "")
    return zip(event_times, available_times, sequence_numbers, strict=True)


def to_micros_array(column: pa.Array | pa.ChunkedArray) -> Times:
    """Converts a non-null timestamp column to int64 microseconds."""
    integers = as_dtype(column, "time").cast(pa.int64())
    return np.asarray(integers.to_numpy(zero_copy_only=False))


def valid_events(events: pa.Table, source: Source) -> pa.Table:
    """Drops malformed, late and duplicate events.

    Among events that share an id, the one with the lowest (available_at, event_time) wins. Ties are
    broken by comparing columns in name order. Events with null ids are never duplicates. With
    ``duplicates_within``, a row also counts if the previous copy is more than that much older.
    """
    events = on_time_events(events, source)
    is_duplicate = duplicate_mask(events, source)
    return events if is_duplicate is None else events.filter(pa.array(~is_duplicate))


def on_time_events(events: pa.Table, source: Source) -> pa.Table:
    """Drops malformed and late events."""
    if any(events.column(name).null_count for name in (source.event_time, source.available_at)):
        events = events.filter(well_formed_mask(events, source))
    if source.lateness is not None:
        is_late = late_event_mask(events, source)
        events = events.filter(pa.array(~is_late)) if is_late.any() else events
    return events


def well_formed_mask(events: pa.Table, source: Source) -> pa.ChunkedArray:
    """Returns a mask of the events whose event time and available time are both non-null."""
    return pc.and_(
        pc.is_valid(events.column(source.event_time)),
        pc.is_valid(events.column(source.available_at)),
    )


def late_event_mask(events: pa.Table, source: Source) -> Mask:
    """Returns a mask of the events that exceed the source's allowed lateness."""
    if source.lateness is None:
        return np.zeros(events.num_rows, dtype=bool)
    received_at = events.column(source.available_at)
    for name in {*source.lateness_columns}.intersection(events.column_names):  # files have none
        received_at = pc.coalesce(events.column(name), received_at)
    delays = to_micros_array(received_at) - to_micros_array(events.column(source.event_time))
    return np.asarray(delays > source.lateness)


def duplicate_mask(events: pa.Table, source: Source) -> Mask | None:
    """Returns a mask of the duplicate events to drop, or None if all ids are unique."""
    if source.event_id is None or not events.num_rows:
        return None
    codes = id_codes(event_ids(events, source))
    if int(codes.max()) + 1 == np.count_nonzero(codes >= 0):
        return None
    order = _sort_by_id(events, source, codes)
    sorted_codes = codes[order]
    is_duplicate = np.zeros(len(order), dtype=bool)
    is_duplicate[order[1:]] = (sorted_codes[1:] == sorted_codes[:-1]) & (sorted_codes[1:] >= 0)
    if source.duplicate_window is not None:
        gaps = np.diff(to_micros_array(events.column(source.available_at))[order])
        is_duplicate[order[1:]] &= gaps <= source.duplicate_window
    return is_duplicate


def _sort_by_id(events: pa.Table, source: Source, codes: Times) -> Times:
    """Returns row indexes sorted by id, with the winning duplicate first."""
    keys = (
        to_micros_array(events.column(source.event_time)),
        to_micros_array(events.column(source.available_at)),
    )
    order = np.lexsort((*keys, codes))
    ties = codes[order][1:] >= 0
    for key in (*keys, codes):
        ties &= key[order][1:] == key[order][:-1]
    if ties.any():
        _order_by_content(order, ties, events, source)
    return order


def _order_by_content(order: Times, ties: Mask, events: pa.Table, source: Source) -> None:
    """Breaks ties in ``order`` by content, in place. ``ties`` marks adjacent rows that tie."""
    is_tied = np.zeros(len(order), dtype=bool)
    is_tied[1:] = ties
    is_tied[:-1] |= ties
    indexes = np.flatnonzero(is_tied)
    column_names = set(events.column_names)
    names = [name for name in source.deciding_columns(column_names) if name in column_names]
    tied_events = events.select(names).take(pa.array(order[indexes]))
    columns = {
        n: to_sortable_array(column)
        for n, column in typed_columns(tied_events, source, names).items()
    }
    tie_groups = np.cumsum(np.concatenate([[True], ~ties]))[indexes]
    content = pa.table({"": tie_groups, **columns})
    content_order = pc.sort_indices(content, [(name, "ascending") for name in content.column_names])
    order[indexes] = order[indexes][content_order.to_numpy()]


def event_ids(events: pa.Table, source: Source) -> pa.Array:
    """Returns each event's id, or null if any id column is null.

    Composite ids are encoded as length-prefixed strings to avoid collisions.
    """
    return composite_ids([*typed_columns(events, source, source.id_columns).values()])


def composite_ids(columns: Sequence[pa.Array]) -> pa.Array:
    """Combines columns into one id per row; the id is null if any column is null."""
    if len(columns) == 1:
        return columns[0]
    parts = []
    for column in columns:
        values = column.cast(pa.int64()) if pa.types.is_timestamp(column.type) else column
        text = values.cast(pa.string())
        parts += [pc.binary_length(text).cast(pa.string()), text]
    return pc.binary_join_element_wise(*parts, ":")


def id_codes(column: pa.ChunkedArray) -> Times:
    """Factorizes ids into integer codes, with −1 for null."""
    if isinstance(column, pa.ChunkedArray):
        column = column.combine_chunks()
    indices = column.dictionary_encode().indices
    return np.asarray(pc.fill_null(indices, -1).to_numpy(zero_copy_only=False), dtype=np.int64)

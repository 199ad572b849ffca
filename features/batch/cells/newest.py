"""The column-wise counterpart of ``NewestEvents.write``."""

from __future__ import annotations

from collections.abc import Mapping

import numpy as np
import pyarrow as pa

from tondo.features.algebra.bytes import encode_integer
from tondo.features.algebra.compiled import AggregationInput, CompiledAggregation, to_plain_list
from tondo.features.algebra.view import to_micros_array
from tondo.features.batch.cells.encoding import (
    Encoded,
    choose,
    concatenate,
    encode_fixed,
    encode_integers,
    encode_values,
)
from tondo.features.batch.cells.suffixes import Suffixes, encode_entries
from tondo.features.batch.event_windows import input_sort_keys
from tondo.features.batch.order import Ints, Mask, sort_tied_runs
from tondo.features.batch.picks import to_sort_keys, values_at
from tondo.features.definitions.sources import Source
from tondo.features.values.dtypes import DType


def encode_newest_events(
    slot: CompiledAggregation,
    source: Source,
    columns: Mapping[str, pa.Array],
    inputs: AggregationInput,
    entities: Suffixes,
) -> Encoded:
    """Returns each entity's encoded partial for a window of events."""
    assert inputs.placed is not None
    assert slot.spec.event_count is not None
    rows, entities = np.flatnonzero(inputs.placed), entities.filter(inputs.placed)
    times = to_micros_array(columns[source.event_time])
    available_times = to_micros_array(columns[source.available_at])
    sequences = None if source.sequence is None else columns[source.sequence]

    def sort_keys(tied_rows: Ints) -> list[Ints | Mask]:
        keys = input_sort_keys(inputs, tied_rows)
        if sequences is not None:
            tied_sequences = sequences.take(tied_rows)
            keys += to_sort_keys(tied_sequences), np.asarray(tied_sequences.is_valid())
        return [*keys, available_times[tied_rows]]

    def encode(owners: Ints, indexes: Ints) -> Encoded:
        entries = rows[entities.ends[owners] - 1 - indexes]
        return concatenate(
            encode_fixed(times[entries], "<i8"),
            encode_fixed(available_times[entries], "<i8"),
            b"n" if sequences is None else _encode_column(sequences, entries),
            _encode_inputs(inputs, entries, slot.dtype),
        )

    is_tied = (np.diff(times[rows]) == 0) & (np.diff(entities.segment_ids(len(rows))) == 0)
    sort_tied_runs(rows, is_tied, sort_keys)
    sizes = np.minimum(entities.sizes, slot.spec.event_count)
    return concatenate(encode_integers(sizes), encode_entries(sizes, encode))


def _encode_inputs(inputs: AggregationInput, rows: Ints, dtype: DType) -> Encoded:
    if inputs.values is None:
        encoded = encode_values(pa.array(np.ones_like(rows)))
    else:
        encoded = _encode_column(inputs.values, rows, dtype)
    if inputs.groups is not None:
        pairs = concatenate(b"l" + encode_integer(2), _encode_column(inputs.groups, rows), encoded)
        encoded = choose(inputs.chosen[rows], pairs, b"n")
    if inputs.failed is not None:
        encoded = choose(inputs.failed[rows], b"l" + encode_integer(0), encoded)
    return encoded


def _encode_column(column: pa.Array, rows: Ints, dtype: DType = "") -> Encoded:
    values = values_at(pa.array(rows), column)
    if pa.types.is_nested(values.type):
        values = pa.array(to_plain_list(values, dtype), pa.large_binary())
    return encode_values(values.cast(pa.int64()) if pa.types.is_timestamp(values.type) else values)

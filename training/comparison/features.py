"""Counts the rows in which each feature differs between the two sides."""

from __future__ import annotations

from typing import Literal

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.batch.queries import to_contiguous
from tondo.training.comparison.batch import ComparedBatch, Mask
from tondo.training.comparison.results import ReplayFeature

_Status = Literal["changed", "added", "removed"]


class FeatureCounter:
    """Tracks the features that were added or removed, or whose values changed."""

    def __init__(self) -> None:
        self._features: dict[tuple[str, _Status], ReplayFeature] = {}

    def add(self, batch: ComparedBatch) -> None:
        """Compares the features of a batch."""
        before, after = batch.before.features, batch.after.features
        old_names, new_names = set(before.column_names), set(after.column_names)
        for name in old_names ^ new_names:
            self._entry(name, "added" if name in new_names else "removed")["rows"] += len(batch)
        for name in old_names & new_names:
            old, new = before.column(name), after.column(name)
            if old.equals(new) or not (count := int(differs(old, new).sum())):
                continue
            both_null = pc.sum(pc.and_(old.is_null(), new.is_null())).as_py()
            entry = self._entry(name, "changed")
            entry["rows"] += count
            entry["became_null"] += new.null_count - both_null
            entry["became_known"] += old.null_count - both_null

    def _entry(self, name: str, status: _Status) -> ReplayFeature:
        return self._features.setdefault(
            (name, status),
            {"feature": name, "status": status, "rows": 0, "became_null": 0, "became_known": 0},
        )

    def result(self) -> list[ReplayFeature]:
        """Returns the features that differ, those with the most rows first."""
        return sorted(
            self._features.values(), key=lambda row: (-row["rows"], row["status"], row["feature"])
        )


def differs(before: pa.ChunkedArray, after: pa.ChunkedArray) -> Mask:
    """Compares two columns of any types. Null equals null, NaN equals NaN, and 1 equals 1.0."""
    return _arrays_differ(to_contiguous(before), to_contiguous(after))


def _arrays_differ(before: pa.Array, after: pa.Array) -> Mask:
    has_before, has_after = np.asarray(before.is_valid()), np.asarray(after.is_valid())
    has_both = has_before & has_after
    return np.asarray((has_before != has_after) | (has_both & _values_differ(before, after)))


def _values_differ(before: pa.Array, after: pa.Array) -> Mask:
    """The result is arbitrary where a value is null."""
    types = before.type, after.type
    if all(map(pa.types.is_map, types)):
        return _lists_differ(_sorted_entries(before), _sorted_entries(after))
    if all(pa.types.is_list(t) or pa.types.is_large_list(t) for t in types):
        return _lists_differ(before, after)
    if all(map(pa.types.is_struct, types)) and before.type.num_fields == after.type.num_fields:
        return np.asarray(np.any([*map(_arrays_differ, before.flatten(), after.flatten())], axis=0))
    if all(map(is_number, types)) and any(map(pa.types.is_floating, types)):
        old, new = np.asarray(before), np.asarray(after)
        return np.asarray((old != new) & ~(np.isnan(old) & np.isnan(new)))
    try:
        return np.asarray(pc.not_equal(before, after).fill_null(False))
    except pa.ArrowNotImplementedError:  # such as a number that became a string
        return np.ones(len(before), bool)


def _lists_differ(before: pa.Array, after: pa.Array) -> Mask:
    lengths = pc.list_value_length(before), pc.list_value_length(after)
    result = np.array(pc.not_equal(*lengths).fill_null(True))
    rows = np.flatnonzero(~result)
    old, new = before.take(rows), after.take(rows)
    parents = np.asarray(pc.list_parent_indices(old))
    result[rows[parents[_arrays_differ(old.flatten(), new.flatten())]]] = True
    return result


def _sorted_entries(maps: pa.Array) -> pa.Array:
    """Converts maps to lists of entries in the order of their keys."""
    lists = maps.cast(pa.list_(pa.struct([maps.type.key_field, maps.type.item_field])))
    lengths, entries = np.asarray(pc.list_value_length(lists).fill_null(0)), lists.flatten()
    keys = pa.table({"row": np.repeat(np.arange(len(maps)), lengths), "key": entries.field(0)})
    order = pc.sort_indices(keys, [("row", "ascending"), ("key", "ascending")])
    return pa.LargeListArray.from_arrays(np.append(0, np.cumsum(lengths)), entries.take(order))


def is_number(dtype: pa.DataType) -> bool:
    """Returns whether a type is an integer or a float."""
    return bool(pa.types.is_integer(dtype) or pa.types.is_floating(dtype))

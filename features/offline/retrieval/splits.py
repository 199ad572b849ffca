"""Splits a training set by time range or into disjoint groups of entities."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import BadInput
from tondo.features.offline.shuffle.buckets import assign_buckets

SPLIT_BUCKETS = 1_000
"""The number of hash buckets for entities. Each entity split covers a range of them."""


@dataclass(frozen=True, slots=True)
class EntitySplit:
    """Selects rows whose key ``columns`` hash to buckets ``[first, end)`` out of 1,000.

    Changing ``seed`` reassigns entities to buckets.
    """

    columns: tuple[str, ...]
    first: int
    end: int
    seed: int = 0

    def __post_init__(self) -> None:
        if not (self.columns and 0 <= self.first < self.end <= SPLIT_BUCKETS):
            raise BadInput(
                f"invalid entity split: parts {self.first} to {self.end} of {SPLIT_BUCKETS}",
                "Pass the key columns and a range of parts between 0 and 1000.",
            )


Split = tuple[int | None, int | None] | EntitySplit
"""An ``EntitySplit``, or a time range [start, end) in UTC µs where None is unbounded."""


def entity_splits(
    columns: tuple[str, ...], sizes: dict[str, int], seed: int = 0
) -> dict[str, EntitySplit]:
    """Builds adjacent splits from sizes in thousandths. Raises BadInput above 100%."""
    if (total := sum(sizes.values())) > SPLIT_BUCKETS:
        raise BadInput(
            f"the split sizes add up to {total / 10:g}%, which exceeds 100%",
            "Reduce the sizes so that they add up to at most 100%.",
        )
    if empty_splits := [name for name, size in sizes.items() if size < 1]:
        raise BadInput(
            f"the size of split {empty_splits[0]!r} is less than 0.1%", "Use at least 0.1%."
        )
    splits, start = {}, 0
    for name, size in sizes.items():
        splits[name] = EntitySplit(columns, start, start + size, seed)
        start += size
    return splits


def select_split(rows: pa.Table, time_column: str, split: Split) -> pa.Table:
    """Returns a split's rows in order, excluding rows with a null in a split column."""
    return rows.filter(pa.array(is_in_split(rows, time_column, split)))


def is_in_split(rows: pa.Table, time_column: str, split: Split) -> npt.NDArray[np.bool_]:
    """Returns a boolean mask of the rows in a split."""
    if isinstance(split, EntitySplit):
        keys = _convert_legacy_keys(rows.select(split.columns))
        has_key = np.ones(rows.num_rows, dtype=bool)
        for column in keys.columns:
            has_key &= column.is_valid().to_numpy()
        if split.seed:
            seeds = np.full(rows.num_rows, split.seed, dtype=np.int64)
            keys = keys.append_column("__seed", pa.array(seeds))
        bucket_ids = assign_buckets(keys, SPLIT_BUCKETS)
        return has_key & (bucket_ids >= split.first) & (bucket_ids < split.end)
    times = rows.column(time_column).cast(pa.timestamp("us", tz="UTC"), safe=False).cast(pa.int64())
    start, end = split
    mask = pa.array(np.ones(rows.num_rows, dtype=bool))
    if start is not None:
        mask = pc.and_(mask, pc.greater_equal(times, start))
    if end is not None:
        mask = pc.and_(mask, pc.less(times, end))
    return np.asarray(mask.fill_null(False), dtype=np.bool_)


def reaches_later_split(
    rows: pa.Table,
    time_column: str,
    complete_at: npt.NDArray[np.int64],
    splits: Mapping[str, Split],
) -> npt.NDArray[np.bool_]:
    """Marks the rows of time splits whose label is complete (UTC µs) after a later split starts."""
    periods = [split for split in splits.values() if not isinstance(split, EntitySplit)]
    starts = [start for start, _ in periods if start is not None]
    mask = np.zeros(rows.num_rows, dtype=bool)
    for start, end in periods:
        if later_starts := [other for other in starts if end is not None and other >= end]:
            mask |= is_in_split(rows, time_column, (start, end)) & (complete_at > min(later_starts))
    return mask


def with_plain_keys(rows: pa.Table, splits: Iterable[Split]) -> pa.Table:
    """Casts the splits' string-like key columns to Arrow's plain ``string`` type."""
    keys = {name for split in splits if isinstance(split, EntitySplit) for name in split.columns}
    for index, field in enumerate(rows.schema):
        if field.name in keys and _is_string_variant(field.type):
            rows = rows.set_column(index, field.name, rows.column(index).cast(pa.string()))
    return rows


def _is_string_variant(arrow_type: pa.DataType) -> bool:
    text = arrow_type.value_type if pa.types.is_dictionary(arrow_type) else arrow_type
    return arrow_type != pa.string() and text in (pa.string(), pa.large_string(), pa.string_view())


def _convert_legacy_keys(keys: pa.Table) -> pa.Table:
    """Converts the keys of a training set from a release before ``with_plain_keys``.

    Those releases hashed digit strings as numbers. This is preserved so that no entity changes
    splits.
    """
    for index, field in enumerate(keys.schema):
        if _is_string_variant(field.type):
            try:
                values = keys.column(index).cast(pa.int64())
            except pa.ArrowInvalid, pa.ArrowNotImplementedError:
                values = keys.column(index).cast(pa.string())
            keys = keys.set_column(index, field.name, values)
    return keys


def serialize_split(split: Split) -> Any:
    """Converts a split to JSON-serializable data."""
    if isinstance(split, EntitySplit):
        data = {"columns": list(split.columns), "first": split.first, "end": split.end}
        return data | ({"seed": split.seed} if split.seed else {})
    return list(split)


def parse_split(data: Any) -> Split:
    """Parses a split from the JSON data that ``serialize_split`` returns."""
    if isinstance(data, dict):
        return EntitySplit(**{**data, "columns": tuple(data["columns"])})
    start, end = data
    return start, end

"""Splits of a training set: by time, or by entity so that no entity is in two of them."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import BadInput
from tondo.features.offline.buckets import bucket_of

PARTS = 1_000
"""The number of equal parts into which entities are hashed; a split by entity takes some."""


@dataclass(frozen=True, slots=True)
class EntitySplit:
    """The rows whose ``columns``, hashed, fall into parts ``[first, end)`` of 1,000.

    Another ``seed`` puts the entities into other parts.
    """

    columns: tuple[str, ...]
    first: int
    end: int
    seed: int = 0

    def __post_init__(self) -> None:
        if not (self.columns and 0 <= self.first < self.end <= PARTS):
            raise BadInput(
                f"parts {self.first} to {self.end} of {PARTS} are not a split by entity",
                "Name the key columns, and a range of parts between 0 and 1000.",
            )


Split = tuple[int | None, int | None] | EntitySplit
"""A range of the time column (start and excluded end in UTC µs, None is open), or entities."""


def entity_splits(
    columns: tuple[str, ...], shares: dict[str, int], seed: int = 0
) -> dict[str, EntitySplit]:
    """Adjacent splits of the given sizes in 1,000ths. Raises BadInput if they exceed the whole."""
    if (total := sum(shares.values())) > PARTS:
        raise BadInput(
            f"the shares add up to {total / 10:g}%, which is not a split of the entities",
            "Use shares that add up to at most 100%.",
        )
    if small := [name for name, size in shares.items() if size < 1]:
        raise BadInput(f"the share of {small[0]!r} is less than 0.1%", "Use a larger share.")
    splits, first = {}, 0
    for name, size in shares.items():
        splits[name] = EntitySplit(columns, first, first + size, seed)
        first += size
    return splits


def rows_of(rows: pa.Table, time_column: str, split: Split) -> pa.Table:
    """The rows of a split, in their order; rows without a key or a time belong to none."""
    return rows.filter(pa.array(is_in_split(rows, time_column, split)))


def is_in_split(rows: pa.Table, time_column: str, split: Split) -> npt.NDArray[np.bool_]:
    """Whether each row belongs to a split."""
    if isinstance(split, EntitySplit):
        keys = _hashable(rows.select(split.columns))
        has_key = np.ones(rows.num_rows, dtype=bool)
        for column in keys.columns:
            has_key &= column.is_valid().to_numpy()
        if split.seed:
            seeds = np.full(rows.num_rows, split.seed, dtype=np.int64)
            keys = keys.append_column("__seed", pa.array(seeds))
        parts = bucket_of(keys, PARTS)
        return has_key & (parts >= split.first) & (parts < split.end)
    times = rows.column(time_column).cast(pa.timestamp("us", tz="UTC"), safe=False).cast(pa.int64())
    start, end = split
    chosen = pa.array(np.ones(rows.num_rows, dtype=bool))
    if start is not None:
        chosen = pc.and_(chosen, pc.greater_equal(times, start))
    if end is not None:
        chosen = pc.and_(chosen, pc.less(times, end))
    return np.asarray(chosen.fill_null(False), dtype=np.bool_)


def with_plain_keys(rows: pa.Table, splits: Iterable[Split]) -> pa.Table:
    """The rows with the text keys of splits as Arrow's ``string``, whichever library made them."""
    keys = {name for split in splits if isinstance(split, EntitySplit) for name in split.columns}
    for place, field in enumerate(rows.schema):
        if field.name in keys and _is_other_text(field.type):
            rows = rows.set_column(place, field.name, rows.column(place).cast(pa.string()))
    return rows


def _is_other_text(kind: pa.DataType) -> bool:
    text = kind.value_type if pa.types.is_dictionary(kind) else kind
    return kind != pa.string() and text in (pa.string(), pa.large_string(), pa.string_view())


def _hashable(keys: pa.Table) -> pa.Table:
    """The keys of a set that an earlier release made without ``with_plain_keys``.

    Text of digits was hashed as numbers there. That stays, so that no entity changes its split.
    """
    for place, field in enumerate(keys.schema):
        if _is_other_text(field.type):
            try:
                values = keys.column(place).cast(pa.int64())
            except (pa.ArrowInvalid, pa.ArrowNotImplementedError):
                values = keys.column(place).cast(pa.string())
            keys = keys.set_column(place, field.name, values)
    return keys


def split_data(split: Split) -> Any:
    """The split as JSON data."""
    if isinstance(split, EntitySplit):
        data = {"columns": list(split.columns), "first": split.first, "end": split.end}
        return data | ({"seed": split.seed} if split.seed else {})
    return list(split)


def split_from(data: Any) -> Split:
    """The split from the result of ``split_data``."""
    if isinstance(data, dict):
        return EntitySplit(**{**data, "columns": tuple(data["columns"])})
    start, end = data
    return start, end

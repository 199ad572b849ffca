"""Hides the rows of erased entities in external tables, which Tondo cannot rewrite.

The lake keeps salted hashes of the keys, each with the time of its erasure. Later events are those
of a new entity, as in a lake table.
"""

from __future__ import annotations

import copy
import secrets
import zlib
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from hashlib import blake2b
from itertools import product
from typing import TYPE_CHECKING, Any

import numpy as np
import numpy.typing as npt
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import to_micros_array, well_formed_mask
from tondo.features.definitions.sources import Source
from tondo.features.definitions.subject import Subject, is_compound
from tondo.features.errors import DamagedData
from tondo.features.offline.lake import Condition, Lake
from tondo.features.reading.names import flatten_schema, match_columns
from tondo.features.values.dtypes import DType, to_arrow

if TYPE_CHECKING:
    from tondo.features.outside.table import ColumnTypes, ExternalTable

_INDEX_NAME = "erased-keys"
_FORMAT = 1
_BUCKETS = 1 << 20


@dataclass(slots=True)
class _MaskedTable:
    """``document`` has the table's ``_KeyHashes``. ``sources`` are the names that have read it."""

    document: str
    erased_at: int = 0
    sources: Sequence[str] = ()


@dataclass
class _KeyHashes:
    """The erased keys in one set of key columns.

    Attributes:
        erased_at: The time of the last erasure, by the hash of the key. An erased row that was
            dated after that has an entry of its own, by the hash of its event time and key.
        buckets: Short checksums of the keys, which spare most rows the slower hash.
    """

    columns: dict[str, DType]
    salt: str = field(default_factory=lambda: secrets.token_hex(16))
    erased_at: dict[str, int] = field(default_factory=dict)
    buckets: Sequence[int] = ()

    def add(self, subject: Subject, now: int) -> None:
        types = [to_arrow(dtype) for dtype in self.columns.values()]
        if keys := subject.cast_keys(types):
            parts = zip(zip(*keys, strict=True), types, strict=True)
            texts = _key_texts([pa.array(p, None if is_compound(t) else t) for p, t in parts])[1]
            self.buckets = sorted({*self.buckets, *_bucket_numbers(texts).tolist()})
            for digest in map(self._hash, texts.to_pylist()):
                self.erased_at[digest] = max(now, self.erased_at.get(digest, now))

    def add_future_events(self, rows: pa.Table, source: Source, now: int) -> None:
        self.erased_at |= {event: now for _, event in self._find(rows, source) if event}

    def erased_rows(self, rows: pa.Table, source: Source) -> list[int]:
        matches = self._find(rows, source)
        return [row for row, event in matches if event is None or event in self.erased_at]

    def _find(self, rows: pa.Table, source: Source) -> Iterator[tuple[int, str | None]]:
        """Yields each row with an erased key, and its event's hash if it is after the erasure."""
        row_numbers, texts = _key_texts([rows[name].combine_chunks() for name in self.columns])
        is_candidate = self._is_bucket_used[_bucket_numbers(texts)]
        event_times = to_micros_array(rows[source.event_time])
        times = np.minimum(event_times, to_micros_array(rows[source.available_at]))
        candidates = row_numbers[is_candidate].tolist(), texts.filter(is_candidate).to_pylist()
        for row, text in zip(*candidates, strict=True):
            if (erased_at := self.erased_at.get(self._hash(text))) is not None:
                is_later = times[row] > erased_at
                yield row, self._hash(text, event_times[row]) if is_later else None

    @cached_property
    def _is_bucket_used(self) -> npt.NDArray[np.bool_]:
        is_used = np.zeros(_BUCKETS, bool)
        is_used[list(self.buckets)] = True
        return is_used

    def _hash(self, key: str, event_time: int | None = None) -> str:
        return blake2b(f"{self.salt} {event_time} {key}".encode(), digest_size=12).hexdigest()


class ErasedKeys:
    """The keys that were erased from a source's external table, or from an earlier one of its name.

    They are loaded on first use, which fails without ``lake``. A pickled copy has them, and needs
    no access to the lake.
    """

    def __init__(self, source: Source, lake: Lake | None = None) -> None:
        self._source, self._lake = source, lake

    def __getstate__(self) -> dict[str, Any]:
        return {"_tables": self._tables, "_hashes": self._hashes}

    @property
    def erased_at(self) -> int:
        """The time of the last erasure (UTC µs), or 0. A copy of the rows must have the same."""
        return max((table.erased_at for table in self._tables), default=0)

    def read(
        self, table: ExternalTable, snapshot: int, types: ColumnTypes, where: Sequence[Condition]
    ) -> Iterator[pa.Table]:
        """Yields ``table.rows`` without the erased ones. ``types`` must have the time columns."""
        if not self._hashes:
            yield from table.rows(snapshot, types, where)
            return
        table = self._with_key_columns(table)
        source = table.source
        hashes = [each for each in self._hashes if each.columns.keys() <= source.columns.keys()]
        key_types = {name: source.columns[name] for each in hashes for name in each.columns}
        for batch in table.rows(snapshot, {**key_types, **types}, where):
            rows = batch.filter(well_formed_mask(batch, source))
            is_kept = np.ones(rows.num_rows, bool)
            for each in hashes:
                is_kept[each.erased_rows(rows, source)] = False
            yield (rows if is_kept.all() else rows.filter(is_kept)).select(list(types))

    def _with_key_columns(self, table: ExternalTable) -> ExternalTable:
        """Returns a reader that also has the key columns that its source does not declare."""
        declared = table.source.columns
        types = {
            n: t for each in self._hashes for n, t in each.columns.items() if n not in declared
        }
        if not types:
            return table
        names = match_columns(table.address, types, flatten_schema(table.schema())[2].names)
        table = copy.copy(table)
        table.source = table.source.with_schema({**declared, **{n: types[n] for n in names}})
        return table

    @property
    def _known_lake(self) -> Lake:
        if self._lake is None:
            raise TypeError("pass the lake to open_external: it knows which rows were erased")
        return self._lake

    @cached_property
    def _tables(self) -> list[_MaskedTable]:
        return [
            table
            for address, table in _read_index(self._known_lake).items()
            if address == str(self._source.at) or self._source.name in table.sources
        ]

    @cached_property
    def _hashes(self) -> list[_KeyHashes]:
        return [each for table in self._tables for each in _read_hashes(self._known_lake, table)]


def hide_keys(
    lake: Lake, source: Source, subject: Subject, now: int, rows: Iterable[pa.Table] = ()
) -> None:
    """Hides the subject's events up to ``now`` (UTC µs), and its ``rows`` whatever their times.

    Only one process may call this at a time.
    """
    index, rows = _read_index(lake), list(rows)
    new_table = _MaskedTable(f"{_INDEX_NAME}-{secrets.token_hex(8)}")
    table = index.setdefault(str(source.at), new_table)
    by_columns = {tuple(each.columns.items()): each for each in _read_hashes(lake, table)}
    for names in filter(set(source.columns).issuperset, subject.columns):
        columns = tuple((name, source.columns[name]) for name in names)
        hashes = by_columns.setdefault(columns, _KeyHashes(dict(columns)))
        hashes.add(subject, now)
        for batch in rows:
            hashes.add_future_events(batch, source, now)
    table.erased_at = max(now, table.erased_at + 1)
    table.sources = sorted({*table.sources, source.name})
    # The index is last, so that nothing that was read with the old keys gets the new time.
    lake.write_document(table.document, orjson.dumps([*by_columns.values()]).decode())
    lake.write_document(_INDEX_NAME, orjson.dumps({"format": _FORMAT, "tables": index}).decode())


def _read_index(lake: Lake) -> dict[str, _MaskedTable]:
    index = orjson.loads(lake.read_document(_INDEX_NAME) or "{}")
    if index.get("format", _FORMAT) > _FORMAT:
        raise DamagedData("the erased keys were stored by a newer release", "Upgrade Tondo.")
    return {address: _MaskedTable(**table) for address, table in index.get("tables", {}).items()}


def _read_hashes(lake: Lake, table: _MaskedTable) -> list[_KeyHashes]:
    return [_KeyHashes(**each) for each in orjson.loads(lake.read_document(table.document) or "[]")]


def _key_texts(columns: Sequence[pa.Array]) -> tuple[npt.NDArray[np.int64], pa.Array]:
    """Returns the row number and text of each key. As text, 7 is the same key in any type."""
    row_numbers = np.arange(len(columns[0]))
    if any(is_compound(column.type) for column in columns):
        cells = zip(
            *(c.to_pylist() if is_compound(c.type) else _as_text(c).to_pylist() for c in columns),
            strict=True,
        )
        keys = [
            (row, key) for row, parts in enumerate(cells) for key in product(*map(_items, parts))
        ]
        row_numbers = np.array([row for row, _ in keys], np.int64)
        columns = [pa.array([key[i] for _, key in keys], pa.string()) for i in range(len(columns))]
    parts = [_as_text(column) for column in columns]
    lengths = [_as_text(pc.binary_length(part)) for part in parts[:-1]]
    texts = pc.binary_join_element_wise(*lengths, *parts, " ") if lengths else parts[0]
    return row_numbers[texts.is_valid().to_numpy(zero_copy_only=False)], texts.drop_null()


def _as_text(values: pa.Array) -> pa.Array:
    if pa.types.is_timestamp(values.type):
        values = values.cast(pa.int64())
    elif pa.types.is_floating(values.type):  # Arrow would write a large number with an exponent
        integers = values.cast(pa.int64(), safe=False)
        is_whole = pc.equal(integers.cast(values.type, safe=False), values)
        return pc.if_else(is_whole, integers.cast(pa.string()), values.cast(pa.string()))
    return values.cast(pa.string())


def _items(cell: Any) -> list[str]:
    """Returns the values in a list or map as text."""
    if isinstance(cell, list | tuple):
        return [text for item in cell for text in _items(item)]
    if isinstance(cell, float) and cell.is_integer():
        cell = int(cell)
    return [] if cell is None else [str(cell)]


def _bucket_numbers(texts: pa.Array) -> npt.NDArray[np.int64]:
    values = texts.cast(pa.binary()).to_numpy(zero_copy_only=False)
    return np.fromiter(map(zlib.crc32, values), np.int64, len(values)) % _BUCKETS

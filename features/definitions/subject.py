"""Finds the table rows that belong to a set of entity keys."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import reduce
from itertools import product
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.sources import Entity
from tondo.features.errors import BadInput
from tondo.features.values.dtypes import DType, to_arrow
from tondo.features.values.keys import key_bytes

Key = tuple[Any, ...]


@dataclass(frozen=True, slots=True)
class Subject:
    """Matches the table rows that belong to a set of entity keys.

    Each key is a tuple of parts in their declared types (times in UTC µs). ``columns`` has one
    tuple of column names for each role that the entity has in a table. A list or map matches if any
    element is the key. Numbers never match in ``text_only`` columns. ``known_rows`` are rows of the
    entity that lack its key; any row that equals one of them also matches.
    """

    entity: Entity
    keys: frozenset[Key]
    columns: tuple[tuple[str, ...], ...]
    text_only: frozenset[str] = frozenset()
    known_rows: tuple[pa.Table, ...] = field(default=(), compare=False)
    # Lookup tables, which copies share because they depend only on the keys.
    _cache: dict[object, Any] = field(default_factory=dict, compare=False, repr=False)

    @classmethod
    def from_key(cls, entity: Entity, values: Sequence[Any]) -> Subject:
        """Creates a subject that matches on the entity's key columns."""
        return cls.from_keys(entity, [values])

    @classmethod
    def from_keys(cls, entity: Entity, keys: Iterable[Sequence[Any]]) -> Subject:
        """Creates a subject that matches any of the keys in the entity's key columns."""
        if not entity.keys:
            raise BadInput(
                f"entity {entity.name!r} has no key, so it cannot be erased",
                "Erase an entity that has a key. Views over all rows are then rebuilt without it.",
            )
        return cls(entity, frozenset(map(tuple, keys)), (entity.keys,))

    def with_key_columns(self, columns: Iterable[tuple[str, ...]]) -> Subject:
        """Returns a copy that matches only on these columns."""
        return replace(self, columns=tuple(dict.fromkeys(columns)))

    def with_feature_columns(self, features: Mapping[str, bool]) -> Subject:
        """Returns a copy that also searches feature columns for the key.

        ``features`` maps each column to whether its numeric values can match.
        """
        if len(self.entity.keys) > 1:
            return self
        string_columns = frozenset(name for name, is_number in features.items() if not is_number)
        return replace(
            self.with_key_columns([*self.columns, *zip(features)]), text_only=string_columns
        )

    def with_known_rows(self, rows: Iterable[pa.Table]) -> Subject:
        """Returns a copy that also matches any row identical to one of the given rows."""
        return replace(self, known_rows=tuple(table for table in rows if table.num_rows))

    @property
    def is_exact_as_float(self) -> bool:
        """Whether every numeric key part can be stored losslessly as a float."""
        floats = (_as_float(part) for key in self.keys for part in key)
        return all(number is None or abs(number) < 2**53 for number in floats)

    @property
    def encoded_keys(self) -> list[bytes]:
        """The keys in the stores' binary encoding, sorted."""
        encoded_keys = sorted(filter(None, map(key_bytes, self.keys)))
        assert len(encoded_keys) == len(self.keys), "an entity key must not contain nulls"
        return encoded_keys

    def cast_keys(self, arrow_types: Sequence[pa.DataType]) -> frozenset[Key]:
        """Casts the keys to Arrow types (e.g. "7" to 7), omitting those that cannot be cast."""
        types = tuple(arrow_types)
        if types == tuple(map(to_arrow, self.entity.types)):
            return self.keys
        if types not in self._cache:
            keys = (tuple(map(_convert_key_part, k, self.entity.types, types)) for k in self.keys)
            self._cache[types] = frozenset(key for key in keys if None not in key)
        return frozenset(self._cache[types])

    def keys_by_columns(self, schema: pa.Schema) -> dict[tuple[str, ...], frozenset[Key]]:
        """Returns the key values for each set of key columns, cast to the schema's types."""
        available_keys = (names for names in self.columns if set(names) <= set(schema.names))
        numeric_columns = {
            f.name for f in schema if f.name in self.text_only and _is_number(f.type)
        }
        available_keys = (names for names in available_keys if numeric_columns.isdisjoint(names))
        keys = {
            names: self.cast_keys([schema.field(n).type for n in names]) for names in available_keys
        }
        return {names: values for names, values in keys.items() if values}

    def required_columns(self, schema: pa.Schema) -> list[str]:
        """Returns the columns in ``schema`` that are needed to match rows."""
        extra_columns = (rows.column_names for rows in self._known_rows_for(schema))
        return list(
            dict.fromkeys(
                name for names in (*self.keys_by_columns(schema), *extra_columns) for name in names
            )
        )

    def row_mask(self, rows: pa.Table) -> Any:
        """Returns a boolean mask, without nulls, of the rows that belong to this entity."""
        masks = [self._key_mask(rows, *item) for item in self.keys_by_columns(rows.schema).items()]
        masks += [match_known_rows(rows, table) for table in self._known_rows_for(rows.schema)]
        return reduce(pc.or_, masks) if masks else pa.repeat(False, rows.num_rows)

    def is_in(self, row: Mapping[str, Any]) -> bool:
        """Whether a row of Python values belongs to this entity; key parts may be strings."""
        return any(self._has_key(names, map(row.get, names)) for names in self.columns)

    def keys_in(self, row: Mapping[str, Any], names: Sequence[str]) -> frozenset[Key]:
        """Returns the keys that a row has in these key columns."""
        return self.keys.intersection(self._candidate_keys(names, map(row.get, names)))

    def _has_key(self, names: Sequence[str], cells: Iterable[Any]) -> bool:
        return not self.keys.isdisjoint(self._candidate_keys(names, cells))

    def _candidate_keys(self, names: Sequence[str], cells: Iterable[Any]) -> Iterable[Key]:
        parts = (
            self._matching_parts(index, cell, name in self.text_only)
            for index, (name, cell) in enumerate(zip(names, cells, strict=True))
        )
        return product(*parts)

    def _matching_parts(self, index: int, cell: Any, is_text_only: bool) -> Sequence[Any]:
        """Returns the key parts that a cell matches, even if it is stored as a different type."""
        if isinstance(cell, dict):
            cell = list(cell.items())
        if isinstance(cell, list | tuple):  # Arrow returns a map as a list of pairs
            return [p for each in cell for p in self._matching_parts(index, each, is_text_only)]
        if cell is None or (is_text_only and not isinstance(cell, str)):
            return ()
        if type(cell).__name__ == self.entity.types[index]:
            return (cell,)
        convert = _as_float if isinstance(cell, float) else str
        if (index, convert) not in self._cache:
            parts = defaultdict[Any, list[Any]](list)
            for part in {key[index] for key in self.keys}:
                parts[convert(part)].append(part)
            self._cache[index, convert] = parts
        return list(self._cache[index, convert].get(str(cell) if convert is str else cell, ()))

    def _known_rows_for(self, schema: pa.Schema) -> list[pa.Table]:
        return [rows for rows in self.known_rows if set(rows.column_names) <= set(schema.names)]

    def _key_mask(self, rows: pa.Table, names: Sequence[str], keys: frozenset[Key]) -> Any:
        columns = [rows.column(name) for name in names]
        types = tuple(column.type for column in columns)
        mask = np.ones(rows.num_rows, dtype=bool)
        for index, column in enumerate(columns):
            if not is_compound(column.type):
                if (index, types) not in self._cache:
                    parts = {key[index] for key in keys}
                    # Unlike ==, is_in distinguishes the two zeros.
                    zeros = [0.0, -0.0] if pa.types.is_floating(column.type) and 0 in parts else []
                    self._cache[index, types] = pa.array([*parts, *zeros], column.type)
                mask &= _is_in(column, self._cache[index, types]).to_numpy()
        if len(names) > 1 or is_compound(types[0]):  # all parts must come from the same key
            candidates = (column.filter(pa.array(mask)) for column in columns)
            cells = [
                (c.cast(pa.int64()) if pa.types.is_timestamp(c.type) else c).to_pylist()
                for c in candidates
            ]
            mask[mask.nonzero()] = [self._has_key(names, row) for row in zip(*cells, strict=True)]
        return pa.array(mask)


def _is_in(column: Any, values: pa.Array) -> Any:
    if len(column) < len(values):  # hashing the smaller side is faster
        values = values.filter(pc.is_in(values, column.combine_chunks()))
    return pc.is_in(column, values)


def match_known_rows(rows: pa.Table, known_rows: pa.Table) -> Any:
    """Returns a mask of the rows that equal a known row in all columns. Null equals null."""
    rows = rows.select(known_rows.column_names)
    column_masks = (
        pc.is_in(rows[name], known_rows[name].combine_chunks()) for name in known_rows.column_names
    )
    is_candidate = reduce(pc.and_, column_masks)
    known_row_reprs = set(map(repr, known_rows.to_pylist()))  # as text, NaN equals NaN
    matches = is_candidate.to_numpy().copy()
    matches[matches.nonzero()] = [
        repr(row) in known_row_reprs for row in rows.filter(is_candidate).to_pylist()
    ]
    return pa.array(matches, pa.bool_())


def is_compound(arrow_type: pa.DataType) -> bool:
    """Whether an Arrow type is nested or dictionary-encoded."""
    return bool(pa.types.is_nested(arrow_type) or pa.types.is_dictionary(arrow_type))


def _is_number(arrow_type: pa.DataType) -> bool:
    return bool(pa.types.is_integer(arrow_type) or pa.types.is_floating(arrow_type))


def _as_float(value: Any) -> float | None:
    """Converts a key part to a float. Returns None if that is lossy, as it is for "007"."""
    with suppress(ValueError, OverflowError):
        if str(value) == str(float(value)) or str(value) == str(int(value)):
            return float(value)
    return None


def _convert_key_part(value: Any, dtype: DType, arrow_type: pa.DataType) -> Any:
    if arrow_type == to_arrow(dtype):
        return value
    if dtype not in ("int", "str"):
        return None
    if is_compound(arrow_type):
        return value
    if pa.types.is_float64(arrow_type):
        return _as_float(value)
    if pa.types.is_string(arrow_type) or pa.types.is_large_string(arrow_type):
        return str(value)
    with suppress(ValueError, OverflowError):
        if pa.types.is_integer(arrow_type) and str(int(value)) == str(value):
            return pa.scalar(int(value), arrow_type).as_py()
    return None

"""Finds the table rows that belong to one entity key."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import reduce
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.sources import Entity
from tondo.features.values.dtypes import DType, to_arrow
from tondo.features.values.keys import key_bytes


@dataclass(frozen=True, slots=True)
class Subject:
    """Matches the table rows that belong to one entity key.

    ``values`` are the key parts in their declared types (times in UTC µs). ``columns`` has one
    tuple of column names for each role that the entity has in a table. A list or map matches if any
    element is the key. Numbers never match in ``text_only`` columns. ``known_rows`` are rows of the
    entity that lack its key; any row that equals one of them also matches.
    """

    entity: Entity
    values: tuple[Any, ...]
    columns: tuple[tuple[str, ...], ...]
    text_only: frozenset[str] = frozenset()
    known_rows: tuple[pa.Table, ...] = field(default=(), compare=False)

    @classmethod
    def from_key(cls, entity: Entity, values: Sequence[Any]) -> Subject:
        """Creates a subject that matches on the entity's key columns."""
        return cls(entity, tuple(values), (entity.keys,))

    def with_key_columns(self, columns: Iterable[tuple[str, ...]]) -> Subject:
        """Returns a copy that matches only on these columns."""
        return replace(self, columns=tuple(dict.fromkeys(columns)))

    def with_feature_columns(self, features: Mapping[str, bool]) -> Subject:
        """Returns a copy that also searches feature columns for the key.

        ``features`` maps each column to whether its numeric values can match.
        """
        if len(self.values) > 1:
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
        floats = map(_as_float, self.values)
        return all(number is None or abs(number) < 2**53 for number in floats)

    @property
    def key(self) -> bytes:
        """The key in the stores' binary encoding."""
        key = key_bytes(self.values)
        assert key is not None, "an entity key must not contain nulls"
        return key

    def cast_key(self, arrow_types: Sequence[pa.DataType]) -> tuple[Any, ...] | None:
        """Casts the key to the given Arrow types (e.g. "7" to 7), or returns None on failure."""
        values = tuple(map(_convert_key_part, self.values, self.entity.types, arrow_types))
        return None if None in values else values

    def keys_by_columns(self, schema: pa.Schema) -> dict[tuple[str, ...], tuple[Any, ...]]:
        """Returns the key values for each set of key columns, cast to the schema's types."""
        available_keys = (names for names in self.columns if set(names) <= set(schema.names))
        numeric_columns = {
            f.name for f in schema if f.name in self.text_only and _is_number(f.type)
        }
        available_keys = (names for names in available_keys if numeric_columns.isdisjoint(names))
        keys = {
            names: self.cast_key([schema.field(n).type for n in names]) for names in available_keys
        }
        return {names: values for names, values in keys.items() if values is not None}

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
        return any(
            all(
                _cell_matches(row.get(name), value)
                for name, value in zip(names, self.values, strict=True)
            )
            for names in self.columns
        )

    def _known_rows_for(self, schema: pa.Schema) -> list[pa.Table]:
        return [rows for rows in self.known_rows if set(rows.column_names) <= set(schema.names)]

    def _key_mask(self, rows: pa.Table, names: Sequence[str], values: Sequence[Any]) -> Any:
        masks = []
        for name, value in zip(names, values, strict=True):
            column = rows.column(name)
            if is_compound(column.type):
                matches = (
                    _cell_matches(cell, value, name in self.text_only)
                    for cell in column.to_pylist()
                )
                masks.append(pa.array(matches, pa.bool_()))
            else:
                masks.append(pc.equal(column, pa.scalar(value, column.type)))
        return pc.fill_null(reduce(pc.and_, masks), False)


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


def _cell_matches(cell: Any, value: Any, is_text_only: bool = False) -> bool:
    """Whether a cell matches a key part, even if it is stored as a different type."""
    if isinstance(cell, list | tuple):  # Arrow returns a map as a list of pairs
        return any(_cell_matches(element, value, is_text_only) for element in cell)
    if is_text_only and not isinstance(cell, str):
        return False
    if isinstance(cell, float):
        return cell == _as_float(value)
    return cell is not None and (cell == value or str(cell) == str(value))

"""One entity by its key, and how to find its rows in tables."""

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
    """An entity's key and the columns that may hold it.

    ``values`` are the parts of the key in their declared types (times in UTC µs). ``columns`` are
    the names under which a table holds them, one tuple for each role that the entity has there.
    A list or map holds the key if one of its elements is the key. In the columns ``text_only``,
    numbers are never the key. ``known_rows`` are rows of the entity without its key; a row that
    equals one of them in all its columns is the entity's too.
    """

    entity: Entity
    values: tuple[Any, ...]
    columns: tuple[tuple[str, ...], ...]
    text_only: frozenset[str] = frozenset()
    known_rows: tuple[pa.Table, ...] = field(default=(), compare=False)

    @classmethod
    def of(cls, entity: Entity, values: Sequence[Any]) -> Subject:
        """The subject in the entity's own key columns."""
        return cls(entity, tuple(values), (entity.keys,))

    def within(self, columns: Iterable[tuple[str, ...]]) -> Subject:
        """The subject in these columns only."""
        return replace(self, columns=tuple(dict.fromkeys(columns)))

    def also_in(self, features: Mapping[str, bool]) -> Subject:
        """The subject in these columns too; each maps to whether its numbers can be the key."""
        if len(self.values) > 1:
            return self
        texts = frozenset(name for name, is_number in features.items() if not is_number)
        return replace(self.within([*self.columns, *zip(features)]), text_only=texts)

    def also_as(self, rows: Iterable[pa.Table]) -> Subject:
        """The subject in rows with these values too."""
        return replace(self, known_rows=tuple(table for table in rows if table.num_rows))

    @property
    def is_exact_as_float(self) -> bool:
        """Whether no other whole number is rounded to the same float as a part of the key."""
        floats = map(_as_float, self.values)
        return all(number is None or abs(number) < 2**53 for number in floats)

    @property
    def key(self) -> bytes:
        """The key in the binary form of the stores."""
        key = key_bytes(self.values)
        assert key is not None, "a subject's key has no null part"
        return key

    def values_as(self, kinds: Sequence[pa.DataType]) -> tuple[Any, ...] | None:
        """The key in columns of these types, such as 7 for "7"; None if they cannot hold it."""
        values = tuple(map(_converted, self.values, self.entity.types, kinds))
        return None if None in values else values

    def ways(self, schema: pa.Schema) -> dict[tuple[str, ...], tuple[Any, ...]]:
        """Those of its columns that a table has, with the key in the types of these columns."""
        present = (names for names in self.columns if set(names) <= set(schema.names))
        numbers = {f.name for f in schema if f.name in self.text_only and _is_number(f.type)}
        present = (names for names in present if numbers.isdisjoint(names))
        ways = {names: self.values_as([schema.field(n).type for n in names]) for names in present}
        return {names: values for names, values in ways.items() if values is not None}

    def columns_in(self, schema: pa.Schema) -> list[str]:
        """The columns of a table that ``rows_of`` reads."""
        known = (rows.column_names for rows in self._known_in(schema))
        return list(dict.fromkeys(name for names in (*self.ways(schema), *known) for name in names))

    def rows_of(self, rows: pa.Table) -> Any:
        """Which rows of a table belong to this entity, as an array of booleans without nulls."""
        masks = [self._equal(rows, *way) for way in self.ways(rows.schema).items()]
        masks += [is_among(rows, known) for known in self._known_in(rows.schema)]
        return reduce(pc.or_, masks) if masks else pa.repeat(False, rows.num_rows)

    def is_in(self, row: Mapping[str, Any]) -> bool:
        """Whether a row of Python values belongs to this entity; key parts may be strings."""
        return any(
            all(_same(row.get(name), value) for name, value in zip(names, self.values, strict=True))
            for names in self.columns
        )

    def _known_in(self, schema: pa.Schema) -> list[pa.Table]:
        return [rows for rows in self.known_rows if set(rows.column_names) <= set(schema.names)]

    def _equal(self, rows: pa.Table, names: Sequence[str], values: Sequence[Any]) -> Any:
        parts = []
        for name, value in zip(names, values, strict=True):
            column = rows.column(name)
            if is_compound(column.type):
                same = (_same(cell, value, name in self.text_only) for cell in column.to_pylist())
                parts.append(pa.array(same, pa.bool_()))
            else:
                parts.append(pc.equal(column, pa.scalar(value, column.type)))
        return pc.fill_null(reduce(pc.and_, parts), False)


def is_among(rows: pa.Table, known: pa.Table) -> Any:
    """Which rows equal one of the known rows in all its columns; null equals null."""
    rows = rows.select(known.column_names)
    in_columns = (pc.is_in(rows[name], known[name].combine_chunks()) for name in known.column_names)
    is_near = reduce(pc.and_, in_columns)
    texts = set(map(repr, known.to_pylist()))  # as text, NaN equals NaN
    matches = is_near.to_numpy().copy()
    matches[matches.nonzero()] = [repr(row) in texts for row in rows.filter(is_near).to_pylist()]
    return pa.array(matches, pa.bool_())


def is_compound(kind: pa.DataType) -> bool:
    """Whether a column of this type cannot be compared with a key directly."""
    return bool(pa.types.is_nested(kind) or pa.types.is_dictionary(kind))


def _is_number(kind: pa.DataType) -> bool:
    return bool(pa.types.is_integer(kind) or pa.types.is_floating(kind))


def _as_float(value: Any) -> float | None:
    """The float that a key is stored as, such as 7.0 for "7" but not for "007"."""
    with suppress(ValueError, OverflowError):
        if str(value) == str(float(value)) or str(value) == str(int(value)):
            return float(value)
    return None


def _converted(value: Any, dtype: DType, kind: pa.DataType) -> Any:
    if kind == to_arrow(dtype):
        return value
    if dtype not in ("int", "str"):
        return None
    if is_compound(kind):
        return value
    if pa.types.is_float64(kind):
        return _as_float(value)
    if pa.types.is_string(kind) or pa.types.is_large_string(kind):
        return str(value)
    with suppress(ValueError, OverflowError):
        if pa.types.is_integer(kind) and str(int(value)) == str(value):
            return pa.scalar(int(value), kind).as_py()
    return None


def _same(cell: Any, value: Any, is_text_only: bool = False) -> bool:
    """Whether the values are equal, also as text: a key of another type is still the entity's."""
    if isinstance(cell, list | tuple):  # Arrow returns a map as a list of pairs
        return any(_same(element, value, is_text_only) for element in cell)
    if is_text_only and not isinstance(cell, str):
        return False
    if isinstance(cell, float):
        return cell == _as_float(value)
    return cell is not None and (cell == value or str(cell) == str(value))

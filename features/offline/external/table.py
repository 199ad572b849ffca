"""The base class and schema mapping for external tables."""

from __future__ import annotations

import hashlib
import sys
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import Any

import pyarrow as pa

from tondo.features.algebra.view import well_formed_mask
from tondo.features.definitions.facts import FACT_COLUMNS, as_timeless_facts
from tondo.features.definitions.sources import Source
from tondo.features.erasures.erased_keys import ErasedKeys
from tondo.features.errors import Conflict, DefinitionError, NotFound
from tondo.features.findings import Finding
from tondo.features.offline.lake import (
    OFFSET_COLUMN,
    PARTITION_COLUMN,
    Condition,
    filter_rows,
)
from tondo.features.offline.null_counts import NullCounts
from tondo.features.offline.tables.changes import (
    Changes,
    UnknownChanges,
    chain_readers,
    ranges_between,
)
from tondo.features.reading.casts import arrow_type_kind
from tondo.features.reading.column import ConversionWarnings
from tondo.features.reading.format import TICKS_PER_SECOND, Format
from tondo.features.reading.names import (
    flatten_schema,
    match_columns,
    nested_column,
    top_level_columns,
)
from tondo.features.reading.piece import FileBatch
from tondo.features.reading.preview import PreviewColumn, suggested_schema
from tondo.features.reading.table import cast_batch, with_keys
from tondo.features.reading.type_inference import is_naive_time_type, to_logical_type
from tondo.features.values.dtypes import DType, to_arrow
from tondo.features.values.naming import did_you_mean
from tondo.features.values.timestamps import from_epoch_micros

_SQL_OPERATORS = {"==": "=", "<": "<", "<=": "<=", ">=": ">="}
"""Maps condition operators to their SQL equivalents."""


@dataclass(frozen=True, slots=True)
class ExternalSchema:
    """An external table's schema. ``names`` maps source columns to table columns."""

    source: Source
    schema: pa.Schema
    names: Mapping[str, str]

    @classmethod
    def from_source(cls, source: Source, schema: pa.Schema) -> ExternalSchema:
        """Matches source columns to table columns. Raises BadInput if a match is ambiguous."""
        names = match_columns(source.table, source.given_columns, flatten_schema(schema)[2].names)
        return cls(source, schema, names)

    def required_columns(self, columns: Iterable[str]) -> list[str]:
        """Returns the top-level columns to read. Raises Conflict if a column is missing."""
        columns = list(columns)
        undeclared = self.match_undeclared(columns)
        columns = [name for name in columns if name in self.source.given_columns]
        for name in columns:
            if name not in self.names:
                raise Conflict(
                    f"table {self.source.table} has no column {name!r} (declared by source "
                    f"{self.source.name!r})",
                    f"{did_you_mean(name, flatten_schema(self.schema)[2].names, 'columns')} "
                    "Correct the source's schema, or restore the column's original name.",
                )
        return top_level_columns(
            self.schema, [*map(self.names.__getitem__, columns), *undeclared.values()]
        )

    def match_undeclared(self, columns: Iterable[str]) -> dict[str, str]:
        """Maps columns that the source does not declare to the table's, where it has them."""
        if not (names := [n for n in columns if _is_undeclared(self.source, n)]):
            return {}
        unused = [n for n in flatten_schema(self.schema)[2].names if n not in self.names.values()]
        return match_columns(self.source.table, names, unused)

    def bounds(self, where: Sequence[Condition], *, has_collation: bool = False) -> list[Condition]:
        """Returns conditions to push down, which select a superset of the matching rows.

        Conditions that the table cannot check are omitted. With ``has_collation``, those include
        ranges of strings, which a database may order differently.
        """
        bounds = []
        for condition in where:
            column = self.names.get(condition.column, "")
            if column not in self.schema.names:
                continue
            kind = arrow_type_kind(self.schema.field(column).type)
            dtype = self.source.columns[condition.column]
            if dtype == "time" and (bound := _time_bound(condition, kind, self.source.format)):
                bounds.append(Condition(column, *bound))
            elif (kind, dtype) in (("text", "str"), ("int", "int")):
                is_replaced = condition.column in (self.source.format.read_as or ())
                is_string = self.schema.field(column).type in (pa.string(), pa.large_string())
                is_ordered = kind == "int" or (is_string and not has_collation)
                bounds += [
                    Condition(column, operator, value)
                    for operator, value in ([] if is_replaced else _value_bounds(condition))
                    if (is_ordered or operator == "==") and self._fits(column, value)
                ]
        return bounds

    def _fits(self, column: str, value: Any) -> bool:
        """Whether a value can be a literal of a column's type."""
        try:
            pa.scalar(value, self.schema.field(column).type)
        except OverflowError, pa.ArrowException:
            return False
        return value is not None and "\0" not in str(value)

    def cast(
        self,
        rows: pa.RecordBatch | pa.Table,
        types: Mapping[str, DType],
        remarks: ConversionWarnings | None = None,
    ) -> pa.Table:
        """Casts rows to the declared types. Missing columns are null.

        Raises BadColumn for a value that cannot be converted.
        """
        names = {name: table_column for name, table_column in self.names.items() if name in types}
        batch = FileBatch({n: nested_column(rows, n) for n in names.values()}, rows.num_rows)
        format, (declared, keys) = self.source.format, split_types(self.source, types)
        table = cast_batch(
            self.source.table, batch, declared, format, names, remarks or ConversionWarnings()
        )
        values = {n: nested_column(rows, each) for n, each in self.match_undeclared(keys).items()}
        return with_keys(table, values, keys, format)

    def preserves_nulls(self, columns: Iterable[str]) -> bool:
        """Checks whether the table's null statistics are accurate for these columns.

        Returns False for nested columns, and for columns where casting may turn blank strings into
        nulls.
        """
        return all(
            self.names.get(name) in self.schema.names
            and (
                arrow_type_kind(self.schema.field(self.names[name]).type) != "text"
                or self.source.columns[name] == "str"
            )
            for name in columns
        )

    def check(self) -> None:
        """Raises Conflict for a missing column, or BadColumn for an incompatible type."""
        self.required_columns(self.source.columns)
        self.cast(self.schema.empty_table(), self.source.given_columns)


def _value_bounds(condition: Condition) -> list[tuple[str, Any]]:
    """Returns the comparisons that a condition on integers or strings implies."""
    if condition.operator == "in":
        values = [value for value in condition.value if value is not None]
        return [(">=", min(values)), ("<=", max(values))] if values else []
    return [(condition.operator, condition.value)] if condition.operator in _SQL_OPERATORS else []


def _time_bound(condition: Condition, kind: str, format: Format) -> tuple[str, Any] | None:
    """Converts a time condition (µs) to a bound in the column's type, or None if unsupported."""
    if condition.operator not in ("<", "<=", ">", ">="):
        return None
    is_lower_bound = condition.operator in (">", ">=")
    value = condition.value + (condition.operator in ("<=", ">"))
    operator = ">=" if is_lower_bound else "<"
    # Widen local bounds by a day, which exceeds every UTC offset.
    margin = timedelta(days=-1 if is_lower_bound else 1)
    with suppress(OverflowError):
        if kind == "time":
            return operator, from_epoch_micros(value)
        if kind == "local time":
            return operator, (from_epoch_micros(value) + margin).replace(tzinfo=None)
        if kind == "day":
            return operator, (from_epoch_micros(value) + 2 * margin).date()
        if kind == "int" and format.unit is not None:
            return operator, value * TICKS_PER_SECOND[format.unit] // 10**6 + margin.days
    return None


def build_select(
    columns: Sequence[str], table: str, where: Sequence[Condition], quote: str = '"'
) -> str:
    """Builds a portable ``SELECT``. Times are string literals that the database casts."""
    names = ", ".join(quote_identifier(name, quote) for name in columns) or "1"
    predicates = [
        f"{quote_identifier(term.column, quote)} {_SQL_OPERATORS[term.operator]} "
        f"{sql_literal(term.value)}"
        for term in where
        if "\\" not in str(term.value)  # which some dialects read as an escape
    ]
    where_clause = " AND ".join(predicates)
    return f"SELECT {names} FROM {table}" + (f" WHERE {where_clause}" if where_clause else "")


def build_count_query(
    schema: ExternalSchema, columns: Sequence[str], table: str, quote: str = '"'
) -> str:
    """Builds a ``SELECT`` that counts all rows and each column's non-null values."""
    expressions = ["*", *(quote_identifier(schema.names[name], quote) for name in columns)]
    counts = (f"count({name}) AS n{index}" for index, name in enumerate(expressions))
    return f"SELECT {', '.join(counts)} FROM {table}"


def parse_null_counts(result: pa.Table, columns: Sequence[str]) -> NullCounts:
    """Converts the result of ``build_count_query`` to null counts."""
    rows, *values = (int(column[0].as_py()) for column in result.columns)
    return NullCounts(rows, Counter({n: rows - v for n, v in zip(columns, values, strict=True)}))


def quote_identifier(name: str, quote: str = '"') -> str:
    """Quotes a SQL identifier."""
    return f"{quote}{name.replace(quote, 2 * quote)}{quote}"


def sql_literal(value: Any) -> str:
    """Formats a number, string or time as a SQL literal."""
    if isinstance(value, int):
        return str(value)
    text = value if isinstance(value, str) else value.isoformat()
    return "'" + text.replace("'", "''") + "'"


def short_digest(value: Any) -> str:
    """Returns a digest of plain data, for a bookmark."""
    return hashlib.sha256(repr(value).encode()).hexdigest()[:16]


ColumnTypes = Mapping[str, DType]
"""The columns of a source to read, with their types."""
_LAKE_ONLY_COLUMNS = {PARTITION_COLUMN: "int", OFFSET_COLUMN: "int"}
"""Columns that exist only in lake tables. They are null in external tables."""


def split_types(source: Source, types: ColumnTypes) -> tuple[ColumnTypes, ColumnTypes]:
    """Separates a source's own columns from the undeclared ones that hold erased keys."""
    keys = {name: dtype for name, dtype in types.items() if _is_undeclared(source, name)}
    return {name: dtype for name, dtype in types.items() if name not in keys}, keys


def _is_undeclared(source: Source, name: str) -> bool:
    return name not in source.columns and name not in _LAKE_ONLY_COLUMNS


class ExternalTable(ABC):
    """A source's events, read from an external system; see ``EventTable``.

    ``address`` names the table in messages.
    """

    def __init__(self, source: Source) -> None:
        self.source = source
        self.address = str(source.at)
        self.erased = ErasedKeys(source)
        self._remarks = ConversionWarnings()  # on the values that `rows` has converted

    def names(self) -> Sequence[str]:
        """Returns the source's declared column names."""
        return list(self.source.columns)

    def find_undeclared(self, names: Collection[str]) -> Mapping[str, str]:
        """Maps those of the names that the table has, but its source does not, to its columns."""
        return ExternalSchema.from_source(self.source, self.schema()).match_undeclared(names)

    def check(self) -> None:
        """Raises Conflict or BadInput if the table does not match the source's schema.

        Raises DefinitionError with a suggested schema if the source declares none.
        """
        schema = self.schema()
        if self.source.schema is None:
            _, names, flat_schema = flatten_schema(schema)
            types = {name: to_logical_type(flat_schema.field(name).type) for name in names}
            columns = [
                PreviewColumn(name, dtype, [], reason) for name, (dtype, reason) in types.items()
            ]
            raise DefinitionError(
                f"source {self.source.name!r} has no schema",
                f"Declare the columns that you need:\n{suggested_schema(columns)}",
            )
        ExternalSchema.from_source(self.source, schema).check()

    def infer_columns(self) -> dict[str, DType]:
        """Returns the types of the columns that the source can read without a declared schema."""
        source, (_, names, schema) = self.source, flatten_schema(self.schema())
        columns = {}
        for name in names:
            arrow_type = schema.field(name).type
            dtype = to_logical_type(arrow_type)[0]
            lacks_zone = is_naive_time_type(arrow_type) and source.format.zone is None
            if name in (source.event_time, source.available_at):
                columns[name] = "time"
            elif dtype is not None and not lacks_zone and not name.startswith("__"):
                columns[name] = dtype
        return columns

    @abstractmethod
    def schema(self) -> pa.Schema:
        """Returns the table's current schema, in its native types."""

    @abstractmethod
    def latest(self) -> int:
        """Returns the current snapshot id."""

    @abstractmethod
    def as_of(self, moment: int) -> int:
        """Returns the snapshot current at ``moment`` (UTC µs). Raises NotFound if none."""

    @abstractmethod
    def rows(
        self, snapshot: int, types: ColumnTypes, where: Sequence[Condition]
    ) -> Iterator[pa.Table]:
        """Yields a snapshot's rows in the given types, in batches that fit in memory.

        The result may include rows that don't match ``where``, and lacks undeclared columns that
        the snapshot does not have. Raises NotFound if the snapshot no longer exists.
        """

    def bookmark(self, snapshot: int) -> str:
        """Identifies a snapshot's contents. Take it before reading, and keep it with the id.

        An id is not enough: tables are created again, and columns change without a new snapshot.
        """
        columns, contents = self._identify(snapshot)
        return f"{short_digest([columns, self.source.format.given()])}:{contents}"

    def has_new_data(self, snapshot: int, bookmark: str = "") -> bool:
        """Whether the rows may have changed since a snapshot. Reads no data file."""
        latest = self.latest()
        try:
            ranges = self._changed_ranges(snapshot, latest, bookmark or self.bookmark(snapshot))
            return any(any(self._changed_files(*ends, ())) for ends in ranges)
        except UnknownChanges, NotFound:
            return True

    def changes(
        self,
        old: int,
        new: int,
        bookmark: str,
        columns: Sequence[str],
        where: Sequence[Condition] = (),
    ) -> Changes:
        """Returns the matching rows that differ between two snapshots, given the old bookmark.

        This method and its readers raise UnknownChanges, or NotFound if a snapshot is gone.
        """
        ranges, removed, added = self._changed_ranges(old, new, bookmark), [], []
        # The last snapshot with the old rows is the least likely to have lost its files.
        while len(ranges) > 1 and not any(self._changed_files(*ranges[0], ())):
            del ranges[0]
        for start, end in ranges:
            old_files, new_files = self._changed_files(start, end, where)
            if old_files:
                removed.append(partial(old_files.pieces, start, columns, where))
            if new_files:
                added.append(partial(new_files.pieces, end, columns, where))
        before = partial(self.pieces, ranges[0][0] if ranges else new)
        return Changes(chain_readers(removed), chain_readers(added), before)

    def _changed_ranges(self, old: int, new: int, bookmark: str) -> list[tuple[int, int]]:
        new_bookmark = self.bookmark(new)
        if new_bookmark == bookmark:
            return []
        columns, _, contents = bookmark.partition(":")
        if not new_bookmark.startswith(f"{columns}:"):
            raise UnknownChanges(f"the columns of table {self.address} changed")
        return ranges_between(old, new, self._compactions(old, new, contents))

    def _identify(self, snapshot: int) -> tuple[Any, str]:
        """Returns plain data that identifies the declared columns, and a token for the rows."""
        return None, str(snapshot)

    def _compactions(self, old: int, new: int, contents: str) -> list[tuple[int, int]]:
        """Returns the snapshots before and after each compaction, oldest first.

        Raises UnknownChanges if ``old`` no longer has the rows that ``contents`` identifies.
        """
        if self._identify(old)[1] != contents:
            raise UnknownChanges(f"table {self.address} was replaced")
        return []

    def _changed_files(
        self, old: int, new: int, where: Sequence[Condition]
    ) -> tuple[ExternalTable | None, ExternalTable | None]:
        """Returns readers for the files that only ``old`` has, and those that only ``new`` has."""
        return self, self

    def estimate_rows(self, snapshot: int) -> int:
        """Returns a snapshot's approximate row count."""
        return sum(rows for _, rows in self.split(snapshot, (), sys.maxsize))

    def split(
        self, snapshot: int, where: Sequence[Condition], max_rows: int
    ) -> list[tuple[ExternalTable, int]]:
        """Divides a snapshot into picklable readers, each with an estimate of its row count.

        Each reader yields only its share of the rows that may match ``where``. By default, there
        is a single one.
        """
        return [(self, self.null_counts(snapshot, ()).rows)]

    def null_counts(
        self, snapshot: int, columns: Sequence[str], others: Sequence[str] = ()
    ) -> NullCounts:
        """Counts the nulls in ``columns``.

        The columns in ``others`` are included only if that requires no extra reads.
        """
        return self._null_counts(snapshot, _stored(columns), _stored(others))

    def _null_counts(
        self, snapshot: int, columns: Sequence[str], others: Sequence[str] = ()
    ) -> NullCounts:
        """Scans the data. Subclasses use statistics where possible."""
        counts = NullCounts()
        for rows in self.rows(snapshot, {name: self.source.columns[name] for name in columns}, ()):
            counts.rows += rows.num_rows
            counts.add_nulls(rows)
        return counts

    def reading_remarks(
        self, snapshot: int, columns: Sequence[str], where: Sequence[Condition] = ()
    ) -> Iterator[Finding]:
        """Yields conversion warnings, scanning only the columns that could trigger a warning."""
        self._remarks = ConversionWarnings()
        names = self._ambiguous_columns(_stored(columns), where)
        types = {name: self.source.columns[name] for name in names}
        for _ in self.rows(snapshot, types, where) if types else ():
            pass
        yield from (
            each.about(self.source.name, f"{self.address}: ") for each in self._remarks.messages()
        )

    def _ambiguous_columns(self, columns: Sequence[str], where: Sequence[Condition]) -> list[str]:
        """Returns time columns stored as strings, local times, or numbers with a set unit."""
        schema = ExternalSchema.from_source(self.source, self.schema())
        has_local_zone = self.source.format.zone not in (None, "UTC")
        kinds = {
            field.name: arrow_type_kind(field.type) for field in flatten_schema(schema.schema)[2]
        }
        ambiguous_kinds = ["text", "local time"] if has_local_zone else ["text"]
        ambiguous_kinds += ["int", "float"] if self.source.format.unit else []
        time_columns = (name for name in columns if self.source.columns[name] == "time")
        return [
            name for name in time_columns if kinds.get(schema.names.get(name)) in ambiguous_kinds
        ]

    def scan(
        self, snapshot: int, columns: Sequence[str], where: Sequence[Condition] = ()
    ) -> pa.Table:
        """Returns the snapshot's rows that match every condition."""
        return pa.concat_tables(self.pieces(snapshot, columns, where))

    def pieces(
        self, snapshot: int, columns: Sequence[str], where: Sequence[Condition] = ()
    ) -> Iterator[pa.Table]:
        """Yields a snapshot's matching rows in batches, or an empty batch if no rows match.

        As in ingestion, rows without an event time or availability time are skipped.
        """
        source, types = self.source, {**self.source.columns, **_LAKE_ONLY_COLUMNS}
        time_columns = (source.event_time, source.available_at)
        read_types = {}
        for name in (*columns, *(condition.column for condition in where), *time_columns):
            if name not in types:
                hint = did_you_mean(name, source.columns, "columns")
                raise NotFound(f"source {source.name!r} has no column {name!r}", hint)
            read_types[name] = types[name]
        yield pa.schema([(name, to_arrow(types[name])) for name in columns]).empty_table()
        if erased := self.erased:  # Tondo cannot delete these rows, so every read skips them
            read_types |= {name: types[name] for name in erased.needed_columns}
            read_types |= erased.undeclared_keys
        read = self._facts if source.has_facts else self.rows
        for rows in map(erased.drop, read(snapshot, read_types, where)):
            yield filter_rows(rows.filter(well_formed_mask(rows, source)), where).select(columns)

    def _facts(
        self, snapshot: int, types: ColumnTypes, where: Sequence[Condition]
    ) -> Iterator[pa.Table]:
        """Like ``rows``, for a table without times. A batch needs a column to have a length."""
        stored = {name: types[name] for name in _stored(types)}
        if stored.keys().isdisjoint(self.source.given_columns):
            stored |= dict([*self.source.given_columns.items()][:1])
        return map(as_timeless_facts, self.rows(snapshot, stored, where))


def _stored(columns: Iterable[str]) -> list[str]:
    """Leaves out the columns that Tondo adds to a table without times."""
    return [name for name in columns if name not in FACT_COLUMNS]

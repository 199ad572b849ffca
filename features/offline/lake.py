"""The interface of the lake: append-only tables with snapshots."""

from __future__ import annotations

import operator
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field, replace
from typing import Any, Protocol

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.facts import VALID_FROM_COLUMN
from tondo.features.definitions.sources import APPENDED_AT_COLUMN, Source
from tondo.features.errors import BadInput, Conflict, NotFound
from tondo.features.offline.null_counts import NullCounts
from tondo.features.system.clock import Clock
from tondo.features.system.keyring import Keyring
from tondo.features.values.naming import did_you_mean

FILE_DIGEST_PREFIX = "sha256:"
"""The prefix of file digests. These are kept forever, others only as long as their snapshot."""


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The state of a table after a commit.

    Attributes:
        at: The commit time, in UTC µs.
        kind: The operation: ``append``, ``replace`` or ``compact``.
        until: The time of the next commit, or None for the latest snapshot.
        digest: The digest of the committed data.
        removed_rows: The number of rows that a ``replace`` removed.
        removed_bytes: The size of replaced files, which remain until older snapshots expire.
        repeated_rows: The number of added dead letters that are also in the source's table.
    """

    id: int
    at: int
    rows: int
    kind: str = "append"
    files: int = 0
    bytes: int = 0
    tags: tuple[str, ...] = ()
    until: int | None = None
    digest: str = ""
    removed_rows: int = 0
    removed_bytes: int = 0
    repeated_rows: int = 0


@dataclass(frozen=True, slots=True)
class ExpiredSnapshots:
    """Metadata that a table retains about its expired snapshots. Timestamps are in UTC µs.

    Attributes:
        begun: The commit time of the table's first snapshot.
        until: The end time of each retained snapshot whose successor has expired, by id.
        digests: The digests of the files added by expired snapshots.
    """

    begun: int | None = None
    until: Mapping[int, int] = field(default_factory=dict)
    digests: frozenset[str] = frozenset()

    def after(
        self, snapshots: Sequence[Snapshot], expired_ids: Collection[int], digests: Iterable[str]
    ) -> ExpiredSnapshots:
        """Returns a copy that also records the snapshots in ``expired_ids`` and their digests."""
        live_snapshots = [snapshot for snapshot in snapshots if snapshot.id not in expired_ids]
        end_times = (*(snapshot.at for snapshot in live_snapshots[1:]), None)
        return ExpiredSnapshots(
            begun=snapshots[0].at if self.begun is None else self.begun,
            until={
                snapshot.id: snapshot.until
                for snapshot, end in zip(live_snapshots, end_times, strict=False)
                if snapshot.until not in (None, end)
            },
            digests=self.digests | {d for d in digests if d.startswith(FILE_DIGEST_PREFIX)},
        )


@dataclass(frozen=True, slots=True)
class SnapshotHistory:
    """A table's retained snapshots, oldest first.

    ``begun`` is the time of the first snapshot ever made, UTC µs; None if there never was one.
    """

    table: str
    snapshots: tuple[Snapshot, ...] = ()
    begun: int | None = None

    @classmethod
    def from_snapshots(
        cls, table: str, snapshots: Sequence[Snapshot], past: ExpiredSnapshots
    ) -> SnapshotHistory:
        """Builds the history, filling in each snapshot's ``until`` time."""
        end_times = (*(snapshot.at for snapshot in snapshots[1:]), None)
        entries = tuple(
            replace(snapshot, until=past.until.get(snapshot.id, end))
            for snapshot, end in zip(snapshots, end_times, strict=False)
        )
        first_commit_time = entries[0].at if entries else None
        return cls(table, entries, first_commit_time if past.begun is None else past.begun)

    def as_of(self, timestamp: int) -> int:
        """Returns the id of the snapshot that was current at ``timestamp`` (UTC µs).

        Returns 0 if the table had no snapshot yet. Raises NotFound if the snapshot has expired.
        """
        if self.begun is None or timestamp < self.begun:
            return 0
        for snapshot in reversed(self.snapshots):
            if snapshot.at <= timestamp and (snapshot.until is None or timestamp < snapshot.until):
                return snapshot.id
        days = sorted(tag for snapshot in self.snapshots for tag in snapshot.tags)
        day_hint = f"End-of-day snapshots exist from {days[0]} to {days[-1]}. " if days else ""
        raise NotFound(
            f"the snapshot of {self.table} from that time was removed",
            f"{day_hint}Run `tondo lake history {self.table}` to list all snapshots.",
        )


DIGEST_KEY = "tondo.digest"
"""The summary key for the digest of the data that a snapshot added."""
MARK_PREFIX = "tondo.mark."
"""The prefix for summary keys that later snapshots inherit until overwritten."""
COMMIT_TIME_KEY, COMMIT_KIND_KEY = "tondo.at", "tondo.kind"
"""The summary keys for the time of a commit (UTC µs) and for what it did."""
REMOVED_ROWS_KEY = "tondo.removed"
"""The summary key for the number of rows that a ``replace`` removed."""
REPEATED_ROWS_KEY = "tondo.repeated"
"""The summary key that counts dead letters also loaded into the source's table."""
PARTITION_COLUMN, OFFSET_COLUMN = "__partition", "__offset"
"""The hidden columns of a source's table: the position of a streamed event in its log."""
DEFAULT_BUCKETS = 16
NOTHING_ADDED = "; nothing was added"
"""Ends the error of a failed write. Work that has several steps states its own outcome instead."""


@dataclass(frozen=True, slots=True)
class TableSpec:
    """A table's layout: its columns, hash buckets (0 for none) and sort order."""

    name: str
    schema: pa.Schema
    bucket_by: str | None = None
    buckets: int = 0
    sort_by: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        namespace, _, table = self.name.rpartition(".")
        if not (namespace and table):
            raise BadInput(f"{self.name!r} is not a valid table name", "Use lake.<table>.")
        if (self.bucket_by is None) != (self.buckets == 0):
            raise BadInput(f"{self.name}: bucket_by and buckets must be set together", "")
        for name in (*self.sort_by, *([self.bucket_by] if self.bucket_by else [])):
            if name not in self.schema.names:
                raise BadInput(
                    f"{self.name} has no column {name!r} to bucket or sort by",
                    did_you_mean(name, self.schema.names, "columns"),
                )

    def checked(self, columns: Sequence[str] | None) -> list[str]:
        """Returns the columns to read (all if None). Raises NotFound for an unknown column."""
        names = list(self.schema.names)
        for column in columns or ():
            if column not in names:
                raise NotFound(
                    f"{self.name} has no column {column!r}", did_you_mean(column, names, "columns")
                )
        return names if columns is None else list(columns)

    def retyped_columns(self, new_spec: TableSpec) -> list[str]:
        """Returns the columns with another type in ``new_spec``, except the sort columns."""
        types = {each.name: each.type for each in self.schema if each.name not in self.sort_by}
        return [
            each.name for each in new_spec.schema if types.get(each.name, each.type) != each.type
        ]

    def without(self, columns: Collection[str]) -> TableSpec:
        """Returns the layout without these columns."""
        return replace(self, schema=pa.schema(f for f in self.schema if f.name not in columns))

    def missing_columns(self, new_spec: TableSpec) -> pa.Schema:
        """Returns the columns in ``new_spec`` that this table is missing.

        Raises Conflict if an existing column has a different type.
        """
        if (
            APPENDED_AT_COLUMN in new_spec.schema.names
            and APPENDED_AT_COLUMN not in self.schema.names
        ):
            raise Conflict(
                f"{self.name} has no built-in availability time column",
                "Set available_at='…' to an existing timestamp column, or use a new table for the "
                "streamed source.",
            )
        has_facts = VALID_FROM_COLUMN in self.schema.names
        if (VALID_FROM_COLUMN in new_spec.schema.names) != has_facts:
            raise Conflict(
                f"{self.name} was created for a source with{'out' * has_facts} event_time=",
                "Restore the source's previous definition, or give it a new table.",
            )
        types = {column.name: column.type for column in self.schema}
        for column in new_spec.schema:
            if types.get(column.name, column.type) != column.type:
                raise Conflict(
                    f"column {column.name!r} in {self.name} has type {types[column.name]}, "
                    f"not {column.type}",
                    "Use a new column name for the new type, or use another table.",
                )
        return pa.schema([column for column in new_spec.schema if column.name not in types])

    def conform(self, rows: pa.Table) -> pa.Table:
        """Casts rows to the table's schema, filling missing columns with nulls.

        Raises BadInput if a column is unknown or cannot be cast.
        """
        for name in rows.column_names:
            if name not in self.schema.names:
                hint = did_you_mean(name, self.schema.names, "columns")
                raise BadInput(f"{self.name} has no column {name!r}", hint)
        arrays = []
        for target in self.schema:
            if target.name not in rows.column_names:
                arrays.append(pa.chunked_array([pa.nulls(rows.num_rows, target.type)]))
                continue
            column = rows.column(target.name)
            try:
                arrays.append(column if column.type == target.type else column.cast(target.type))
            except (pa.ArrowInvalid, pa.ArrowNotImplementedError) as error:
                raise BadInput(
                    f"cannot convert column {self.name}.{target.name} from {column.type} "
                    f"to {target.type}: {error}",
                    "Convert the column before you append it.",
                ) from None
        return pa.Table.from_arrays(arrays, schema=self.schema)


@dataclass(frozen=True, slots=True)
class TableInfo:
    """The current state of a table.

    ``snapshot`` is None before the first commit. ``digests`` identifies every file ever ingested,
    plus other data in retained snapshots. ``summary`` is the latest snapshot's summary, including
    inherited keys.
    """

    spec: TableSpec
    rows: int
    snapshot: int | None
    digests: frozenset[str] = frozenset()
    summary: Mapping[str, str] = field(default_factory=dict)

    @property
    def schema(self) -> pa.Schema:
        """The columns with their Arrow types."""
        return self.spec.schema

    @property
    def bytes(self) -> int:
        """The latest snapshot's total data file size, or 0 for an in-memory lake."""
        return int(self.summary.get("total-files-size", 0))


@dataclass(frozen=True, slots=True)
class Condition:
    """A filter that compares a column with a value. Nulls never match.

    ``operator`` is one of ``== != < <= > >= in``; times are UTC µs.
    """

    column: str
    operator: str
    value: Any


@dataclass(frozen=True, slots=True)
class EraseResult:
    """Erasure statistics: rows erased, files scanned, and files and bytes removed or replaced."""

    rows: int = 0
    looked: int = 0
    files: int = 0
    bytes: int = 0


type RowMatcher = Callable[[pa.Table], Any]
"""A row predicate that returns a boolean Arrow array without nulls."""
type StepCallback = Callable[[str], None]
"""Called with the name of each step of a long operation when the step begins."""

type ArrowRows = pa.Table | Iterable[pa.Table]
"""Rows to append: a table, or tables with the same columns that are written in order."""


class PendingRows(Protocol):
    """Rows that are about to be committed."""

    def read(self, columns: Sequence[str]) -> Iterable[pa.Table]:
        """Reads the new rows in batches."""
        ...

    def null_counts(self, columns: Sequence[str]) -> NullCounts:
        """Counts the nulls that the whole table would have after the commit."""
        ...


type CommitCheck = Callable[[PendingRows], None]
"""Called just before a commit, which it can prevent by raising an error."""


class Lake(Protocol):
    """A collection of tables with atomic commits and snapshot-based time travel.

    ``keyring`` has the secrets of the hashes by which the lake remembers erased keys.
    """

    clock: Clock
    keyring: Keyring

    def create(self, table: TableSpec) -> None:
        """Creates a table, or adds missing columns to an existing table.

        New columns are null in existing rows, and no columns are dropped. Raises Conflict on a type
        mismatch.
        """
        ...

    def append(
        self,
        name: str,
        data: ArrowRows,
        *,
        digest: str = "",
        summary: Mapping[str, str] | None = None,
        check: CommitCheck | None = None,
    ) -> int:
        """Appends rows atomically and returns the new snapshot id.

        ``digest`` contains space-separated digests that identify the data. Raises Conflict if a
        digest was already committed, BadInput on a schema mismatch, or Unavailable on a storage
        failure. The table is unchanged after an error.
        """
        ...

    def scan(
        self,
        name: str,
        *,
        columns: Sequence[str] | None = None,
        snapshot: int | None = None,
        where: Sequence[Condition] = (),
    ) -> pa.Table:
        """Returns the rows that match all conditions. Defaults to the latest snapshot."""
        ...

    def erase(
        self,
        name: str,
        columns: Sequence[str],
        matches: RowMatcher,
        told: StepCallback | None = None,
    ) -> EraseResult:
        """Atomically removes rows from every snapshot, as if they had never been appended.

        ``matches`` receives batches containing ``columns`` and selects the rows to erase. Snapshot
        ids, digests and all other rows, including their order, are preserved. Files orphaned by
        interrupted writes are also deleted. Repeat the call to finish an interrupted erasure.
        Raises Conflict if another process is writing.
        """
        ...

    def describe(self, name: str) -> TableInfo:
        """Returns the table's current state. Raises NotFound, suggesting similar names."""
        ...

    def summary(self, name: str, snapshot: int | None) -> Mapping[str, str]:
        """Returns a snapshot's summary, or the latest if ``snapshot`` is None or expired."""
        ...

    def history(self, name: str) -> SnapshotHistory:
        """Returns the table's retained snapshots."""
        ...

    def reading(self, name: str, snapshot: int) -> AbstractContextManager[None]:
        """Pins a snapshot while the context is open. Ignores 0 and expired snapshots."""
        ...

    def read_document(self, name: str) -> str:
        """Returns a text that is stored beside the tables, or "" if it does not exist."""
        ...

    def write_document(self, name: str, content: str) -> None:
        """Atomically creates or replaces a text that is stored beside the tables."""
        ...

    def tables(self) -> list[str]:
        """Returns all table names in sorted order."""
        ...


def source_table_spec(source: Source, buckets: int = DEFAULT_BUCKETS) -> TableSpec:
    """Returns a source's table spec, including the hidden partition and offset columns."""
    from tondo.features.values.dtypes import to_arrow

    fields = [pa.field(name, to_arrow(dtype)) for name, dtype in source.columns.items()]
    fields += [pa.field(PARTITION_COLUMN, pa.int32()), pa.field(OFFSET_COLUMN, pa.int64())]
    key = source.bucket_by
    sort_columns = (*([key] if key else []), source.event_time)
    return TableSpec(source.table, pa.schema(fields), key, buckets if key else 0, sort_columns)


def add_lateness_columns(source: Source, lake: Lake) -> None:
    """Adds ``lateness_columns`` to a table that release 1.0 created, which no apply would do."""
    if source.lateness_columns and source.table in lake.tables():
        from tondo.features.values.dtypes import to_arrow

        spec = lake.describe(source.table).spec
        for name in {*source.lateness_columns}.difference(spec.schema.names):
            lake.create(replace(spec, schema=spec.schema.append(pa.field(name, to_arrow("time")))))


def table_not_found_error(name: str, tables: Iterable[str]) -> NotFound:
    """Builds the error for a missing table, suggesting similar names."""
    return NotFound(f"table {name!r} not found in the lake", did_you_mean(name, tables, "tables"))


def snapshot_not_found_error(name: str, snapshot: int) -> NotFound:
    """Builds the error for a missing or expired snapshot."""
    return NotFound(
        f"table {name} has no snapshot {snapshot}",
        f"Run `tondo lake history {name}` to list its snapshots.",
    )


def summary_digests(summary: Mapping[str, str]) -> list[str]:
    """Returns the data digests recorded in a snapshot summary."""
    return summary.get(DIGEST_KEY, "").split()


def check_digest_is_new(name: str, digests: Collection[str], digest: str) -> None:
    """Raises Conflict if ``digest`` was already committed to the table."""
    for part in digest.split():
        if part in digests:
            raise Conflict(
                f"{name} already has this data ({part})", "Pass --again to load it anyway."
            )


def next_summary(
    previous_summary: Mapping[str, str], summary: Mapping[str, str] | None, digest: str, now: int
) -> dict[str, str]:
    """Builds a new snapshot's summary, inheriting persistent keys from the previous summary."""
    marks = {key: value for key, value in previous_summary.items() if key.startswith(MARK_PREFIX)}
    commit_time = max(now, int(previous_summary.get(COMMIT_TIME_KEY, 0)))
    return (
        marks
        | dict(summary or {})
        | {COMMIT_TIME_KEY: str(commit_time)}
        | ({DIGEST_KEY: digest} if digest else {})
    )


_OPERATORS: dict[str, Callable[[Any, Any], Any]] = {
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
    "in": lambda field, values: field.isin(values),
}
_RANGE_FUNCTIONS = {"<": "less", "<=": "less_equal", ">": "greater", ">=": "greater_equal"}


def filter_rows(table: pa.Table, conditions: Sequence[Condition]) -> pa.Table:
    """Returns the rows that match all conditions. Nulls never match."""
    for condition in conditions:
        column = table.column(condition.column)
        if pa.types.is_timestamp(column.type) and condition.operator in _RANGE_FUNCTIONS:
            # Every join has such conditions. An expression would start a query engine per file.
            bound = pa.scalar(condition.value, column.type)
            matches = pc.call_function(_RANGE_FUNCTIONS[condition.operator], [column, bound])
            if not pc.all(matches, skip_nulls=False).as_py():
                table = table.filter(matches)
        else:
            table = table.filter(to_arrow_expression(condition, column.type))
    return table


def exclude_rows(table: pa.Table, conditions: Sequence[Condition]) -> pa.Table:
    """Returns the rows that fail at least one condition, preserving their order."""
    rows = pa.array(np.arange(table.num_rows))
    matches = filter_rows(table.append_column("__row", rows), conditions).column("__row")
    return table.filter(pc.invert(pc.is_in(rows, matches)))


def check_operators(conditions: Sequence[Condition]) -> None:
    """Raises BadInput for an unknown operator."""
    for condition in conditions:
        if condition.operator not in _OPERATORS:
            raise BadInput(
                f"unknown operator {condition.operator!r} in a scan condition",
                f"Use one of {' '.join(_OPERATORS)}.",
            )


def to_arrow_expression(condition: Condition, arrow_type: pa.DataType) -> pc.Expression:
    """Converts a condition on a column of type ``arrow_type`` to an Arrow expression."""
    value = condition.value
    is_list = condition.operator == "in"
    operand = pa.array(list(value), arrow_type) if is_list else pa.scalar(value, arrow_type)
    return _OPERATORS[condition.operator](pc.field(condition.column), operand)


def with_manifest_cache[AnyLake: Lake](lake: AnyLake) -> AnyLake:
    """Returns a lake that is faster at listing the same files repeatedly, for use by one job."""
    cached_lake: AnyLake = getattr(lake, "with_manifest_cache", lambda: lake)()
    return cached_lake

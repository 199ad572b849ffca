"""An in-memory lake for tests and experiments."""

from __future__ import annotations

import itertools
import threading
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field, replace

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.offline.lake import (
    COMMIT_KIND_KEY,
    COMMIT_TIME_KEY,
    ArrowRows,
    CommitCheck,
    Condition,
    EraseResult,
    ExpiredSnapshots,
    RowMatcher,
    Snapshot,
    SnapshotHistory,
    StepCallback,
    TableInfo,
    TableSpec,
    check_digest_is_new,
    check_operators,
    exclude_rows,
    filter_rows,
    next_summary,
    snapshot_not_found_error,
    summary_digests,
    table_not_found_error,
)
from tondo.features.offline.null_counts import NullCounts
from tondo.features.offline.tables.footprint import Footprint
from tondo.features.offline.tables.maintenance import (
    CleanupResult,
    ColumnSpan,
    CompactionResult,
    ReplaceResult,
    RetentionPlan,
)
from tondo.features.system.clock import Clock, SystemClock
from tondo.features.system.keyring import Keyring


@dataclass(slots=True)
class _MemoryTable:
    spec: TableSpec
    snapshots: dict[int, pa.Table] = field(default_factory=dict)
    summaries: dict[int, dict[str, str]] = field(default_factory=dict)
    tags: dict[str, int] = field(default_factory=dict)
    past: ExpiredSnapshots = field(default_factory=ExpiredSnapshots)

    def latest(self) -> int | None:
        return next(reversed(self.snapshots), None)

    def rows(self) -> pa.Table:
        latest_id = self.latest()
        return self.spec.schema.empty_table() if latest_id is None else self.snapshots[latest_id]

    def conform(self, data: ArrowRows) -> list[pa.Table]:
        tables = [data] if isinstance(data, pa.Table) else data
        return [self.spec.conform(table) for table in tables]

    def digests(self) -> frozenset[str]:
        digests = (
            digest for summary in self.summaries.values() for digest in summary_digests(summary)
        )
        return self.past.digests | frozenset(digests)

    def history(self) -> SnapshotHistory:
        snapshots = [
            Snapshot(
                snapshot_id,
                int(summary[COMMIT_TIME_KEY]),
                self.snapshots[snapshot_id].num_rows,
                summary.get(COMMIT_KIND_KEY, "append"),
                tags=tuple(
                    sorted(tag for tag, tagged_id in self.tags.items() if tagged_id == snapshot_id)
                ),
                digest=" ".join(summary_digests(summary)),
            )
            for snapshot_id, summary in self.summaries.items()
        ]
        return SnapshotHistory.from_snapshots(self.spec.name, snapshots, self.past)


@dataclass(frozen=True, slots=True)
class _PendingTables:
    added: Sequence[pa.Table]
    kept: pa.Table

    def read(self, columns: Sequence[str]) -> list[pa.Table]:
        return [rows.select(columns) for rows in self.added]

    def null_counts(self, columns: Sequence[str]) -> NullCounts:
        rows = pa.concat_tables([self.kept, *self.added])
        counts = NullCounts(rows.num_rows)
        counts.add_nulls(rows.select(columns))
        return counts


class MemoryLake:
    """An in-memory lake that stores each snapshot as an Arrow table."""

    def __init__(self, clock: Clock | None = None) -> None:
        self.clock = clock or SystemClock()
        self.keyring = Keyring()
        self._reader_counts: Counter[int] = Counter()
        self._tables: dict[str, _MemoryTable] = {}
        self._documents: dict[str, str] = {}
        self._snapshot_counter = itertools.count(1)
        self._lock = threading.Lock()

    def create(self, table: TableSpec) -> None:
        """Creates a table or adds missing columns. Raises Conflict on a type mismatch."""
        with self._lock:
            stored_table = self._tables.setdefault(table.name, _MemoryTable(table))
            if fields := list(stored_table.spec.missing_columns(table)):
                schema = pa.schema([*stored_table.spec.schema, *fields])
                stored_table.spec = replace(stored_table.spec, schema=schema)
                for snapshot, rows in stored_table.snapshots.items():
                    stored_table.snapshots[snapshot] = stored_table.spec.conform(rows)

    def append(
        self,
        name: str,
        data: ArrowRows,
        *,
        digest: str = "",
        summary: Mapping[str, str] | None = None,
        check: CommitCheck | None = None,
    ) -> int:
        """Appends rows and returns the snapshot id. Raises Conflict for a duplicate digest."""
        table = self._table(name)
        rows = table.conform(data)
        if check is not None:
            check(_PendingTables(rows, table.rows()))
        with self._lock:
            return self._commit(table, [table.rows(), *rows], digest, summary or {})

    def _commit(
        self, table: _MemoryTable, rows: list[pa.Table], digest: str, summary: Mapping[str, str]
    ) -> int:
        check_digest_is_new(table.spec.name, table.digests(), digest)
        latest_id, snapshot = table.latest(), next(self._snapshot_counter)
        previous_summary = {} if latest_id is None else table.summaries[latest_id]
        table.snapshots[snapshot] = pa.concat_tables(rows)
        table.summaries[snapshot] = next_summary(
            previous_summary, summary, digest, self.clock.now()
        )
        return snapshot

    def scan(
        self,
        name: str,
        *,
        columns: Sequence[str] | None = None,
        snapshot: int | None = None,
        where: Sequence[Condition] = (),
    ) -> pa.Table:
        """Returns the rows that match all conditions. Defaults to the latest snapshot."""
        table = self._table(name)
        check_operators(where)
        names = table.spec.checked(columns)
        table.spec.checked([condition.column for condition in where])
        if snapshot is not None and snapshot not in table.snapshots:
            raise snapshot_not_found_error(name, snapshot)
        rows = table.rows() if snapshot is None else table.snapshots[snapshot]
        return filter_rows(rows, where).select(names)

    def erase(
        self,
        name: str,
        columns: Sequence[str],
        matches: RowMatcher,
        told: StepCallback | None = None,
    ) -> EraseResult:
        """Removes rows from every snapshot, as if they had never been appended."""
        table = self._table(name)
        names = table.spec.checked(columns)
        with self._lock:
            erased_count = 0
            for snapshot, rows in table.snapshots.items():
                remaining_rows = rows.filter(pc.invert(matches(rows.select(names))))
                erased_count, table.snapshots[snapshot] = (
                    rows.num_rows - remaining_rows.num_rows,
                    remaining_rows,
                )
            return EraseResult(
                erased_count, len(table.snapshots), len(table.snapshots) if erased_count else 0
            )

    def describe(self, name: str) -> TableInfo:
        """Returns a table's schema, row count and current snapshot."""
        table = self._table(name)
        latest_id = table.latest()
        summary = {} if latest_id is None else dict(table.summaries[latest_id])
        return TableInfo(table.spec, table.rows().num_rows, latest_id, table.digests(), summary)

    def summary(self, name: str, snapshot: int | None) -> Mapping[str, str]:
        """Returns a snapshot's summary, falling back to the latest snapshot."""
        return self._table(name).summaries.get(snapshot or 0) or self.describe(name).summary

    def history(self, name: str) -> SnapshotHistory:
        """Returns the table's retained snapshots."""
        return self._table(name).history()

    def versions(self) -> dict[str, str]:
        """Maps each table name to a hash of its history."""
        return {name: str(hash(self.history(name))) for name in self.tables()}

    def footprint(self, name: str, known: Footprint) -> Footprint:
        """Computes a table's footprint from its full history, ignoring ``known``."""
        footprint = Footprint(version=self.versions().get(name, ""))
        return footprint.with_history(self.history(name), self.describe(name).summary)

    def pin_files(self) -> AbstractContextManager[None]:
        """Does nothing, since an in-memory lake has no files to protect."""
        return nullcontext()

    @contextmanager
    def reading(self, name: str, snapshot: int) -> Iterator[None]:
        """Prevents a snapshot from expiring while the context is open."""
        with self._lock:
            self._reader_counts[snapshot] += 1
        try:
            yield
        finally:
            with self._lock:
                self._reader_counts[snapshot] -= 1

    def replace(
        self,
        name: str,
        where: Sequence[Condition],
        data: ArrowRows,
        *,
        digest: str = "",
        summary: Mapping[str, str] | None = None,
        check: CommitCheck | None = None,
    ) -> ReplaceResult:
        """Replaces the rows that match ``where`` with ``data``, in one snapshot."""
        table = self._table(name)
        rows = table.conform(data)
        if check is not None:
            check(_PendingTables(rows, exclude_rows(table.rows(), where)))
        with self._lock:
            remaining_rows = exclude_rows(table.rows(), where)
            removed_count = table.rows().num_rows - remaining_rows.num_rows
            if not (removed_count or any(part.num_rows for part in rows)):
                return ReplaceResult(None, 0)
            properties = {**(summary or {}), COMMIT_KIND_KEY: "replace"}
            return ReplaceResult(
                self._commit(table, [remaining_rows, *rows], digest, properties), removed_count
            )

    def spans(self, name: str, column: str) -> list[ColumnSpan]:
        """Returns a column's value range as a single span, or no spans for an empty table."""
        values = self.scan(name, columns=[column]).column(column).cast(pa.int64())
        bounds = pc.min_max(values).as_py()
        return [ColumnSpan(len(values), bounds["min"], bounds["max"])] if len(values) else []

    def compact(self, name: str, told: StepCallback | None = None) -> CompactionResult:
        """Does nothing, since an in-memory lake has no files to compact."""
        self._table(name)
        return CompactionResult()

    def retain(
        self, name: str, verdict: RetentionPlan, unfinished: int, told: StepCallback | None = None
    ) -> CleanupResult:
        """Sets tags and removes snapshots that are not being read."""
        table = self._table(name)
        with self._lock:
            tags = {tag: id for tag, id in table.tags.items() if tag not in verdict.untag}
            table.tags = tags | {t: id for t, id in verdict.tags.items() if id in table.snapshots}
            expired_ids = {
                id for id in verdict.gone if id in table.snapshots and not self._reader_counts[id]
            }
            if expired_ids:
                digests = [
                    digest for id in expired_ids for digest in summary_digests(table.summaries[id])
                ]
                table.past = table.past.after(table.history().snapshots, expired_ids, digests)
            for snapshot in expired_ids:
                del table.snapshots[snapshot], table.summaries[snapshot]
            return CleanupResult(len(expired_ids))

    def read_document(self, name: str) -> str:
        """Returns a text that is stored beside the tables, or "" if it does not exist."""
        return self._documents.get(name, "")

    def write_document(self, name: str, content: str) -> None:
        """Atomically creates or replaces a text that is stored beside the tables."""
        self._documents[name] = content

    def tables(self) -> list[str]:
        """Returns all table names in sorted order."""
        return sorted(self._tables)

    def _table(self, name: str) -> _MemoryTable:
        if name not in self._tables:
            raise table_not_found_error(name, self._tables)
        return self._tables[name]

"""Locates an entity's events, related keys and tables before anything is removed.

Erasing a card also erases each (card, shop) pair, and only the card's rows contain the keys of
those pairs.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import cache, partial
from itertools import chain, zip_longest
from typing import Any

import pyarrow as pa

from tondo.app.catalog.inventory import KeyColumns
from tondo.app.errors import Conflict, NotFound
from tondo.app.governance.erasure.service.feature_values import cell_key_columns
from tondo.app.governance.erasure.service.found_rows import SubjectEvents
from tondo.app.governance.erasure.service.inventory import with_undeclared_keys
from tondo.app.governance.erasure.service.raw_messages import is_in_logged_message
from tondo.app.governance.erasure.service.scope import ErasureScope, entity_views
from tondo.app.governance.erasure.service.stored_keys import stored_composite_keys
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.online import OnlineStores
from tondo.features.algebra.view import event_ids
from tondo.features.definitions.key_mappings import key_expressions
from tondo.features.definitions.sources import DEAD_LETTERS_SUFFIX, Source
from tondo.features.definitions.subject import Subject, is_compound
from tondo.features.definitions.views import FeatureView
from tondo.features.erasures.pattern_search import PatternSet
from tondo.features.errors import ValueStateError
from tondo.features.language.compile_row import compile_row
from tondo.features.language.expressions import Expr
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.external.table import ExternalTable
from tondo.features.offline.hybrid.boundary import read_boundary
from tondo.features.offline.lake import Condition, Snapshot
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.stream.ids import id_digests
from tondo.features.stream.intake import check_no_partial_appends
from tondo.features.stream.log import first_retained_offset, read_events
from tondo.features.stream.message_letters import MESSAGE_FIELD
from tondo.features.user_code.failures import FunctionFailed, FunctionUnavailable
from tondo.features.values.dtypes import DType, to_arrow
from tondo.features.values.keys import key_bytes
from tondo.serving.prediction_logs.buffer import LOG_PREFIX

_UNLISTED_VIEW = "online view {} has keys that are too long to search: delete this copy of the home"


@dataclass(frozen=True, slots=True, eq=False)
class Survey:
    """The data found for an entity. This is the input to every erasure step.

    Attributes:
        rows: The key columns of the entity's source rows, by table.
        changed: The tables that contain such rows.
        undecided: Locations where the key occurs but may belong to another entity.
        unread: Messages about logs and views that could not be searched.
        external_rows: The entity's rows that are not hidden yet, for each source and snapshot.
        is_first_pass: Whether this attempt has not removed anything yet.
    """

    scope: ErasureScope
    events: tuple[SubjectEvents, ...]
    rows: Mapping[str, Sequence[Mapping[str, Any]]]
    changed: frozenset[str]
    undecided: set[str]
    unread: tuple[str, ...]
    external_rows: Sequence[tuple[Source, pa.Table]] = ()
    is_first_pass: bool = True
    _keys: dict[str, frozenset[bytes]] = field(default_factory=dict)
    _keys_by_shape: dict[object, frozenset[bytes]] = field(default_factory=dict)
    _is_keyed_by: dict[tuple[str, tuple[KeyColumns, ...]], bool] = field(default_factory=dict)
    _views_with_broken_keys: set[FeatureView] = field(default_factory=set)

    @property
    def platform(self) -> Platform:
        """The platform to erase the entity from."""
        return self.scope.platform

    def count_keys_without_rows(self) -> int:
        """Returns how many of the subject's keys are in no source table or log."""
        subject = self.scope.subject
        found = {
            key
            for table, rows in self.rows.items()
            for names in self.scope.lineage.table(table).erased
            for row in rows
            for key in subject.keys_in(row, names)
        }
        return len(subject.keys - found)

    def is_always_keyed_by(self, table: str, columns: tuple[KeyColumns, ...]) -> bool:
        """Whether each of the subject's rows in a table has its key in some of these columns."""
        if (table, columns) not in self._is_keyed_by:
            subject = self.scope.subject.with_key_columns(columns)
            self._is_keyed_by[table, columns] = all(map(subject.is_in, self.rows.get(table, ())))
        return self._is_keyed_by[table, columns]

    def keys(self, view_id: str) -> frozenset[bytes]:
        """Returns the keys to erase from a view, or all candidate keys for an unknown view."""
        if view_id not in self._keys:
            self._keys[view_id] = self.own_keys(view_id) | self.referencing_keys(view_id)
        return self._keys[view_id]

    def own_keys(self, view_id: str) -> frozenset[bytes]:
        """Returns a view's keys that are, or contain, one of the subject's keys."""
        inventory = self.scope.inventory
        versions = inventory.view_versions(view_id)
        roles = {
            (view.item, columns)
            for view in versions or chain(*inventory.views.values())
            for columns in self.scope.lineage.view_key_columns(view.item)
        }
        keys = frozenset(() if versions else self.scope.subject.encoded_keys)
        return keys.union(*(self._matching_keys(*role) for role in roles))

    def referencing_keys(self, view_id: str) -> frozenset[bytes]:
        """Returns the keys of other entities whose cells in a view may contain the erased key."""
        versions = self.scope.inventory.view_versions(view_id)
        keys = (key for each in versions for key in self._referencing_keys(each.item))
        return frozenset(key for key in keys if key is not None)

    def _referencing_keys(self, view: FeatureView) -> Iterator[bytes | None]:
        columns = cell_key_columns(self.scope.lineage, view) - view.source.joined.keys()
        subject = self.scope.subject.with_key_columns(zip(columns))
        for row in self.rows.get(view.source.table, ()) if columns else ():
            if subject.is_in(row) or not columns.issubset(row):  # list columns were dropped
                yield self._row_key(view, row)

    def _matching_keys(self, view: FeatureView, columns: KeyColumns) -> frozenset[bytes]:
        """Returns the encoded keys in a view whose ``columns`` match the subject's key."""
        # Most views of an entity have the same keys, and a batch has up to 100,000.
        is_computed = bool(key_expressions(view.key))
        shape = columns, view if is_computed else (view.event_key_columns, view.entity.types)
        if shape not in self._keys_by_shape:
            self._keys_by_shape[shape] = frozenset(self._encode_keys(view, columns))
        return self._keys_by_shape[shape]

    def _encode_keys(self, view: FeatureView, columns: KeyColumns) -> Iterator[bytes]:
        types = dict(zip(view.event_key_columns, view.entity.types, strict=True))
        subject, arrow_types = self.scope.subject, [to_arrow(types[name]) for name in columns]
        rows: Iterable[Mapping[str, Any]]
        if len(columns) == len(types):
            rows = (dict(zip(columns, key, strict=True)) for key in subject.cast_keys(arrow_types))
        else:
            rows = self._complete_keys(columns)
        yield from filter(None, (self._row_key(view, row) for row in rows))

    def _row_key(self, view: FeatureView, row: Mapping[str, Any]) -> bytes | None:
        """Encodes a row's key. If its function is broken, the view's rebuild removes the cell."""
        broken = self._views_with_broken_keys  # usually empty, and hashing a view is slow
        if broken and view in broken and not row.keys() >= {*view.event_key_columns}:
            return None
        try:
            return _encode_row_key(view, row)
        except FunctionUnavailable, FunctionFailed:
            self._views_with_broken_keys.add(view)  # streams are paused, so do not wait again
            return None

    def _complete_keys(self, columns: Sequence[str]) -> Iterator[Mapping[str, Any]]:
        """Yields the subject's rows that may hold the other parts of a larger key."""
        subject = self.scope.subject.with_key_columns([tuple(columns)])
        for table, rows in self.rows.items():
            for role in {tuple(columns), *self.scope.lineage.table(table).erased}:
                renamed_rows = (
                    {**row, **dict(zip(columns, map(row.get, role), strict=True))} for row in rows
                )
                yield from filter(subject.is_in, renamed_rows)


def survey_scope(scope: ErasureScope, *, is_first_pass: bool) -> Survey:
    """Finds the subject's rows in all source tables and event logs in scope.

    Raises Conflict if a file has been only partially ingested into an event log.
    """
    undecided_tables, unread = set[str](), list[str]()
    # Shared servers are already clean when a backup is surveyed, so it reuses the original's rows.
    original = scope.original_rows
    events = original.events
    tables = original.tables if is_first_pass else []
    external: list[tuple[Source, pa.Table]] = []
    if scope.owns_log:
        events = tuple(_find_events(scope, undecided_tables, unread))
    if scope.owns_lake:
        external = list(_external_rows(scope, undecided_tables))
        tables = [*_lake_rows(scope, undecided_tables), *((s.table, rows) for s, rows in external)]
    if is_first_pass and not scope.is_backup:
        original.events, original.tables = events, tables
    rows = defaultdict[str, list[Mapping[str, Any]]](list)
    for name, table in tables:
        rows[name] += to_log_rows(table)
    for stream_events in events:
        rows[stream_events.source.table] += stream_events.rows
    changed_tables = {name for name, _ in tables}
    if scope.is_copy and scope.platform.settings.state.url and is_first_pass:
        # An earlier erasure may have cleaned the shared lake without reaching this copy.
        keys, unlisted_views = stored_composite_keys(scope)
        if not tables:
            unread += map(_UNLISTED_VIEW.format, unlisted_views)
        for name, row in keys:
            rows[name].append(row)
            changed_tables.add(name)
    return Survey(
        scope,
        events,
        dict(rows),
        frozenset(changed_tables),
        undecided_tables,
        tuple(unread),
        external,
        is_first_pass,
    )


def _lake_rows(scope: ErasureScope, undecided_tables: set[str]) -> Iterator[tuple[str, pa.Table]]:
    """Yields the name and matching rows of each lake table that contains the subject."""
    if not scope.platform.has_lake:
        return
    lake = scope.platform.lake()
    views = chain(*scope.inventory.views.values())
    entity_columns = {name for view in views for name in view.item.key_inputs}

    def scan_table(table: str, columns: Sequence[KeyColumns]) -> Iterator[pa.Table]:
        subject = scope.subject.with_key_columns(columns)
        schema = lake.describe(table).schema
        names = [name for name in schema.names if name in {*entity_columns, *chain(*columns)}]
        for conditions in _key_filters(subject, schema):
            for snapshot in covering_snapshots(lake.history(table).snapshots):
                for batch in LakeEvents(lake, table).pieces(snapshot, names, conditions):
                    if (rows := batch.filter(subject.row_mask(batch))).num_rows:
                        yield rows

    for table in (name for name in lake.tables() if not name.startswith(LOG_PREFIX)):
        verdict = scope.lineage.table(table)
        if verdict.erased and table in scope.lineage.tables:
            yield from ((table, rows) for rows in scan_table(table, verdict.erased))
        if verdict.undecided and next(scan_table(table, verdict.undecided), None) is not None:
            undecided_tables.add(table.removesuffix(DEAD_LETTERS_SUFFIX))


def external_sources(scope: ErasureScope) -> list[Source]:
    """Returns the current sources that have an external table, with all its key columns."""
    latest = (versions[-1] for versions in scope.inventory.sources.values())
    sources = (each.item for each in latest if each.is_current and each.item.at is not None)
    return [with_undeclared_keys(source, scope.lineage) for source in sources]


def _external_rows(
    scope: ErasureScope, undecided_tables: set[str]
) -> Iterator[tuple[Source, pa.Table]]:
    """Yields the subject's rows in external tables. Raises Unavailable if one is unreachable."""
    for source in external_sources(scope):
        verdict = scope.lineage.table(source.table)
        table = open_external(source.external_part, scope.platform.lake())
        if scan_external(table, scope.subject.with_key_columns(verdict.undecided)):
            undecided_tables.add(source.table)
        if not scope.lineage.has_entity(source.table):
            continue
        subject, latest = scope.subject.with_key_columns(verdict.erased), table.latest()
        found = [scan_external(table, subject, latest)]
        # Rows that the table's owner has just deleted are still counted online.
        for snapshot in set(_served_snapshots(scope, source)) - {latest}:
            with suppress(Conflict, NotFound):
                found.append(scan_external(table, subject, snapshot))
        yield from ((source, pa.concat_tables(matches)) for matches in found if matches)


def _served_snapshots(scope: ErasureScope, source: Source) -> Iterator[int]:
    """Yields the snapshots of a source's external table that online versions were loaded from."""
    if (store := scope.online_store()) is None:
        return
    for name in entity_views(store):
        if any(v.item.source.table == source.table for v in scope.inventory.view_versions(name)):
            for version in store.versions(name):
                if not source.is_hybrid:
                    yield version.snapshot
                    continue
                with suppress(NotFound):
                    yield read_boundary(scope.platform.lake(), source, version.snapshot).snapshot


def longer_keys(scope: ErasureScope, texts: Sequence[str] = ()) -> frozenset[str]:
    """Returns the other keys that contain one of ``texts``, such as c77 for c7.

    The texts default to the subject's keys.
    """
    if len(scope.subject.entity.keys) > 1 or not scope.platform.has_lake:
        return frozenset()
    lake, keys = scope.platform.lake(), set[str]()
    texts = texts or [str(key) for (key,) in scope.subject.keys]
    patterns = PatternSet(text.encode() for text in texts)
    for table in (
        n for n in lake.tables() if n.removesuffix(DEAD_LETTERS_SUFFIX) in scope.lineage.tables
    ):
        string_columns = {
            arrow_field.name
            for arrow_field in lake.describe(table).schema
            if pa.types.is_string(arrow_field.type)
        }
        for name in string_columns.intersection(chain(*scope.lineage.table(table).erased)):
            for snapshot in covering_snapshots(lake.history(table).snapshots):
                column = lake.scan(table, columns=[name], snapshot=snapshot).column(name)
                keys.update(column.filter(patterns.row_mask(column)).unique().to_pylist())
    return frozenset(keys.difference(texts))


def scan_external(
    table: ExternalTable, subject: Subject, snapshot: int | None = None
) -> list[pa.Table]:
    """Returns the subject's rows in a snapshot, by default the latest, in non-empty batches."""
    if not subject.columns:
        return []
    schema = pa.schema([(name, to_arrow(dtype)) for name, dtype in table.source.columns.items()])
    matches = []
    for conditions in _key_filters(subject, schema):
        snapshot = table.latest() if snapshot is None else snapshot
        batches = table.pieces(snapshot, schema.names, conditions)
        matches += [batch.filter(subject.row_mask(batch)) for batch in batches]
    return [rows for rows in matches if rows.num_rows]


def _key_filters(subject: Subject, schema: pa.Schema) -> Iterator[list[Condition]]:
    """Yields a filter for each set of the subject's key columns in ``schema``.

    Lists and batches of keys are not pushed down, so the caller must also filter the result.
    """
    keys_by_columns = subject.keys_by_columns(schema)
    if keys_by_columns and len(subject.keys) > 1:
        yield []
        return
    for names, (key,) in keys_by_columns.items():
        parts = zip(names, key, strict=True)
        yield [Condition(n, "==", v) for n, v in parts if not is_compound(schema.field(n).type)]


def covering_snapshots(snapshots: Sequence[Snapshot]) -> Iterator[int]:
    """Yields the IDs of the snapshots to scan in order to see every stored row.

    These are the latest snapshot and each snapshot after which rows may have been removed.
    """
    for snapshot, successor in zip_longest(snapshots, snapshots[1:]):
        is_contiguous = successor is not None and successor.at == snapshot.until
        if not is_contiguous or successor.kind == "replace":
            yield snapshot.id


def to_log_rows(rows: pa.Table) -> list[dict[str, Any]]:
    """Returns the distinct rows in the event log format: only scalars, with times in UTC µs."""
    names = [f.name for f in rows.schema if not pa.types.is_nested(f.type)]
    columns = [rows.column(name) for name in names]
    arrays = [c.cast(pa.int64()) if pa.types.is_timestamp(c.type) else c for c in columns]
    if not names:
        return [{}]
    return list(pa.table(arrays, names=names).group_by(names).aggregate([]).to_pylist())


def _encode_row_key(view: FeatureView, row: Mapping[str, Any]) -> bytes | None:
    entity, expressions = view.entity, key_expressions(view.key)
    values = [
        _compute_key(view, expressions[name], row)
        if name in expressions and column not in row
        else row.get(column)
        for name, column in zip(entity.keys, view.event_key_columns, strict=True)
    ]
    type_matches = (
        _matches_type(value, dtype) for value, dtype in zip(values, entity.types, strict=True)
    )
    return key_bytes(values) if all(type_matches) else None


def _compute_key(view: FeatureView, expr: Expr, row: Mapping[str, Any]) -> Any:
    """Computes a part of an event's key, or returns None if the row does not determine it."""
    if view.source.is_open:
        return None
    types = view.source.view_columns
    if not all(
        n in row and (row[n] is None or _matches_type(row[n], types[n])) for n in expr.names()
    ):
        return None
    try:
        return compile_row(expr, types)(row, 0)
    except ValueStateError as error:
        if isinstance(error, FunctionFailed) and error.failure.ended_process:
            raise
        return None


def _matches_type(value: Any, dtype: DType) -> bool:
    if dtype == "str":
        return isinstance(value, str)
    arrow_type = pa.int64() if dtype == "time" else to_arrow(dtype)
    try:
        return bool(pa.scalar(value, arrow_type).is_valid)
    except pa.ArrowInvalid, pa.ArrowTypeError, OverflowError:
        return False


def _find_events(
    scope: ErasureScope, undecided_tables: set[str], unreadable_logs: list[str]
) -> Iterator[SubjectEvents]:
    """Yields the entity's events per stream, including streams that may only store its state."""
    platform, lineage = scope.platform, scope.lineage
    other_keys = cache(partial(longer_keys, scope))
    for source, verdict in scope.streams():
        reads_entity = lineage.reads_entity(source)
        if not (reads_entity or verdict.erased or verdict.undecided):
            continue
        stream = str(source.stream)
        folder, is_in_use = platform.home.log / stream, scope.is_in_use(source)
        if is_in_use:
            check_no_partial_appends(folder / "files")
        try:
            log: Any = platform.event_log(stream, source.partitions)
        except Conflict as error:
            if is_in_use:
                raise
            unreadable_logs.append(f"{error.what}: delete that log and {folder}, then erase again")
            continue
        with closing(log):
            scan = partial(_scan_log, log, source, other_keys=other_keys)
            events = scan(scope.subject.with_key_columns(verdict.erased))
            undecided_subject = scope.subject.with_key_columns(verdict.undecided)
            if lineage.has_column(source.table, undecided_subject.columns):
                undecided_tables.update(source.table for _ in scan(undecided_subject).rows)
        if reads_entity or events.rows:
            yield events


def logged_rows(platform: OnlineStores, source: Source) -> Iterator[Mapping[str, Any]]:
    """Yields the rows that are in a source's log now."""
    log: Any = platform.event_log(str(source.stream), source.partitions)
    with closing(log):
        for partition in range(source.partitions):
            end = log.end(partition)
            for event in read_events(log, partition):
                if event.offset >= end:
                    break
                yield event.row


def _scan_log(
    log: Any, source: Source, subject: Subject, other_keys: Callable[[], frozenset[str]]
) -> SubjectEvents:
    offsets: dict[int, frozenset[int]] = {}
    first_offsets: dict[int, int] = {}
    rows: list[Mapping[str, Any]] = []
    for partition in range(source.partitions):
        first_offsets[partition] = first_retained_offset(log, partition)
        events = [
            event
            for event in read_events(log, partition, first_offsets[partition])
            if subject.is_in(event.row)
            or (
                MESSAGE_FIELD in event.row
                and is_in_logged_message(subject, event.row, other_keys())
            )
        ]
        offsets[partition] = frozenset(event.offset for event in events)
        rows += [event.row for event in events]
    return SubjectEvents(
        source, offsets, _event_id_digests(source, rows), tuple(rows), first_offsets
    )


def _event_id_digests(source: Source, rows: Sequence[Mapping[str, Any]]) -> frozenset[bytes]:
    """Returns the digests of the event IDs, skipping IDs of the wrong type."""
    if not source.id_columns or source.schema is None:
        return frozenset()
    id_types = {name: to_arrow(source.columns[name]) for name in source.id_columns}
    digests: set[bytes | None] = set()
    for row in rows:
        try:
            parts = {
                name: pa.array([row.get(name)], _log_type(kind)).cast(kind)
                for name, kind in id_types.items()
            }
        except pa.ArrowInvalid, pa.ArrowTypeError, OverflowError:
            continue  # malformed events have no recorded ID
        digests |= set(id_digests(event_ids(pa.table(parts), source)))
    return frozenset(digest for digest in digests if digest is not None)


def _log_type(arrow_type: pa.DataType) -> pa.DataType:
    """Returns the Arrow type used in event logs, where timestamps are integer microseconds."""
    return pa.int64() if pa.types.is_timestamp(arrow_type) else arrow_type

"""Reads the events that belong in a new version's tail but are not in its base version's tail."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property, partial

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.fact_rows import fact_id_columns
from tondo.features.algebra.view import (
    composite_ids,
    duplicate_mask,
    event_ids,
    on_time_events,
    to_micros_array,
    typed_columns,
    valid_events,
)
from tondo.features.definitions.views import FeatureView
from tondo.features.offline.lake import Condition, filter_rows
from tondo.features.offline.tables.added_rows import (
    NotAppendOnly,
    cancel_rewrites,
    check_append_only,
)
from tondo.features.offline.tables.changes import Changes, ReadSnapshot, chain_readers
from tondo.features.online.loading.full_load import event_columns
from tondo.features.online.loading.tail_cells import rechunk_tables
from tondo.features.online.provenance import Version
from tondo.features.values.dtypes import to_arrow


class NewEvents:
    """The events to add to the tail of ``base`` to get the tail of ``version``.

    These are the events that became available between the two cuts, and the backfilled events:
    those loaded after the base's snapshot, but available before its cut. A cell cannot forget an
    event, so NotAppendOnly is raised if one that the base counted no longer counts.

    ``read`` reads the new snapshot, and ``read_changes`` compares it with the base's, for some
    columns and conditions. See ``TableProgress`` for ``is_drained``.
    """

    def __init__(
        self,
        view: FeatureView,
        base: Version,
        version: Version,
        read: ReadSnapshot,
        read_changes: Callable[[Sequence[str], Sequence[Condition]], Changes],
        is_drained: bool = False,
    ) -> None:
        source = view.source
        self._view, self._source, self._base, self._version = view, source, base, version
        self._read, self._columns = read, event_columns(view)
        self._before_base = [Condition(source.available_at, "<", base.cut)]
        before_cut = [Condition(source.available_at, "<", version.cut)]
        changes = read_changes(self._columns, before_cut if is_drained else self._before_base)
        self._changes = cancel_rewrites(changes, source.table)
        self._read_new = self._changes.added
        if not is_drained:
            between_cuts = [Condition(source.available_at, ">=", base.cut), *before_cut]
            read_between = partial(read, self._columns, between_cuts)
            self._read_new = chain_readers([read_between, self._changes.added])

    def touched_rows(self) -> Iterator[pa.Table]:
        """Yields the added and removed rows, and those whose ids they share.

        Only their entities can have changed, even if ``blocks`` raises NotAppendOnly.
        """
        before_cut = [Condition(self._source.available_at, "<", self._version.cut)]
        for rows in rechunk_tables(itertools.chain(self._read_blocks(), self._changes.removed())):
            yield rows
            if self._source.id_columns:
                yield self._find_stored(rows, self._columns, before_cut, self._version)

    def exceeds(self, max_rows: int) -> bool:
        """Whether there are more than ``max_rows`` new rows, counting duplicates."""
        count = 0
        for rows in self._read_blocks():
            count += rows.num_rows
            if count > max_rows:
                return True
        return False

    def has_backfills(self) -> bool:
        """Whether any new row became available before the base's cut."""
        return any(filter_rows(rows, self._before_base).num_rows for rows in self._read_blocks())

    def blocks(self) -> Iterator[pa.Table]:
        """Yields at least one block of events. They may duplicate each other, but not the base."""
        check_append_only(self._changes, self._source.table)
        for events in self._read_blocks():
            if fact_id_columns(self._view):
                self._check_facts(events)
            if self._source.duplicate_window is not None:
                yield self._drop_recent_ids(events, self._source.duplicate_window)
            else:
                yield self._drop_known_ids(events) if self._source.id_columns else events

    def _read_blocks(self) -> Iterator[pa.Table]:
        return self._scan() if self._only_block is None else iter([self._only_block])

    @cached_property
    def _only_block(self) -> pa.Table | None:
        """All new rows if they fit into one block, so that they are read only once."""
        blocks = self._scan()
        first_block = next(blocks)
        return first_block if next(blocks, None) is None else None

    def _scan(self) -> Iterator[pa.Table]:
        tables = self._read_new()
        if (first_table := next(tables, None)) is None:
            types = self._source.columns
            first_table = pa.schema([(n, to_arrow(types[n])) for n in self._columns]).empty_table()
        tables = itertools.chain([first_table], tables)
        return rechunk_tables(on_time_events(rows, self._source) for rows in tables)

    def _check_facts(self, events: pa.Table) -> None:
        # Facts with the same key and timestamp compete, and only backfilled ones can have a rival.
        if filter_rows(events, self._before_base).num_rows:
            raise NotAppendOnly(f"table {self._source.table} has new facts that apply to the past")

    def _drop_known_ids(self, events: pa.Table) -> pa.Table:
        source = self._source
        # Ids rarely repeat, so the first pass reads only the id columns.
        repeats = self._with_ids_of(events, self._find_stored(events, source.id_columns))
        if not repeats.num_rows:
            return events
        # The earliest copy of an event wins, so only a backfilled copy can displace a stored one.
        backfills = filter_rows(repeats, self._before_base)
        key_columns = dict.fromkeys((*source.id_columns, *source.time_columns))
        columns = self._columns if backfills.num_rows else tuple(key_columns)
        counted_events = on_time_events(
            self._find_stored(repeats, columns, self._before_base), source
        )
        rivals = self._with_ids_of(backfills, counted_events)
        if rivals.num_rows:
            is_duplicate = duplicate_mask(pa.concat_tables([counted_events, rivals]), source)
            assert is_duplicate is not None, "every rival repeats an id"
            if not is_duplicate[counted_events.num_rows :].all():
                raise NotAppendOnly("a new row supersedes an online event with the same id")
        return events.filter(pc.invert(self._has_id_in(events, counted_events)))

    def _drop_recent_ids(self, events: pa.Table, window: int) -> pa.Table:
        source = self._source
        later_events = filter_rows(events, [Condition(source.available_at, ">=", self._base.cut)])
        backfills = self._drop_known_backfills(filter_rows(events, self._before_base), window)
        events = pa.concat_tables([backfills, later_events])
        # The previous copy may be a new row that another block drops, so read the new snapshot.
        columns = tuple(dict.fromkeys((*source.identity_columns, source.event_time)))
        copies = self._find_copies(events, columns, self._version, window)
        counted_identities = self._identities(valid_events(copies, source))
        identities = self._identities(events)
        return events.filter(pc.or_(identities.is_null(), pc.is_in(identities, counted_identities)))

    def _drop_known_backfills(self, backfills: pa.Table, window: int) -> pa.Table:
        """Drops duplicates. Raises NotAppendOnly if a row makes a counted event a duplicate."""
        stored = self._find_copies(backfills, self._columns, self._base, window)
        is_duplicate = duplicate_mask(pa.concat_tables([stored, backfills]), self._source)
        if is_duplicate is None:
            return backfills
        if (~is_duplicate[: stored.num_rows]).sum() < valid_events(stored, self._source).num_rows:
            raise NotAppendOnly("a new row supersedes an online event with the same id")
        return backfills.filter(pa.array(~is_duplicate[stored.num_rows :]))

    def _find_copies(
        self, events: pa.Table, columns: Sequence[str], version: Version, window: int
    ) -> pa.Table:
        """Returns a tail's on-time rows with the ids of ``events``, at most a window from them."""
        if not events.num_rows:
            return events.select(columns)
        available_at = self._source.available_at
        times = to_micros_array(events.column(available_at))
        nearby = [
            Condition(available_at, ">=", int(times.min()) - window),
            Condition(available_at, "<", min(int(times.max()) + window + 1, version.cut)),
        ]
        return on_time_events(self._find_stored(events, columns, nearby, version), self._source)

    def _identities(self, rows: pa.Table) -> pa.Array:
        source = self._source
        return composite_ids([*typed_columns(rows, source, source.identity_columns).values()])

    def _find_stored(
        self,
        events: pa.Table,
        columns: Sequence[str],
        where: Sequence[Condition] = (),
        version: Version | None = None,
    ) -> pa.Table:
        """Returns the rows with the ids of ``events`` in a snapshot, by default the base's."""
        if event_ids(events, self._source).null_count == events.num_rows:
            return events.select(columns).slice(0, 0)
        conditions = [*where, *self._id_range(events)]
        read = self._read if version is self._version else self._changes.before
        tables = read(columns, conditions)
        return pa.concat_tables(self._with_ids_of(rows, events) for rows in tables)

    def _id_range(self, events: pa.Table) -> Iterator[Condition]:
        """Yields bounds on the ids. If ids increase over time, they exclude all old files."""
        for name in self._source.id_columns:
            if self._source.columns[name] in ("int", "str"):
                bounds = pc.min_max(events.column(name)).as_py()
                yield Condition(name, ">=", bounds["min"])
                yield Condition(name, "<=", bounds["max"])

    def _with_ids_of(self, rows: pa.Table, other_rows: pa.Table) -> pa.Table:
        return rows.filter(self._has_id_in(rows, other_rows))

    def _has_id_in(self, rows: pa.Table, other_rows: pa.Table) -> pa.Array:
        ids = event_ids(other_rows, self._source).drop_null()
        return pc.is_in(event_ids(rows, self._source), value_set=ids)

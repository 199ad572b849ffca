"""Reads the events that belong in a new version's tail but are not in its base version's tail."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from functools import cached_property, partial

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.fact_rows import fact_id_columns
from tondo.features.algebra.view import duplicate_mask, event_ids, on_time_events
from tondo.features.definitions.views import FeatureView
from tondo.features.offline.added_rows import AddedRows, NotAppendOnly, ReadTables
from tondo.features.offline.events import LakeEvents
from tondo.features.offline.lake import Condition, Lake, filter_rows
from tondo.features.online.full_load import event_columns
from tondo.features.online.store import Version
from tondo.features.online.tail_cells import rechunk_tables


class NewEvents:
    """The events to add to the tail of ``base`` to get the tail of ``version``.

    These are the events that became available between the two cuts, and the backfilled events:
    those loaded after the base's snapshot, but available before its cut. A cell cannot forget an
    event, so NotAppendOnly is raised if one that the base counted no longer counts.
    """

    def __init__(
        self, view: FeatureView, lake: Lake, base: Version, version: Version, pins: ExitStack
    ) -> None:
        source = view.source
        self._view, self._source, self._base = view, source, base
        self._table = LakeEvents(lake, source.table)
        self._columns = event_columns(view)
        self._before_base = [Condition(source.available_at, "<", base.cut)]
        between_cuts = [
            Condition(source.available_at, ">=", base.cut),
            Condition(source.available_at, "<", version.cut),
        ]
        backfills = AddedRows(lake, source.table, self._columns, self._before_base, pins)
        self._readers: list[ReadTables] = [
            partial(self._table.pieces, version.snapshot, self._columns, between_cuts),
            *backfills.between(base.snapshot, version.snapshot),
        ]

    def exceeds(self, max_rows: int) -> bool:
        """Whether there are more than ``max_rows`` new rows, counting duplicates."""
        count = 0
        for rows in self._read_blocks():
            count += rows.num_rows
            if count > max_rows:
                return True
        return False

    def blocks(self) -> Iterator[pa.Table]:
        """Yields at least one block of events. Ids may repeat, but none is in the base's tail."""
        for events in self._read_blocks():
            if fact_id_columns(self._view):
                self._check_facts(events)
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
        tables = (rows for read in self._readers for rows in read())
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
        key_columns = dict.fromkeys((*source.id_columns, source.event_time, source.available_at))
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

    def _find_stored(
        self, events: pa.Table, columns: Sequence[str], where: Sequence[Condition] = ()
    ) -> pa.Table:
        """Returns the rows in the base's snapshot that share an id with one of ``events``."""
        if event_ids(events, self._source).null_count == events.num_rows:
            return self._table.scan(0, columns)
        conditions = [*where, *self._id_range(events)]
        tables = self._table.pieces(self._base.snapshot, columns, conditions)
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

"""Point-in-time joins of stream events with other entities' features.

The online store merges all events within a hop, so it cannot return past feature values. Each head
therefore stores a private copy of its joined views in the checkpoint: a tail from the lake, plus
states updated from the other sources' logs. Those logs are read only up to each event's append
time, which makes the join deterministic.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from itertools import islice

import pyarrow as pa

from tondo.features.algebra.cells import NEVER
from tondo.features.algebra.compiled import to_plain_list
from tondo.features.algebra.entity_keys import lookup_keys
from tondo.features.algebra.interface import ValueAndState
from tondo.features.algebra.layouts import layout_of
from tondo.features.algebra.view import EventRow, ViewAlgebra, to_micros_array
from tondo.features.definitions.join_checks import joined_column
from tondo.features.definitions.joined import join_plan
from tondo.features.definitions.plan import ViewPlan
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.language.previous import uses_previous
from tondo.features.offline.events import open_event_table
from tondo.features.offline.joining.engine import thread_runner
from tondo.features.offline.joining.snapshots import pin_snapshots
from tondo.features.offline.lake import Lake
from tondo.features.offline.outputs import nested_scratch_dir
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.loading.entity_histories import all_histories
from tondo.features.online.loading.full_load import cells_before_cut
from tondo.features.online.provenance import Head, Version
from tondo.features.online.reads.entries import CachedEntity
from tondo.features.online.reads.views import ViewReader
from tondo.features.online.store import Cell
from tondo.features.online.view_ids import view_id
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.generation import (
    HeadJoiner,
    JoinPosition,
    JoinPositions,
    checkpoint_space,
)
from tondo.features.stream.head_filter import IDS_SUFFIX
from tondo.features.stream.latest_events import LatestEvents
from tondo.features.stream.log import EventLog
from tondo.features.stream.previous_joiner import OWN_ROLE, PreviousJoiner
from tondo.features.stream.source_follower import SourceFollower
from tondo.features.stream.states import MAX_CACHED_ENTITIES, StateCache
from tondo.features.stream.tail_ids import TailIdCache
from tondo.features.values.dtypes import to_arrow
from tondo.features.values.keys import key_bytes

LogOpener = Callable[[Source], EventLog]
Unlock = Callable[[], AbstractContextManager[None]]
"""Lets other threads use the processor during a ``with`` block."""
_BATCH_CELLS = 10_000
_PLACEHOLDER_HEADS = (Head(),)


class JoinManager:
    """Manages the joined views for a partition's heads.

    ``tolerance`` is in µs. ``quarantined`` has the partition's failed events, by offset.
    """

    def __init__(
        self,
        checkpoint: Checkpoint,
        lake: Lake,
        tail_ids: TailIdCache,
        open_log: LogOpener,
        tolerance: int,
        partition: int,
        quarantined: Mapping[int, str],
    ) -> None:
        self._partition, self._quarantine_reasons = partition, quarantined
        self._checkpoint, self._lake, self._tolerance = checkpoint, lake, tolerance
        self._tail_ids, self._open_log = tail_ids, open_log
        self._logs: dict[str, EventLog] = {}

    def begin(
        self, algebra: ViewAlgebra, head: Version, unlock: Unlock = nullcontext
    ) -> JoinPositions:
        """Writes the joined views' tails for a new head, and returns the initial read positions.

        The lake is read and aggregated within ``unlock``.
        """
        plans = _joined_view_plans(algebra)
        positions = {plan.role: self._write_tail(plan, head, unlock) for plan in plans}
        if algebra.uses_previous:
            self._write_latest_events(
                algebra.view, head.snapshot, head.cut, checkpoint_space(head), unlock
            )
            positions[OWN_ROLE] = self._position_at(algebra.source, head.cut, head.snapshot)
        return positions

    def create_joiner(
        self, algebra: ViewAlgebra, head: Version, read: JoinPositions
    ) -> HeadJoiner | None:
        """Creates a joiner that resumes at ``read``. Returns None if the view has no joins.

        Raises NotFound if the lake no longer has a tail's snapshot.
        """
        views = [
            self._open_view(plan, head, read[plan.role]) for plan in _joined_view_plans(algebra)
        ]
        joiner = EventJoiner(views, algebra.source) if views else None
        if not algebra.uses_previous:
            return joiner
        view, space = algebra.view, checkpoint_space(head)
        follower = self._follow(view, head, read[OWN_ROLE], f"{space}/followed", is_own=True)
        return PreviousJoiner(view, self._partition, self._checkpoint, space, follower, joiner)

    def _write_tail(self, plan: ViewPlan, head: Version, unlock: Unlock) -> JoinPosition:
        view, source, space = plan.view, plan.view.source, _join_space(plan, head)
        self._checkpoint.drop(_tail_space(space))
        snapshot, folder = open_event_table(source, self._lake).latest(), self._checkpoint.folder
        with (
            pin_snapshots(self._lake, {source.table: snapshot}),
            nested_scratch_dir(folder) as scratch_dir,
        ):
            runner = thread_runner()
            with unlock():
                cells = iter(
                    cells_before_cut(view, self._lake, snapshot, head.cut, scratch_dir, runner)
                )
            batches = iter(lambda: list(islice(cells, _BATCH_CELLS)), [])
            for batch in _read_unlocked(batches, unlock):
                self._checkpoint.save(self._checkpoint.offset(), {_tail_space(space): batch})
            if uses_previous(*view.aggregations.values()) and source.stream is not None:
                self._write_latest_events(view, snapshot, head.cut, space, unlock)
        return self._position_at(source, head.cut, snapshot)

    def _write_latest_events(
        self, view: FeatureView, snapshot: int, cut: int, space: str, unlock: Unlock
    ) -> None:
        latest_events = LatestEvents(view, self._checkpoint, space)
        with nested_scratch_dir(self._checkpoint.folder) as folder:
            histories = all_histories(view, self._lake, snapshot, cut, folder, thread_runner())
            for events in _read_unlocked(histories, unlock):
                latest_events.save_history(events, cut)

    def _position_at(self, source: Source, cut: int, snapshot: int) -> JoinPosition:
        partitions = range(source.partitions if source.stream else 0)
        offsets = tuple(self._log(source).offset_at(partition, cut) for partition in partitions)
        return JoinPosition(cut, snapshot, offsets)

    def _open_view(self, plan: ViewPlan, head: Version, position: JoinPosition) -> JoinedView:
        source, space, follower = plan.view.source, _join_space(plan, head), None
        if source.stream is not None:
            tail = Version(view_id(plan.view), 1, head.cut, source.partitions, position.snapshot)
            follower = self._follow(plan.view, tail, position, space, is_own=False)
        return JoinedView(plan, space, self._checkpoint, follower, position)

    def _follow(
        self,
        view: FeatureView,
        tail: Version,
        position: JoinPosition,
        space: str,
        *,
        is_own: bool,
    ) -> SourceFollower:
        return SourceFollower(
            ViewAlgebra(view),
            tail,
            position,
            log=self._log(view.source),
            lake=self._lake,
            checkpoint=self._checkpoint,
            tail_ids=self._tail_ids,
            space=f"{space}{IDS_SUFFIX}",
            tolerance=self._tolerance,
            own_partition=self._partition if is_own else None,
            quarantined=self._quarantine_reasons,
        )

    def _log(self, source: Source) -> EventLog:
        if source.name not in self._logs:
            self._logs[source.name] = self._open_log(source)
        return self._logs[source.name]


class EventJoiner:
    """Joins a head's events with other views, in log order."""

    def __init__(self, views: Sequence[JoinedView], source: Source) -> None:
        self._views, self._source = views, source

    def __call__(self, events: pa.Table) -> pa.Table:
        """Adds the joined columns to the events."""
        times = to_micros_array(events.column(self._source.available_at)).tolist()
        for view in self._views:
            keys = lookup_keys(view.plan, events)
            for name, column in view.columns(keys, times).items():
                events = events.append_column(name, column)
        return events

    def read(self) -> JoinPositions:
        """Returns the read positions in the joined logs."""
        return {view.plan.role: view.reading for view in self._views}

    def changes(self) -> dict[str, Sequence[Cell]]:
        """Returns the unsaved state changes, grouped by checkpoint space."""
        return {space: cells for view in self._views for space, cells in view.changes().items()}

    def mark_saved(self) -> None:
        """Marks the pending changes as saved to the checkpoint."""
        for view in self._views:
            view.mark_saved()

    def spaces(self) -> set[str]:
        """Returns the checkpoint spaces that the join uses."""
        return {_tail_space(view.space) for view in self._views} | self.changes().keys()


class JoinedView:
    """Looks up a joined view's point-in-time features. Query times must not decrease."""

    def __init__(
        self,
        plan: ViewPlan,
        space: str,
        checkpoint: Checkpoint,
        follower: SourceFollower | None,
        position: JoinPosition,
    ) -> None:
        self.plan, self.space = plan, space
        self._checkpoint, self._follower, self._position = checkpoint, follower, position
        self._reader = ViewReader(plan)
        self._feature_indices = {name: self._reader.names.index(name) for name in plan.features}
        self._states = StateCache(ViewAlgebra(plan.view).slots, checkpoint, f"{space}/states")
        self._version = Version(view_id(plan.view), 1, 0, 1)
        self._entity_cache: dict[bytes, CachedEntity] = {}
        self._latest_events = None
        if uses_previous(*plan.view.aggregations.values()):
            self._latest_events = LatestEvents(plan.view, checkpoint, space)

    @property
    def reading(self) -> JoinPosition:
        """The read position in the source's logs."""
        return self._position if self._follower is None else self._follower.reading

    def columns(self, keys: Sequence[pa.Array], times: Sequence[int]) -> dict[str, pa.Array]:
        """Returns the joined feature columns for ``keys`` as of ``times`` (UTC µs)."""
        pending_rows = deque(self._read_rows_before(times[-1]) if times else ())
        rows = list[Sequence[ValueAndState]]()
        for key, time in zip(map(key_bytes, _row_tuples(keys)), times, strict=True):
            while pending_rows and pending_rows[0].order[1] < time:
                self._apply_row(pending_rows.popleft())
            rows.append(self._reader.null if key is None else self._look_up_values(key, time))
        return {
            joined_column(self.plan.role, name): pa.array(
                [row[index][0] for row in rows], to_arrow(self.plan.dtypes[name])
            )
            for name, index in self._feature_indices.items()
        }

    def changes(self) -> dict[str, Sequence[Cell]]:
        """Returns the unsaved state changes, grouped by checkpoint space."""
        _, states = self._states.settled()
        id_changes = {} if self._follower is None else self._follower.changes()
        latest_events = {} if self._latest_events is None else self._latest_events.changes()
        return {self._states.space: states, **id_changes, **latest_events}

    def mark_saved(self) -> None:
        """Marks the pending changes as saved to the checkpoint."""
        self._states.mark_saved()
        if self._follower is not None:
            self._follower.mark_saved()
        if self._latest_events is not None:
            self._latest_events.mark_saved()
        if len(self._entity_cache) > MAX_CACHED_ENTITIES:
            self._entity_cache.clear()

    def _read_rows_before(self, time: int) -> list[EventRow]:
        if self._follower is None or (events := self._follower.read_events_before(time)) is None:
            return []
        if self._latest_events is not None:
            events = self._latest_events.append_columns(events, self._latest_events.advance(events))
        return self._follower.to_rows(events)

    def _apply_row(self, row: EventRow) -> None:
        self._states.load((row.key,))[row.key].add(row)
        self._states.touched.add(row.key)
        self._entity_cache.pop(row.key, None)

    def _look_up_values(self, key: bytes, time: int) -> Sequence[ValueAndState]:
        entry = self._entity_cache.get(key)
        if entry is None:
            (tail,) = self._checkpoint.get(_tail_space(self.space), [key])
            state, head = self._states.load((key,))[key], None
            if state.newest != NEVER:
                state.settle(state.newest + 1)
                head = state.pack_head()
            cells = EntityCells(self._version, tail, (head,), _PLACEHOLDER_HEADS)
            entry = self._entity_cache[key] = self._reader.decode(cells, time)
        return self._reader.values(entry, time)


def _read_unlocked[Item](items: Iterator[Item], unlock: Unlock) -> Iterator[Item]:
    while True:
        with unlock():
            item = next(items, None)
        if item is None:
            return
        yield item


def _joined_view_plans(algebra: ViewAlgebra) -> Sequence[ViewPlan]:
    plan = join_plan(algebra.source, algebra.columns)
    return () if plan is None else plan.views


def _join_space(plan: ViewPlan, head: Version) -> str:
    """Returns a join's checkpoint space. Erasure expects it to start with the joined view's id."""
    return f"{view_id(plan.view)}/{plan.role} of {checkpoint_space(head)}"


def joined_layouts(algebra: ViewAlgebra) -> dict[str, str]:
    """Returns the layout of each joined view's private tail and states, by role."""
    return {plan.role: layout_of(plan.view) for plan in _joined_view_plans(algebra)}


def _tail_space(space: str) -> str:
    return f"{space}/tail"


def is_id_space(space: str) -> bool:
    """Returns whether a checkpoint space holds the event ids of a head or a joined source."""
    return f"{IDS_SUFFIX}/" in space


def space_belongs_to_head(space: str, head: Version) -> bool:
    """Returns whether a checkpoint space holds a head's states, ids or joined views."""
    head_space = checkpoint_space(head)
    return f"{space}/".startswith(f"{head_space}/") or f" of {head_space}/" in space


def _row_tuples(columns: Sequence[pa.Array]) -> zip[tuple[object, ...]]:
    return zip(*(to_plain_list(column, "") for column in columns), strict=True)

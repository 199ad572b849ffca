"""Manages generations: the streaming state (head) of one view version in one partition."""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

import pyarrow as pa

from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import EventRow, ViewAlgebra, to_micros_array
from tondo.features.batch.tile_updates import TileUpdates
from tondo.features.online.change_list import ChangeList
from tondo.features.online.provenance import Head, Version
from tondo.features.online.store import Cell, OnlineStore
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.classifier import EventBlock
from tondo.features.stream.head_filter import IDS_SUFFIX, HeadFilter
from tondo.features.stream.states import CheckpointChanges, StateCache
from tondo.features.stream.tail_ids import TailIds

MAX_SERVED_VERSIONS = 2
"""The number of published versions that are served: the current and the previous one."""


@dataclass(frozen=True, slots=True)
class JoinPosition:
    """The read position in a joined view's logs, and the lake snapshot for its tail.

    All events appended before ``through`` (UTC µs) have been read. ``offsets`` lists the next
    offset for each partition.
    """

    through: int
    snapshot: int
    offsets: Sequence[int]


type JoinPositions = Mapping[str, JoinPosition]
"""Read positions, by the joined view's role."""


@dataclass(frozen=True, slots=True)
class GenerationProgress:
    """A generation's metadata, saved alongside its states. Timestamps are UTC µs.

    ``newest`` is the latest available_at seen. ``through`` is the watermark: all earlier events are
    included. ``published`` is true once the store has published the version. ``joined`` contains
    the read positions in the joined logs, and ``joined_layouts`` the layouts of the joined views'
    private states, by role.
    """

    version: Version
    newest: int | None
    through: int
    published: bool = False
    joined: JoinPositions = field(default_factory=dict)
    joined_layouts: Mapping[str, str] = field(default_factory=dict)

    def to_data(self) -> dict[str, Any]:
        """Returns the progress as a JSON-serializable dict."""
        data = dataclasses.asdict(self)
        if not self.version.layout:
            del data["version"]["layout"]
        if not self.joined:
            del data["joined"], data["joined_layouts"]
        return data

    @classmethod
    def from_data(cls, data: dict[str, Any]) -> GenerationProgress:
        """Deserializes progress from the dict returned by ``to_data``."""
        join_positions = {
            role: JoinPosition(**position) for role, position in data.get("joined", {}).items()
        }
        return cls(**{**data, "version": Version(**data["version"]), "joined": join_positions})


class HeadJoiner(Protocol):
    """The interface for enriching a head's events with other entities' features."""

    def __call__(self, events: pa.Table) -> pa.Table:
        """Adds the joined columns to events, which must arrive in log order."""
        ...

    def read(self) -> JoinPositions:
        """Returns the read positions in the joined logs."""
        ...

    def changes(self) -> CheckpointChanges:
        """Returns the state changes that have not been checkpointed yet."""
        ...

    def mark_saved(self) -> None:
        """Marks the pending changes as saved to the checkpoint."""
        ...

    def spaces(self) -> Collection[str]:
        """Returns the checkpoint spaces that the join uses."""
        ...


class Generation:
    """Aggregates a partition's accepted events, starting at a version's cutoff time.

    ``excluded_ids`` contains the digests of event ids that are already in the version's tail.
    ``boundary`` is the result of ``head_boundary``.
    """

    def __init__(
        self,
        progress: GenerationProgress,
        algebra: ViewAlgebra,
        checkpoint: Checkpoint,
        excluded_ids: TailIds | None = None,
        joiner: HeadJoiner | None = None,
        boundary: int | None = None,
    ) -> None:
        self._progress = progress
        self.algebra = algebra
        self._joiner = joiner
        self._change_list = ChangeList()
        space = checkpoint_space(progress.version)
        self._states = StateCache(algebra.slots, checkpoint, space)
        self._filter = HeadFilter(
            algebra.source,
            progress.version.cut,
            excluded_ids,
            checkpoint,
            space + IDS_SUFFIX,
            boundary,
        )

    @property
    def version(self) -> Version:
        """The version that the head belongs to."""
        return self._progress.version

    @property
    def progress(self) -> GenerationProgress:
        """The generation's metadata, for the checkpoint."""
        if self._joiner is None:
            return self._progress
        return dataclasses.replace(self._progress, joined=self._joiner.read())

    @property
    def spaces(self) -> set[str]:
        """The checkpoint spaces that the generation uses."""
        join_spaces = () if self._joiner is None else self._joiner.spaces()
        return {self._states.space, *self._filter.changes(), *join_spaces}

    def select(self, block: EventBlock, accepted_events: pa.Table) -> pa.Table:
        """Filters a block's accepted events for this head and adds the joined columns."""
        events = self._filter.select(accepted_events, block.accepted_ids)
        return events if self._joiner is None else self._joiner(events)

    def add(self, partials: TileUpdates, events: pa.Table) -> None:
        """Merges the events' partial aggregates into the entity states.

        After an exception, the states may be inconsistent and the generation must be discarded.
        """
        self._states.apply(partials)
        self._filter.commit()
        self._update_latest_time(events)

    def dry_run_rows(self, rows: Sequence[EventRow]) -> dict[bytes, EntityState]:
        """Applies rows to copies of the entity states as a dry run, and returns the copies.

        Raises the same errors as ``add``.
        """
        current_states = self._states.load({row.key for row in rows})
        states: dict[bytes, EntityState] = {}
        for row in rows:
            state = states.get(row.key) or current_states[row.key]
            state_copy = states[row.key] = EntityState.load(self.algebra.slots, state.dump())
            state_copy.add(row)
            state_copy.settle(state_copy.newest + 1)
            state_copy.pack_head()
            state_copy.dump()
        return states

    def put(self, states: dict[bytes, EntityState], events: pa.Table) -> None:
        """Commits the entity states that ``dry_run_rows`` computed for these events."""
        self._states.load(()).update(states)
        self._states.touched |= states.keys()
        self._filter.commit()
        self._update_latest_time(events)

    def advance_watermark(self, watermark: int) -> None:
        """Records that the head includes all events available before ``watermark``."""
        watermark = max(self._progress.through, watermark)
        self._progress = dataclasses.replace(self._progress, through=watermark)

    def mark_published(self) -> None:
        """Records that the store has published the version."""
        if not self._progress.published:
            self._progress = dataclasses.replace(self._progress, published=True)

    def head(self, offset: int) -> Head:
        """Returns the head's position after processing all events before ``offset``."""
        return Head(offset, self._progress.newest, self._progress.through)

    def settled(self) -> tuple[list[Cell], CheckpointChanges]:
        """Returns the pending online store writes and checkpoint changes for the next flush."""
        cells, states = self._states.settled()
        join_changes = {} if self._joiner is None else self._joiner.changes()
        return cells, {self._states.space: states, **self._filter.changes(), **join_changes}

    def write(self, store: OnlineStore, partition: int, cells: list[Cell], offset: int) -> None:
        """Writes settled cells to the head, and lists their entities for the caches."""
        pages = self._change_list.append((key for key, _ in cells), offset)
        store.write_head(self.version, partition, [*cells, *pages], self.head(offset))

    def mark_saved(self) -> None:
        """Marks the flushed states as saved to the checkpoint."""
        self._states.mark_saved()
        self._filter.mark_saved()
        if self._joiner is not None:
            self._joiner.mark_saved()

    def _update_latest_time(self, events: pa.Table) -> None:
        if events.num_rows:
            latest_time = int(
                to_micros_array(events.column(self.algebra.source.available_at)).max()
            )
            previous_time = self._progress.newest
            latest_time = latest_time if previous_time is None else max(previous_time, latest_time)
            self._progress = dataclasses.replace(self._progress, newest=latest_time)


def checkpoint_space(version: Version) -> str:
    """Returns the checkpoint space for a generation's states, unique per build attempt."""
    return f"{version.view}/{version.number}.{version.cut}.{version.snapshot}"


def is_retired(progress: GenerationProgress, published_versions: Sequence[Version]) -> bool:
    """Returns whether the generation's version will never be served again.

    ``published_versions`` lists the store's versions, newest first. An unpublished version is still
    being built if its number exceeds all published numbers. Otherwise its build has failed.
    """
    version = progress.version
    if version in published_versions:
        return version not in published_versions[:MAX_SERVED_VERSIONS]
    return progress.published or any(version.number <= other.number for other in published_versions)


def versions_without_head(
    published_versions: Sequence[Version], built_versions: Collection[Version], partition: int
) -> list[Version]:
    """Returns the served versions whose head has not been built for this partition."""
    served_versions = published_versions[:MAX_SERVED_VERSIONS]
    return [v for v in served_versions if partition < v.partitions and v not in built_versions]

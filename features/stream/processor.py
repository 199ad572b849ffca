"""Computes view heads from one log partition and writes its events to the lake.

The processor's state is a deterministic function of the log. A flush writes to the online store
first, then saves the state and offset to the checkpoint. After a crash, the processor replays the
log from the checkpoint and produces identical writes.

The processor never calls a Python function. Views that do have heads with their own offsets, which
follow it in the background (see ``function_heads``).
"""

from __future__ import annotations

import logging
from bisect import bisect_left
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from functools import partial
from operator import attrgetter
from typing import Any, NoReturn

import pyarrow as pa

from tondo.features.algebra.layouts import algebra_for_layout, layout_of
from tondo.features.algebra.view import ViewAlgebra, event_ids
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView, joined_views
from tondo.features.durations import DAY, FOREVER
from tondo.features.errors import NotFound, TondoError, Unavailable
from tondo.features.offline.lake import Lake, add_lateness_columns
from tondo.features.online.function_use import event_functions
from tondo.features.online.provenance import Version
from tondo.features.online.store import OnlineStore
from tondo.features.online.view_ids import view_id
from tondo.features.stream import checkpoint_metadata as metadata
from tondo.features.stream.attempts import AttemptFile
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.classifier import EventBlock, EventClassifier
from tondo.features.stream.conflicts import ConflictFinder
from tondo.features.stream.duplicate_window import SameTimeCopies
from tondo.features.stream.fair_lock import FairLock
from tondo.features.stream.function_heads.backlog import PartitionHistory
from tondo.features.stream.function_heads.head import ProcessorResources
from tondo.features.stream.function_heads.lifecycle import FunctionHeads
from tondo.features.stream.generation import (
    Generation,
    GenerationProgress,
    is_retired,
    versions_without_head,
)
from tondo.features.stream.head_filter import head_boundary
from tondo.features.stream.ids import IDS_SPACE as IDS
from tondo.features.stream.ids import SeenIds, id_digests
from tondo.features.stream.joins import (
    JoinManager,
    LogOpener,
    Unlock,
    joined_layouts,
    space_belongs_to_head,
)
from tondo.features.stream.landing import BLOCK, PartitionLakeWriter
from tondo.features.stream.log import MIN_TIMESTAMP, Event, EventLog, first_retained_offset
from tondo.features.stream.replay import (
    STORAGE_ERRORS,
    HeadBuilder,
    failure_reason,
    read_expired_blocks,
)
from tondo.features.stream.shared_tiles import SharedTiles
from tondo.features.stream.snapshots import CheckpointSnapshots
from tondo.features.stream.source_follower import Missed
from tondo.features.stream.tail_ids import IndexDraft, TailIdCache

_FUNCTION_TIMEOUT_S = 240.0
"""How long callers wait for Python functions. Calls to a stream worker time out a little later."""

_log = logging.getLogger("tondo.stream")


class StreamProcessor:
    """Processes one partition of a source's stream. Run only one processor per partition.

    ``views`` lists the views that read the source. ``future_tolerance`` is in µs. ``open_log``
    opens the logs of joined sources. Without ``functions_in_background``, views that call Python
    functions only advance once a caller waits for them. ``on_close`` lets the caller close logs.

    Raises DefinitionError if the source cannot be streamed. Storage errors propagate, and the next
    call resumes from the checkpoint.
    """

    def __init__(
        self,
        source: Source,
        views: Sequence[FeatureView],
        partition: int,
        *,
        log: EventLog,
        checkpoint: Checkpoint,
        store: OnlineStore,
        lake: Lake,
        future_tolerance: int = DAY,
        snapshots: CheckpointSnapshots | None = None,
        open_log: LogOpener | None = None,
        functions_in_background: bool = True,
        on_close: Callable[[], None] = lambda: None,
    ) -> None:
        add_lateness_columns(source, lake)
        self._on_close = on_close
        self._lock = FairLock()
        self._source = source
        self._snapshots = snapshots
        self._partition = partition
        self._partition_name = f"{source.stream}/{partition}"
        self._log = log
        self._checkpoint = checkpoint
        self._store = store
        self._lake = lake
        self._algebras = {view_id(view): ViewAlgebra(view) for view in views}
        function_views = {view_id(view) for view in views if event_functions(view)}
        self._inline_algebras = {
            view: algebra for view, algebra in self._algebras.items() if view not in function_views
        }
        self._tiles = {algebra: SharedTiles(algebra) for algebra in self._algebras.values()}
        self._reordered_algebras: dict[tuple[str, str], ViewAlgebra] = {}
        self._tail_ids = TailIdCache(lake, checkpoint.folder)
        self._quarantine_reasons: dict[int, str] = {}
        open_other_log = open_log or _raise_log_not_open
        self._join_manager = JoinManager(
            checkpoint,
            lake,
            self._tail_ids,
            lambda other: log if other.name == source.name else open_other_log(other),
            future_tolerance,
            partition,
            self._quarantine_reasons,
        )
        self._attempt_file = AttemptFile(checkpoint.folder / "attempt")
        self._head_builder = HeadBuilder(
            checkpoint, self._attempt_file, self._read_block, STORAGE_ERRORS
        )
        self._classifier = EventClassifier(
            source, partition, tolerance=future_tolerance, quarantined=self._quarantine_reasons
        )
        conflict_finder = ConflictFinder(source, partition, log, lake, self._classifier)
        self._lake_writer = PartitionLakeWriter(
            source, partition, lake, self._read_block, conflict_finder
        )
        self._unbuildable_versions: set[Version] = set()
        self._oldest_flushed_time: int | None = None
        self._oldest_unflushed_time: int | None = None
        metadata.check_columns(checkpoint, source)
        self._column_metadata = metadata.encode_column_metadata(checkpoint, source)
        self._load()
        self._landing_progress = self._lake_writer.marked(
            metadata.load_landing_progress(checkpoint, self.offset)
        )
        self._snapshot_quarantine_count = 0
        self._function_heads = FunctionHeads(
            function_views, self._share_resources(), in_background=functions_in_background
        )
        self.flush()

    @property
    def source(self) -> Source:
        """The definition of the source being processed."""
        return self._source

    @property
    def waits_for_appends(self) -> bool:
        """Whether events depend on appends that may still be running.

        This includes their own partition: if a writer's clock is behind, its events get the time of
        the last append, and ``previous()`` orders them together with that append's events.
        """
        uses_previous = any(algebra.uses_previous for algebra in self._algebras.values())
        return uses_previous or any(join.view.source.stream for join in joined_views(self._source))

    @property
    def offset(self) -> int:
        """The offset of the next event to read."""
        return self._outcome_counts.offset

    def step(self, limit: int = BLOCK, before: int = FOREVER) -> int:
        """Processes up to ``limit`` events and returns the number processed.

        Events appended at or after ``before`` (UTC µs) are deferred to a later step.
        """
        with self._lock:
            self._recover()
            events = self._log.read(self._partition, self.offset, limit)
            if events and events[-1].appended_at >= before:
                events = events[: bisect_left(events, before, key=attrgetter("appended_at"))]
            if events:
                end = events[-1].offset + 1
                if self._oldest_unflushed_time is None:
                    self._oldest_unflushed_time = events[0].appended_at
                self._attempt_file.begin(end)
                is_suspect = self.offset < self._attempt_file.suspect_end_offset()
                if is_suspect or not self._run_or_roll_back(lambda: self._process(events)):
                    self._process_one_by_one(end)
            return len(events)

    def flush(self, through: int | None = None) -> None:
        """Writes pending updates to the online store and saves the checkpoint.

        ``through`` is a watermark in UTC µs: the caller guarantees that all earlier events have
        been read.
        """
        with self._lock:
            self._recover()
            end = self.offset
            if not self._run_or_roll_back(lambda: self._flush(through)):
                self._process_one_by_one(end)
                self._flush(through)
            self._function_heads.follow(end, max(self._watermarks(through), default=MIN_TIMESTAMP))

    def catch_up(self, offset: int, through: int, *, wait: bool = True) -> int:
        """Processes all events before ``offset``, flushes, and returns the current offset.

        With ``wait``, also calls ``wait_for_functions``. Raises NotFound if the log does not
        contain those events.
        """
        with self._lock:
            self._recover()
        while self.offset < offset:
            if not self.step(min(BLOCK, offset - self.offset)):
                raise NotFound(
                    f"event {offset - 1} not found in {self._partition_name}",
                    f"Use an offset up to {self._log.end(self._partition)}.",
                )
        self.flush(through)
        if wait:
            self.wait_for_functions()
        return self.offset

    def wait_for_functions(self, timeout_s: float = _FUNCTION_TIMEOUT_S) -> None:
        """Waits until each view that calls Python functions reaches the last flush, or fails.

        Safe to call from another thread. ``stats`` lists the views that are still behind.
        """
        self._function_heads.wait(timeout_s)

    def wait_for_head(self, version: Version, timeout_s: float = _FUNCTION_TIMEOUT_S) -> None:
        """Waits for a head that calls Python functions. Safe to call from another thread.

        Raises Unavailable if a function cannot run, or is too slow.
        """
        self._function_heads.wait_until_ready(version, timeout_s)

    def land(self) -> int:
        """Writes the processed events to the lake and returns the number of rows added."""
        with self._lock:
            self.flush()
            if len(self._quarantine_reasons) > self._snapshot_quarantine_count:
                # A processor on another node must not count the lake's dead letters.
                self.snapshot()
                self._snapshot_quarantine_count = len(self._quarantine_reasons)
            progress, row_count = self._lake_writer.land(self._landing_progress, self.offset)
            if progress != self._landing_progress:
                self._checkpoint.save(self.offset, {}, metadata.encode_landing_metadata(progress))
                self._landing_progress = progress
            return row_count

    def draft_id_index(self, version: Version) -> IndexDraft | None:
        """Returns the indexing that ``start_head`` would do, for another thread to do first.

        Use one draft at a time. Raises NotFound like ``start_head``.
        """
        with self._lock:
            self._check_feeds(version)
            return self._tail_ids.draft(self._source, version)

    def start_head(
        self, version: Version, draft: IndexDraft | None = None, *, wait: bool = True
    ) -> None:
        """Builds a version's head from the events since its cutoff, unless the head exists.

        Commits a built ``draft`` first. With ``wait``, also calls ``wait_for_head``. Raises
        NotFound if this processor does not compute the version's view.
        """
        self._check_feeds(version)
        with self._lock:
            if draft is not None:
                draft.commit()
            self._recover()
            if version not in self._generations and self._partition < version.partitions:
                if version.view in self._inline_algebras:
                    self._drop_failed_attempts(version)
                    self._generations[version] = self._build_head(version)
                else:
                    self._function_heads.add(version)
            self.flush()
        if wait:
            self.wait_for_head(version)

    def backlog(self) -> int:
        """Returns the number of unread events in the partition."""
        with self._lock:
            return max(0, self._log.end(self._partition) - self.offset)

    def snapshot(self) -> int:
        """Copies the checkpoint to shared storage and returns the copy's offset.

        Safe to call from another thread, except during ``close``.
        """
        return 0 if self._snapshots is None else self._snapshots.take(self._checkpoint)

    def stats(self) -> dict[str, Any]:
        """Returns cumulative event counts and progress. Times are UTC µs.

        ``oldest`` is the append time of the first event in the last flush.
        """
        with self._lock:
            self._recover()
            return {
                "stream": self._source.stream,
                "partition": self._partition,
                "read": self._outcome_counts.read,
                **self._outcome_counts.outcomes,
                "offset": self.offset,
                "landed": self._landing_progress.committed_offset,
                "newest": self._outcome_counts.newest,
                "oldest": self._oldest_flushed_time,
                "rejected_after_copy": self._outcome_counts.rejected_after_copy,
                "quarantined": len(self._quarantine_reasons),
                "generations": [g.progress.to_data() for g in self._generations.values()],
                **({"lagging_views": lags} if (lags := self._function_heads.lags()) else {}),
            }

    def close(self) -> None:
        """Closes the checkpoint, so that another processor can take over the partition."""
        with self._lock:
            self._function_heads.close()
            self._checkpoint.close()
            self._on_close()

    def _share_resources(self) -> ProcessorResources:
        history = PartitionHistory(
            source=self._source,
            partition=self._partition,
            log=self._log,
            lake=self._lake,
            checkpoint=self._checkpoint,
            classifier=self._classifier,
            landed_offset=lambda: self._landing_progress.rows,
        )
        return ProcessorResources(
            lock=self._lock,
            history=history,
            store=self._store,
            begin_head=self._begin_head,
            create_generation=self._create_generation,
            restore=self._restore,
        )

    def _check_feeds(self, version: Version) -> None:
        if version.view not in self._algebras:
            raise NotFound(
                f"stream {self._source.stream} does not feed view {version.view}",
                "Apply the view's definition first.",
            )

    def _load(self) -> None:
        """Restores the state from the checkpoint. Unflushed events will be read again."""
        self._needs_reload = True
        self._skip_poison_event()
        self._outcome_counts = metadata.load_outcome_counts(
            self._checkpoint, first_retained_offset(self._log, self._partition)
        )
        self._seen_ids = SeenIds(self._checkpoint)
        self._same_time_copies = SameTimeCopies(
            self._source, self._partition, self._log, self._classifier
        )
        saved_reasons = metadata.load_quarantine(self._checkpoint)
        self._quarantine_reasons.clear()
        self._quarantine_reasons |= saved_reasons
        self._unsaved_quarantine: dict[int, str] = {}
        self._generations = {
            progress.version: generation
            for progress in metadata.load_progress(self._checkpoint)
            if progress.version.view in self._inline_algebras
            and (generation := self._restore(progress)) is not None
        }
        self._last_saved_state: Any = None
        self._oldest_flushed_time = self._oldest_unflushed_time = None
        self._needs_reload = False

    def _skip_poison_event(self) -> None:
        """Skips the poison event, if one has repeatedly crashed the processor."""
        attempt = self._attempt_file.last(self._checkpoint.offset())
        if attempt.poison_offset is not None:
            _log.error(
                "%s: event %s: %s", self._partition_name, attempt.offset, attempt.skip_reason
            )
            self._checkpoint.save(self._checkpoint.offset(), metadata.poison_event_changes(attempt))
            self._attempt_file.clear_suspect()

    def _recover(self) -> None:
        if self._needs_reload:
            self._load()

    def _algebra_for(self, version: Version) -> ViewAlgebra:
        """Returns the algebra for a version's head, which must have the layout of its tail."""
        algebra, key = self._algebras[version.view], (version.view, version.layout)
        if version.layout in ("", layout_of(algebra.view)):
            return algebra
        if key not in self._reordered_algebras:
            algebra = algebra_for_layout(algebra.view, version.layout)
            self._reordered_algebras[key], self._tiles[algebra] = algebra, SharedTiles(algebra)
        return self._reordered_algebras[key]

    def _create_generation(self, progress: GenerationProgress) -> Generation:
        version = progress.version
        algebra = self._algebra_for(version)
        excluded_ids = self._tail_ids.open(self._source, version)
        joiner = self._join_manager.create_joiner(algebra, version, progress.joined)
        boundary = head_boundary(self._lake, algebra.source, version)
        return Generation(progress, algebra, self._checkpoint, excluded_ids, joiner, boundary)

    def _restore(self, progress: GenerationProgress) -> Generation | None:
        """Restores a saved generation, or returns None if it must be rebuilt."""
        if progress.joined_layouts != joined_layouts(self._algebras[progress.version.view]):
            return None
        try:
            return self._create_generation(progress)
        except NotFound:
            if not (progress.joined or self._source.is_hybrid):
                raise
            return None

    def _run_or_roll_back(self, operation: Callable[[], None]) -> bool:
        """Calls ``operation``. If processing an event fails, rolls back and returns False."""
        try:
            operation()
        except STORAGE_ERRORS as error:
            self._invalidate(error)
            raise
        except Exception as error:
            _log.warning("failed to process an event in %s", self._partition_name, exc_info=error)
            self._load()
            return False
        return True

    def _invalidate(self, error: Exception) -> None:
        """Invalidates the in-memory state after an error, forcing a reload from the checkpoint.

        Only a MemoryError counts as a crash caused by the current event.
        """
        self._needs_reload = True
        if not isinstance(error, MemoryError):
            self._attempt_file.end()

    def _process(self, events: Sequence[Event]) -> None:
        block = self._classify(events)
        accepted_events = block.accepted_events
        for view, algebra in self._inline_algebras.items():
            partials = None if algebra.is_joined else self._tiles[algebra].updates(accepted_events)
            for generation in self._generations_for(view):
                head_events = self._select_events(generation, block, accepted_events)
                if head_events is None:
                    continue
                tiles = self._tiles[generation.algebra]
                is_reordered = generation.algebra is not algebra
                if partials is None or head_events is not accepted_events or is_reordered:
                    generation.add(tiles.updates(head_events), head_events)
                else:
                    generation.add(partials, head_events)
        self._outcome_counts.add(block)

    def _select_events(
        self, generation: Generation, block: EventBlock, accepted_events: pa.Table
    ) -> pa.Table | None:
        """Selects the events for a generation. Returns None if the generation must be rebuilt."""
        try:
            return generation.select(block, accepted_events)
        except Missed as error:
            _log.warning(
                "%s: rebuilding %s: %s", self._partition_name, generation.version.view, error
            )
            del self._generations[generation.version]
            return None

    def _process_one_by_one(self, end: int) -> None:
        """Processes events individually up to ``end``, quarantining failures as malformed."""
        try:
            while self.offset < end:
                limit = min(BLOCK, end - self.offset)
                for event in self._log.read(self._partition, self.offset, limit):
                    self._process_event(event)
        except Exception as error:
            self._invalidate(error)
            raise

    def _process_event(self, event: Event) -> None:
        block = self._classify([event])
        try:
            with self._attempt_file.isolate(event.offset):
                states = self._dry_run_event(block)
        except STORAGE_ERRORS:
            raise
        except Exception as error:
            self._seen_ids.discard_block(block)
            self._quarantine_reasons[event.offset] = self._unsaved_quarantine[event.offset] = (
                failure_reason(error)
            )
            block, states = self._classify([event]), []
        for generation, new_states, events in states:
            generation.put(new_states, events)
        self._outcome_counts.add(block)

    def _dry_run_event(self, block: EventBlock) -> list[tuple[Generation, Any, Any]]:
        """Computes each generation's states for a one-event block, without storing them."""
        accepted_events, states = block.accepted_events, []
        for view, algebra in self._inline_algebras.items():
            if not algebra.is_joined:
                list(algebra.rows(accepted_events))
            for generation in self._generations_for(view):
                events = self._select_events(generation, block, accepted_events)
                if events is None:
                    continue
                new_states = generation.dry_run_rows(list(generation.algebra.rows(events)))
                states.append((generation, new_states, events))
        return states

    def _generations_for(self, view: str) -> list[Generation]:
        return [g for version, g in self._generations.items() if version.view == view]

    def _classify(self, events: Sequence[Event]) -> EventBlock:
        """Assigns an outcome to each event and marks duplicates."""
        if self._source.duplicate_window is not None:
            return self._same_time_copies.classify(events)
        block = self._classifier(events)
        if not self._source.id_columns:
            return block
        return self._seen_ids.mark_duplicates(
            block, id_digests(event_ids(block.events, self._source))
        )

    def _read_block(self, offset: int, limit: int) -> EventBlock | None:
        events = self._log.read(self._partition, offset, limit)
        return self._classify(events) if events else None

    def _watermarks(self, watermark: int | None) -> list[int]:
        return [time for time in (watermark, self._outcome_counts.newest) if time is not None]

    def _flush(self, watermark: int | None) -> None:
        self._reconcile_heads()
        times = self._watermarks(watermark)
        for generation in self._generations.values():
            generation.advance_watermark(max([generation.version.cut, *times]))
        generations = list(self._generations.values())
        meta = (
            metadata.encode_flush_metadata(self._outcome_counts, [g.progress for g in generations])
            | self._column_metadata
        )
        if self._last_saved_state == (self.offset, meta):
            self._oldest_flushed_time = None
            return
        # Serialize all states first, so that a serialization error cannot cause a partial write.
        pending_writes = [(generation, *generation.settled()) for generation in generations]
        changes: dict[str, Any] = {}
        for generation, cells, states in pending_writes:
            generation.write(self._store, self._partition, cells, self.offset)
            changes |= states
        if self._source.duplicate_window is None:
            changes[IDS] = self._seen_ids.changes()
        changes[metadata.QUARANTINE_SPACE] = metadata.quarantine_changes(self._unsaved_quarantine)
        self._checkpoint.save(
            self.offset, changes, meta | metadata.encode_landing_metadata(self._landing_progress)
        )
        self._seen_ids.mark_saved()
        self._unsaved_quarantine.clear()
        for generation in generations:
            generation.mark_saved()
        self._last_saved_state = (self.offset, meta)
        self._oldest_flushed_time, self._oldest_unflushed_time = self._oldest_unflushed_time, None
        self._drop_unused_spaces()

    def _reconcile_heads(self) -> None:
        """Builds heads for newly published versions and drops the heads of retired versions."""
        self._function_heads.reconcile()
        for view in self._inline_algebras:
            published_versions = self._store.versions(view)
            for generation in self._generations_for(view):
                if generation.version in published_versions:
                    generation.mark_published()
                if is_retired(generation.progress, published_versions):
                    del self._generations[generation.version]
            for version in versions_without_head(
                published_versions, self._generations, self._partition
            ):
                if version not in self._unbuildable_versions:
                    self._try_build_head(version)

    def _try_build_head(self, version: Version) -> None:
        """Builds a head and logs any failure. Permanent failures are not retried."""
        try:
            self._generations[version] = self._build_head(version)
        except TondoError as error:
            if not isinstance(error, Unavailable):
                self._unbuildable_versions.add(version)
            _log.error(
                "cannot build the head for view %s, version %s",
                version.view,
                version.number,
                exc_info=error,
            )

    def _begin_head(self, version: Version, unlock: Unlock = nullcontext) -> GenerationProgress:
        # States left by an earlier attempt at the same version must not be counted again.
        for space in self._checkpoint.spaces():
            if space_belongs_to_head(space, version):
                self._checkpoint.drop(space)
        join_positions = self._join_manager.begin(self._algebras[version.view], version, unlock)
        layouts = joined_layouts(self._algebras[version.view])
        return GenerationProgress(
            version, None, version.cut, joined=join_positions, joined_layouts=layouts
        )

    def _build_head(self, version: Version) -> Generation:
        create_generation = partial(self._create_generation, self._begin_head(version))
        first_offset = first_retained_offset(self._log, self._partition)
        read_expired = partial(
            read_expired_blocks,
            self._lake,
            self._source,
            self._partition,
            version.cut,
            first_offset,
        )
        start = self._log.offset_at(self._partition, version.cut)
        return self._head_builder.head(
            version.view, create_generation, start, self.offset, read_expired
        )

    def _drop_failed_attempts(self, version: Version) -> None:
        """Drops generations left over from failed builds of the same version number."""
        for progress in [generation.progress for generation in self._generations_for(version.view)]:
            if progress.version.number == version.number and not progress.published:
                del self._generations[progress.version]

    def _drop_unused_spaces(self) -> None:
        """Removes the states of generations that no longer exist."""
        live_spaces = {
            *([IDS] if self._source.duplicate_window is None else []),
            metadata.QUARANTINE_SPACE,
            metadata.SKIPPED_SPACE,
            *(space for g in self._generations.values() for space in g.spaces),
        }
        for space in self._checkpoint.spaces():
            if space not in live_spaces and not self._function_heads.uses_space(space):
                self._checkpoint.drop(space)
        if self._function_heads.are_open:
            self._tail_ids.remove_unused()


def _raise_log_not_open(source: Source) -> NoReturn:
    raise NotFound(
        f"the log for source {source.name} is not open", "Pass open_log= to StreamProcessor."
    )

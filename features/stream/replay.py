"""Builds a head by replaying the log from a version's cutoff to the processor's offset."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from itertools import chain

import numpy as np

from tondo.features.algebra.view import event_ids, to_micros_array
from tondo.features.batch.tile_updates import tile_updates
from tondo.features.definitions.sources import Source
from tondo.features.errors import Conflict, DamagedData, NotFound, Unavailable
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN, Condition, Lake
from tondo.features.stream.attempts import AttemptFile
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.checkpoint_metadata import load_skipped_offsets
from tondo.features.stream.classifier import ACCEPTED, EventBlock, truncate_reason
from tondo.features.stream.generation import Generation
from tondo.features.stream.ids import id_digests
from tondo.features.stream.landing import BLOCK, BlockReader

STORAGE_ERRORS = (Unavailable, Conflict, DamagedData, NotFound, OSError, MemoryError)
"""Infrastructure errors, which are not caused by a bad event and can be retried."""
_log = logging.getLogger("tondo.stream")


class HeadBuilder:
    """Backfills new heads with the events that a processor has already read.

    The given storage error types are re-raised instead of being blamed on an event.
    """

    def __init__(
        self,
        checkpoint: Checkpoint,
        attempts: AttemptFile,
        read_block: BlockReader,
        storage_errors: tuple[type[BaseException], ...],
    ) -> None:
        self._checkpoint = checkpoint
        self._attempts = attempts
        self._read_block = read_block
        self._storage_errors = storage_errors

    def head(
        self,
        view: str,
        create_generation: Callable[[], Generation],
        start: int,
        end: int,
        read_expired: Callable[[int], Iterator[EventBlock]],
    ) -> Generation:
        """Builds a view's generation from the events with offsets in [start, end).

        Events that fail to compute are skipped. They remain in the lake because they were accepted
        before the view existed. ``read_expired`` takes a block size and yields the events that have
        expired from the log.
        """
        skipped_offsets = load_skipped_offsets(self._checkpoint, view)
        is_suspect = start < self._attempts.suspect_end_offset(view)
        self._attempts.begin(end, view)

        def iter_blocks(limit: int) -> Iterator[EventBlock]:
            expired_skips = {offset for offset in skipped_offsets if offset < start}
            expired_blocks = (
                block
                for block in read_expired(1 if expired_skips else limit)
                if block.end - 1 not in expired_skips
            )
            return chain(expired_blocks, self._blocks(start, end, limit, skipped_offsets))

        generation = (
            None if is_suspect else self._replay_blocks(create_generation(), iter_blocks(BLOCK))
        )
        if generation is None:
            generation = self._replay_one_by_one(create_generation(), iter_blocks(1))
        self._attempts.clear(view)
        self._attempts.begin(end)
        return generation

    def _replay_blocks(
        self, generation: Generation, blocks: Iterator[EventBlock]
    ) -> Generation | None:
        """Adds the blocks' accepted events to a generation. Returns None if any event fails."""
        try:
            for block in blocks:
                events = generation.select(block, block.accepted_events)
                generation.add(tile_updates(generation.algebra, events), events)
            generation.settled()
        except self._storage_errors:
            raise
        except Exception:
            return None
        return generation

    def _replay_one_by_one(
        self, generation: Generation, blocks: Iterator[EventBlock]
    ) -> Generation:
        """Adds single-event blocks to a generation, skipping events that fail."""
        for block in blocks:
            events = generation.select(block, block.accepted_events)
            try:
                with self._attempts.isolate(block.end - 1):
                    states = generation.dry_run_rows(list(generation.algebra.rows(events)))
            except self._storage_errors:
                raise
            except Exception as error:
                view, offset = generation.version.view, block.end - 1
                _log.warning("view %s skipped event %s: %s", view, offset, failure_reason(error))
                states, events = {}, events.slice(0, 0)  # it still makes later copies duplicates
            generation.put(states, events)
        return generation

    def _blocks(
        self, start: int, end: int, limit: int, skipped_offsets: frozenset[int]
    ) -> Iterator[EventBlock]:
        """Yields blocks of classified events, excluding the skipped offsets."""
        for stop in [*sorted(offset for offset in skipped_offsets if start <= offset < end), end]:
            while start < stop:
                block = self._read_block(start, min(limit, stop - start))
                if block is None:
                    return
                yield block
                start = block.end
            start = stop + 1


def failure_reason(error: Exception) -> str:
    """Formats the dead letter reason for an event that cannot be computed."""
    return truncate_reason(f"cannot be computed: {type(error).__name__}: {error}")


def read_expired_blocks(
    lake: Lake, source: Source, partition: int, start_time: int, first_log_offset: int, limit: int
) -> Iterator[EventBlock]:
    """Yields accepted events from the lake that have expired from the log.

    Selects events with offsets below ``first_log_offset`` that became available at or after
    ``start_time`` (UTC µs). All matches are loaded into memory, then yielded in log order in blocks
    of up to ``limit``.
    """
    if first_log_offset == 0 or source.table not in lake.tables():
        return
    columns = [*source.columns, PARTITION_COLUMN, OFFSET_COLUMN]
    conditions = [
        Condition(PARTITION_COLUMN, "==", partition),
        Condition(OFFSET_COLUMN, "<", first_log_offset),
        Condition(source.available_at, ">=", start_time),
    ]
    expired_events = lake.scan(source.table, columns=columns, where=conditions).sort_by(
        OFFSET_COLUMN
    )
    for start in range(0, expired_events.num_rows, limit):
        events = expired_events.slice(start, limit)
        outcomes = np.full(events.num_rows, ACCEPTED, dtype=np.int8)
        end = events.column(OFFSET_COLUMN)[-1].as_py() + 1
        latest_time = int(to_micros_array(events.column(source.available_at))[-1])
        ids = id_digests(event_ids(events, source)) if source.id_columns else None
        yield EventBlock(events, outcomes, {}, end, latest_time, ids)

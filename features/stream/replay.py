"""Builds a head from the log, from a version's cut up to the processor's offset."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from itertools import chain

import numpy as np

from tondo.features.algebra.view import event_ids, micros
from tondo.features.batch.shares import tile_updates
from tondo.features.definitions.sources import Source
from tondo.features.offline.lake import OFFSET, PARTITION, Condition, Lake
from tondo.features.stream.attempts import AttemptFile
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.checkpoint_metadata import load_skipped_offsets
from tondo.features.stream.generation import Generation
from tondo.features.stream.ids import id_digests
from tondo.features.stream.landing import BLOCK, BlockReader
from tondo.features.stream.screen import ACCEPTED, Block, truncate_reason

_log = logging.getLogger("tondo.stream")


class Replay:
    """Fills heads with events that were already read; each processor has one.

    ``storage`` are errors that are not caused by an event; they are raised.
    """

    def __init__(
        self,
        checkpoint: Checkpoint,
        attempts: AttemptFile,
        judge: BlockReader,
        storage: tuple[type[BaseException], ...],
    ) -> None:
        self._checkpoint = checkpoint
        self._attempts = attempts
        self._judge = judge
        self._storage = storage

    def head(
        self,
        view: str,
        new: Callable[[], Generation],
        start: int,
        end: int,
        removed: Callable[[int], Iterator[Block]],
    ) -> Generation:
        """A new generation of a view with its events from ``start`` up to ``end``.

        Events that cannot be computed are left out of the head. They stay in the lake, because they
        were accepted before this view existed. ``removed`` returns the generation's events that the
        log no longer has, in blocks of limited size.
        """
        skipped = load_skipped_offsets(self._checkpoint, view)
        is_suspect = start < self._attempts.suspect_until(view)
        self._attempts.begin(end, view)

        def blocks(limit: int) -> Iterator[Block]:
            lost = {offset for offset in skipped if offset < start}
            earlier = (b for b in removed(1 if lost else limit) if b.end - 1 not in lost)
            return chain(earlier, self._blocks(start, end, limit, skipped))

        generation = None if is_suspect else self._fill(new(), blocks(BLOCK))
        if generation is None:
            generation = self._fill_one_by_one(new(), blocks(1))
        self._attempts.clear(view)
        self._attempts.begin(end)
        return generation

    def _fill(self, generation: Generation, blocks: Iterator[Block]) -> Generation | None:
        """Adds the blocks' accepted events to a generation. Returns None if any event fails."""
        try:
            for block in blocks:
                events = generation.select(block, block.accepted)
                generation.add(tile_updates(generation.algebra, events), events)
            generation.settled()
        except self._storage:
            raise
        except Exception:
            return None
        return generation

    def _fill_one_by_one(self, generation: Generation, blocks: Iterator[Block]) -> Generation:
        """Adds single-event blocks to a generation, skipping events that fail."""
        for block in blocks:
            events = generation.select(block, block.accepted)
            try:
                with self._attempts.isolate(block.end - 1):
                    states = generation.try_rows(list(generation.algebra.rows(events)))
            except self._storage:
                raise
            except Exception as error:
                view, offset = generation.version.view, block.end - 1
                _log.warning("view %s skipped event %s: %s", view, offset, failure_reason(error))
                continue
            generation.put(states, events)
        return generation

    def _blocks(self, start: int, end: int, limit: int, skipped: frozenset[int]) -> Iterator[Block]:
        """Yields blocks of classified events, excluding the skipped offsets."""
        for stop in [*sorted(offset for offset in skipped if start <= offset < end), end]:
            while start < stop:
                block = self._judge(start, min(limit, stop - start))
                if block is None:
                    return
                yield block
                start = block.end
            start = stop + 1


def failure_reason(error: Exception) -> str:
    """Formats the dead letter reason for an event that cannot be computed."""
    return truncate_reason(f"cannot be computed: {type(error).__name__}: {error}")


def removed_blocks(
    lake: Lake, source: Source, partition: int, since: int, first: int, limit: int
) -> Iterator[Block]:
    """Accepted events from before offset ``first``, available at ``since`` (UTC µs) or later.

    They come in the order of the log, at most ``limit`` in a block. Memory holds all of them.
    """
    if first == 0 or source.table not in lake.tables():
        return
    columns = [*source.columns, PARTITION, OFFSET]
    where = [
        Condition(PARTITION, "==", partition),
        Condition(OFFSET, "<", first),
        Condition(source.available_at, ">=", since),
    ]
    removed = lake.scan(source.table, columns=columns, where=where).sort_by(OFFSET)
    for start in range(0, removed.num_rows, limit):
        events = removed.slice(start, limit)
        outcomes = np.full(events.num_rows, ACCEPTED, dtype=np.int8)
        end = events.column(OFFSET)[-1].as_py() + 1
        newest = int(micros(events.column(source.available_at))[-1])
        ids = id_digests(event_ids(events, source)) if source.id_columns else None
        yield Block(events, outcomes, {}, end, newest, ids)

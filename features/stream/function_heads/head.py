"""Advances one head that calls Python functions, in a thread of its own.

The head follows the processor's checkpoint, where the outcome of every event is final. Its thread
holds the processor's lock except while it waits, so it can share the log, the store and the
checkpoint. After any failure, it starts again from its saved position.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace

from tondo.features.errors import TondoError
from tondo.features.online.provenance import Version
from tondo.features.online.store import OnlineStore
from tondo.features.stream.classifier import EventBlock
from tondo.features.stream.fair_lock import FairLock
from tondo.features.stream.function_heads.backlog import Backlog, PartitionHistory
from tondo.features.stream.function_heads.calls import HeadCalls
from tondo.features.stream.function_heads.positions import HeadPosition, HeadPositions
from tondo.features.stream.function_heads.tracebacks import TracebackLog
from tondo.features.stream.generation import Generation, GenerationProgress
from tondo.features.stream.joins import Unlock, space_belongs_to_head
from tondo.features.stream.landing import BLOCK
from tondo.features.stream.replay import STORAGE_ERRORS, failure_reason
from tondo.features.stream.shared_tiles import SharedTiles
from tondo.features.stream.source_follower import Missed
from tondo.features.user_code.interception import intercepted
from tondo.features.user_code.recent_results import RecentResults

_FIRST_BLOCK_EVENTS, _MIN_BLOCK_EVENTS = 256, 16
_BLOCK_S = 0.5
"""The time that a block should take, so that a slow function's progress is served and saved."""
_MIN_RETRY_S, _MAX_RETRY_S = 1.0, 30.0
_log = logging.getLogger("tondo.stream")


@dataclass(frozen=True, slots=True)
class ProcessorResources:
    """The parts of a processor that its function heads use while they hold ``lock``.

    ``begin_head`` prepares an empty head. ``restore`` returns None if a head must be rebuilt.
    """

    lock: FairLock
    history: PartitionHistory
    store: OnlineStore
    begin_head: Callable[[Version, Unlock], GenerationProgress]
    create_generation: Callable[[GenerationProgress], Generation]
    restore: Callable[[GenerationProgress], Generation | None]


class _Stopped(BaseException):
    """Ends a head's thread. Handlers for bad events must not catch it."""


class FunctionHead:
    """A version's head in one partition. Hold the processor's lock for all methods but ``wait``.

    Attributes:
        position: The last saved position.
        error: The reason why the head cannot advance, or None.
        generation: The head's states, or None until they are first opened.
    """

    def __init__(
        self,
        position: HeadPosition,
        resources: ProcessorResources,
        positions: HeadPositions,
        results: RecentResults,
        tracebacks: TracebackLog,
    ) -> None:
        self.position, self.version = position, position.progress.version
        self.is_published, self.is_stopped = position.progress.published, False
        self.error: Exception | None = None
        self.generation: Generation | None = None
        self._resources, self._positions = resources, positions
        self._calls = HeadCalls(results, self._unlocked)
        self._tracebacks = tracebacks
        self._target_offset, self._target_watermark = 0, self.version.cut
        self._block_size, self._retry_s = _FIRST_BLOCK_EVENTS, _MIN_RETRY_S
        self._suspect_end = self._failure_count = 0
        self._has_work, self._should_retry = threading.Event(), threading.Event()
        self._changed = threading.Condition()
        self._thread = threading.Thread(target=self._run, name=self.version.view, daemon=True)

    @property
    def backlog(self) -> int:
        """The number of events by which the head is behind the processor."""
        return max(0, self._target_offset - self.position.offset)

    @property
    def cause(self) -> str:
        """Explains in one line why the head has a backlog."""
        if self.error is not None:
            text = self.error.what if isinstance(self.error, TondoError) else repr(self.error)
            return text.partition("\n")[0]
        name = self._calls.last_function
        return f"waiting for function {name!r}" if name else "its head is being built"

    def follow(self, offset: int, watermark: int) -> None:
        """Sets the offset and the watermark (UTC µs) that the head should reach."""
        self._target_offset = offset
        self._target_watermark = max(self._target_watermark, watermark)
        if not self._has_reached(offset, watermark):
            self._has_work.set()

    def start(self) -> None:
        """Starts the thread, unless it was started before."""
        if self._thread.ident is None:
            self._thread.start()

    def stop(self) -> None:
        """Prevents all further reads and writes. Does not wait for a running function."""
        self.is_stopped = True
        self._has_work.set()
        self._should_retry.set()
        self._notify()

    def wait(self, timeout_s: float) -> bool:
        """Returns whether the head catches up before it fails again, stops or times out."""
        with self._resources.lock:
            target = self._target_offset, self._target_watermark
            failure_count = self._failure_count
            self._should_retry.set()
            self.start()

        def is_done() -> bool:
            has_failed = self._failure_count > failure_count
            return has_failed or self.is_stopped or self._has_reached(*target)

        with self._changed:
            self._changed.wait_for(is_done, timeout_s)
        return self._has_reached(*target)

    def _has_reached(self, offset: int, watermark: int) -> bool:
        saved = self.position
        return saved.has_states and saved.offset >= offset and saved.progress.through >= watermark

    def _run(self) -> None:
        with self._resources.lock, intercepted(self._calls), suppress(_Stopped):
            while not self.is_stopped:
                try:
                    self._follow_log()
                except Exception as error:
                    self._back_off(error)
        self.generation = None

    def _follow_log(self) -> None:
        """Processes events from the saved position on. Returns if the states must be reopened."""
        generation, backlog = self._open()
        self.generation, tiles = generation, SharedTiles(generation.algebra)
        self._flush(generation, backlog.offset)
        while True:
            self._pause(is_idle=backlog.offset >= self._target_offset)
            try:
                if backlog.offset < min(self._suspect_end, self._target_offset):
                    self._add_suspects(generation, backlog)
                elif backlog.offset < self._target_offset:
                    block = backlog.read(self._block_size, self._target_offset)
                    self._add_block(generation, tiles, block)
                self._flush(generation, backlog.offset)
            except Missed as error:
                if not self.position.has_states:
                    raise
                _log.warning(
                    "rebuilding %s: %s", self.version.view, error, extra={"view": self.version.view}
                )
                self.position = replace(self.position, has_states=False)
                return
            except STORAGE_ERRORS:
                raise
            except Exception:
                if backlog.offset <= self._suspect_end:
                    raise
                self._suspect_end = backlog.offset
                return

    def _open(self) -> tuple[Generation, Backlog]:
        resources, history = self._resources, self._resources.history
        if self.position.has_states and (generation := resources.restore(self.position.progress)):
            return generation, Backlog(history, self.position.offset)
        self.position = replace(self.position, has_states=False)
        self._positions.save(self.position, {})  # before the old states are dropped
        generation = resources.create_generation(resources.begin_head(self.version, self._unlocked))
        start = min(history.offset_at(self.version.cut), self._target_offset)
        return generation, Backlog(history, start)

    def _add_block(self, generation: Generation, tiles: SharedTiles, block: EventBlock) -> None:
        if not block.events.num_rows:
            return
        started_at = time.monotonic()
        events = generation.select(block, block.events)
        generation.add(tiles.updates(events), events)
        generation.advance_watermark(block.newest)
        self._tracebacks.report(generation.algebra, events, self._calls)
        elapsed_s = time.monotonic() - started_at
        if elapsed_s > 2 * _BLOCK_S:
            self._block_size = max(_MIN_BLOCK_EVENTS, self._block_size // 2)
        elif elapsed_s < _BLOCK_S and block.events.num_rows == self._block_size:
            self._block_size = min(BLOCK, self._block_size * 2)

    def _add_suspects(self, generation: Generation, backlog: Backlog) -> None:
        """Adds events one by one, and skips those that Tondo itself fails to aggregate."""
        while backlog.offset < self._suspect_end:
            self._pause(is_idle=False)
            block = backlog.read(1, self._target_offset)
            if not block.events.num_rows:
                continue
            events = generation.select(block, block.events)
            try:
                states = generation.dry_run_rows(list(generation.algebra.rows(events)))
            except STORAGE_ERRORS:
                raise
            except Exception as error:
                view, reason = self.version.view, failure_reason(error)
                _log.warning(
                    "view %s skipped an event before %s: %s",
                    view,
                    block.end,
                    reason,
                    extra={"view": view},
                )
                states, events = {}, events.slice(0, 0)
            generation.put(states, events)
            self._tracebacks.report(generation.algebra, events, self._calls)

    def _flush(self, generation: Generation, offset: int) -> None:
        if offset < self.position.offset:
            return  # the store ignores a rebuilt head's cells until it is back at its old offset
        if offset >= self._target_offset:
            generation.advance_watermark(self._target_watermark)
        if self.is_published:
            generation.mark_published()
        position = HeadPosition(generation.progress, offset, has_states=True)
        history = self._resources.history
        if position != self.position:
            cells, changes = generation.settled()
            self._positions.check()
            generation.write(self._resources.store, history.partition, cells, offset)
            self._positions.save(position, changes)
            generation.mark_saved()
        if offset > self.position.offset or offset >= self._target_offset:
            self.error, self._retry_s = None, _MIN_RETRY_S
        self.position = position
        for space in set(history.checkpoint.spaces()) - generation.spaces:
            if space_belongs_to_head(space, self.version):
                history.checkpoint.drop(space)
        self._notify()

    def _pause(self, *, is_idle: bool) -> None:
        """Gives the processor and the other heads a turn, and waits for work if there is none."""
        self._has_work.clear()
        with self._unlocked():
            if is_idle:
                self._has_work.wait()

    def _back_off(self, error: Exception) -> None:
        if str(error) != str(self.error):
            _log.error(
                "view %s is held back: %s",
                self.version.view,
                error,
                exc_info=error,
                extra={"view": self.version.view},
            )
        self.error = error
        self._failure_count += 1
        # If the first events are to blame, later ones can show that the function works.
        self._block_size = max(self._block_size, _FIRST_BLOCK_EVENTS)
        self._should_retry.clear()
        self._notify()
        with self._unlocked():
            self._should_retry.wait(self._retry_s)
        self._retry_s = min(_MAX_RETRY_S, self._retry_s * 2)

    @contextmanager
    def _unlocked(self) -> Iterator[None]:
        try:
            with self._resources.lock.released(), intercepted(None):
                yield
        finally:
            if self.is_stopped:
                raise _Stopped

    def _notify(self) -> None:
        with self._changed:
            self._changed.notify_all()

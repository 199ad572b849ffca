"""Starts, stops and reports on the function heads of one partition."""

from __future__ import annotations

import logging
import time
from collections.abc import Collection
from dataclasses import replace
from typing import TypedDict

from tondo.features.errors import TondoError, Unavailable
from tondo.features.online.provenance import Version
from tondo.features.stream.function_heads.head import FunctionHead, ProcessorResources
from tondo.features.stream.function_heads.outages import OutageDetector
from tondo.features.stream.function_heads.positions import HeadPosition, HeadPositions
from tondo.features.stream.function_heads.tracebacks import TracebackLog
from tondo.features.stream.generation import GenerationProgress, is_retired, versions_without_head
from tondo.features.stream.joins import space_belongs_to_head
from tondo.features.user_code.recent_results import RecentResults

_log = logging.getLogger("tondo.stream")


class ViewLag(TypedDict):
    """How far a view's current version is behind its processor. ``through`` is in UTC µs."""

    view: str
    events: int
    through: int
    cause: str
    is_failing: bool


class FunctionHeads:
    """The heads of ``views``, which are view ids. Hold the processor's lock, except to wait.

    Without ``in_background``, a head only starts when a caller waits for it.
    """

    def __init__(
        self, views: Collection[str], resources: ProcessorResources, *, in_background: bool
    ) -> None:
        self._views, self._resources, self._in_background = views, resources, in_background
        history = resources.history
        self._positions = HeadPositions(history.checkpoint)
        self._results = RecentResults(OutageDetector())
        partition_name = f"{history.source.stream}/{history.partition}"
        self._tracebacks = {view: TracebackLog(view, partition_name) for view in views}
        self._heads: dict[Version, FunctionHead] = {}
        self._current_versions: set[Version] = set()
        for version, position in self._positions.by_version.items():
            if version.view in views:
                self._add(position)
            else:
                self._positions.remove(version)

    @property
    def are_open(self) -> bool:
        """Whether every head has opened the indexes of event ids that it needs."""
        return all(head.generation is not None for head in self._heads.values())

    def uses_space(self, space: str) -> bool:
        """Whether a checkpoint space belongs to one of the heads."""
        return any(space_belongs_to_head(space, version) for version in self._heads)

    def reconcile(self) -> None:
        """Adds heads for new versions, and removes those of retired ones.

        Raises Conflict if another process has taken over the partition.
        """
        if self._heads:
            self._positions.check()
        current_versions, partition = set[Version](), self._resources.history.partition
        for view in self._views:
            versions = self._resources.store.versions(view)
            current_versions.update(versions[:1])
            for version in versions_without_head(versions, self._heads, partition):
                self._add(_initial_position(version))
            for head in self._heads_of(view):
                head.is_published |= head.version in versions
                progress = replace(head.position.progress, published=head.is_published)
                if is_retired(progress, versions):
                    self._remove(head)
        self._current_versions = current_versions

    def add(self, version: Version) -> None:
        """Adds the head of an unpublished version, in place of failed builds with its number."""
        if version not in self._heads:
            for head in self._heads_of(version.view):
                if head.version.number == version.number and not head.is_published:
                    self._remove(head)
            self._add(_initial_position(version))

    def follow(self, offset: int, watermark: int) -> None:
        """Lets the heads advance to a checkpointed offset, and to its watermark (UTC µs)."""
        for head in self._heads.values():
            head.follow(offset, watermark)
            if self._in_background:
                head.start()

    def lags(self) -> list[ViewLag]:
        """Lists the views that are behind the processor."""
        return [
            ViewLag(
                view=version.view,
                events=head.backlog,
                through=head.position.progress.through,
                cause=head.cause,
                is_failing=head.error is not None,
            )
            for version, head in self._heads.items()
            if version in self._current_versions and (head.backlog or head.error)
        ]

    def wait(self, timeout_s: float) -> None:
        """Waits until each head has caught up or failed, or until the timeout."""
        deadline = time.monotonic() + timeout_s
        with self._resources.lock:
            heads = [*self._heads.values()]
            for head in heads:
                head.start()
        for head in heads:
            if not (head.wait(max(0.0, deadline - time.monotonic())) or head.error):
                _log.warning(
                    "view %s is still behind: %s",
                    head.version.view,
                    head.cause,
                    extra={"view": head.version.view},
                )

    def wait_until_ready(self, version: Version, timeout_s: float) -> None:
        """Waits until a version can be published. Otherwise removes its head, and raises why."""
        head = self._heads.get(version)
        if head is None or head.wait(timeout_s):
            return
        with self._resources.lock:
            if head.is_stopped:
                raise Unavailable(f"the head of view {version.view} was stopped", "Try again.")
            # If a function cannot keep up, a new version is the way to skip its backlog.
            offset = max(each.position.offset for each in self._heads_of(version.view))
            if head.error is None and head.position.has_states and head.position.offset == offset:
                return
            if not head.is_published:
                self._remove(head)
        if isinstance(head.error, TondoError):
            raise head.error
        raise Unavailable(
            f"view {version.view} did not catch up with its stream: {head.cause}",
            "Run: tondo status",
        )

    def close(self) -> None:
        """Stops all heads, without waiting for their functions."""
        for head in self._heads.values():
            head.stop()

    def _heads_of(self, view: str) -> list[FunctionHead]:
        return [head for version, head in self._heads.items() if version.view == view]

    def _add(self, position: HeadPosition) -> None:
        tracebacks = self._tracebacks[position.progress.version.view]
        head = FunctionHead(position, self._resources, self._positions, self._results, tracebacks)
        self._heads[head.version] = head

    def _remove(self, head: FunctionHead) -> None:
        self._positions.remove(head.version)
        self._heads.pop(head.version).stop()


def _initial_position(version: Version) -> HeadPosition:
    return HeadPosition(GenerationProgress(version, None, version.cut))

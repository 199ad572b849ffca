"""The actor that appends events sent over HTTP, so that each partition has only one writer.

The writer is independent of the stream workers, so it accepts events even if they lag or crash. All
of its state is on disk.
"""

from __future__ import annotations

import threading
from contextlib import suppress
from typing import Any

import ray
from ray.exceptions import RayError

from tondo.actors.detached import detached_actor, node_affinity

ACTOR_NAME = "tondo:events"
_MAX_CONCURRENCY = 64
_RETIRE_TIMEOUT_S = 10.0
_GRACE_S = 1.0
"""Longer than a replica sends events without checking that the writer is still there."""


def start_event_writer(writer_class: type, home: str, node: str = "") -> Any:
    """Starts ``writer(home)`` as an actor, or returns the existing actor.

    ``node`` is the ID of the preferred node (default: the current node). Ray always restarts the
    actor. Interrupted calls are not retried, because their events may already have been written.
    """
    strategy = node_affinity(node, soft=True)
    actor = detached_actor(
        actor_class(),
        ACTOR_NAME,
        max_task_retries=0,
        max_concurrency=_MAX_CONCURRENCY,
        scheduling_strategy=strategy,
    )
    return actor.remote(writer_class, home)


def retire_event_writer(writer: Any) -> None:
    """Lets a writer finish its pushes and refuse others, so that a kill leaves none in doubt."""
    with suppress(RayError, AttributeError):  # the previous release's writer cannot retire
        ray.get(writer.retire.remote(_GRACE_S), timeout=_RETIRE_TIMEOUT_S)


def actor_class() -> type:
    """Returns an actor class that delegates to the writer without importing any Tondo module.

    Ray loads an actor's class in every process that looks the actor up. During an upgrade, those
    include replicas of the previous release, which cannot import the new modules. Ray sends a local
    class by value instead.
    """

    class EventWriter:
        def __init__(self, writer: type, home: str) -> None:
            from tondo.actors.memory import keep_memory_low  # only in the actor's process

            keep_memory_low()
            self._writer = writer(home)
            self._pushes, self._is_retired, self._changed = 0, False, threading.Condition()

        def push(self, *arguments: Any) -> Any:
            with self._changed:
                if self._is_retired:
                    from tondo.serving.errors import NoEventWriter

                    raise NoEventWriter("the event writer is moving")
                self._pushes += 1
            try:
                return self._writer.push(*arguments)
            finally:
                with self._changed:
                    self._pushes -= 1
                    self._changed.notify_all()

        def retire(self, grace_s: float) -> None:
            with self._changed:
                self._is_retired = True
                self._changed.wait_for(lambda: not self._pushes)
            threading.Event().wait(grace_s)

        def append(self, *arguments: Any) -> Any:
            return self._writer.append(*arguments)

        def settled(self, source: str) -> Any:
            return self._writer.settled(source)

        def erase(self, *arguments: Any) -> Any:
            return self._writer.erase(*arguments)

        def sync_erasures(self) -> Any:
            return self._writer.sync_erasures()

        def wait_for_erasure(self) -> Any:
            return self._writer.wait_for_erasure()

        def node(self) -> Any:
            return self._writer.node()

    return EventWriter

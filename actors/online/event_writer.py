"""The actor that appends events sent over HTTP, so that each partition has only one writer.

It is separate from the workers that read the log, and accepts events even while those are behind or
crash. All its state is on disk.
"""

from __future__ import annotations

from typing import Any

from tondo.actors.detached import detached, on_node

NAME = "tondo:events"
_MAX_CONCURRENCY = 64


def start_event_writer(writer: type, home: str, node: str = "") -> Any:
    """Starts ``writer(home)`` as an actor, or returns the running one.

    It starts on the ``node`` with this id, by default that of this process.
    Ray restarts it without limit. A call that was interrupted is not retried, because its events
    may have been written.
    """
    strategy = on_node(node, soft=True)
    actor = detached(
        actor_class(),
        NAME,
        max_task_retries=0,
        max_concurrency=_MAX_CONCURRENCY,
        scheduling_strategy=strategy,
    )
    return actor.remote(writer, home)


def actor_class() -> type:
    """An actor class that forwards to the writer, and refers to no module of Tondo.

    Ray loads an actor's class in every process that looks the actor up. During an upgrade, those
    include replicas of the previous release, which cannot import the new modules. Ray sends a local
    class by value instead.
    """

    class EventWriter:
        def __init__(self, writer: type, home: str) -> None:
            self._writer = writer(home)

        def push(self, *arguments: Any) -> Any:
            return self._writer.push(*arguments)

        def append(self, *arguments: Any) -> Any:
            return self._writer.append(*arguments)

        def settled(self, source: str) -> Any:
            return self._writer.settled(source)

        def node(self) -> Any:
            return self._writer.node()

    return EventWriter

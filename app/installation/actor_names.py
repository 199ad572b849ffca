"""The names of the platform's Ray actors."""

from __future__ import annotations

from tondo.features.definitions.sources import Source

PREDICTIONS = "tondo:predictions"
EVENTS = "tondo:events"
STREAM = "tondo:stream"
CACHE = "tondo:cache"


def stream_actor(stream: str, partition: int) -> str:
    """The name of the actor of one log partition."""
    return f"{STREAM}:{stream}:{partition}"


def stream_actors(source: Source) -> list[str]:
    """The names of the actors of a source's log partitions; none without a stream."""
    if source.stream is None:
        return []
    return [stream_actor(source.stream, number) for number in range(source.partitions)]


def cache_actors(count: int) -> tuple[str, ...]:
    """The names of the feature-cache actors."""
    return tuple(f"{CACHE}:{number}" for number in range(count))

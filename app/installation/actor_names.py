"""The names of the platform's Ray actors."""

from __future__ import annotations

from tondo.features.definitions.sources import Source

PREDICTIONS = "tondo:predictions"
EVENTS = "tondo:events"
STREAM = "tondo:stream"
CACHE = "tondo:cache"


def stream_actor(stream: str, partition: int) -> str:
    """Returns the name of the worker actor for a stream partition."""
    return f"{STREAM}:{stream}:{partition}"


def stream_actors(source: Source) -> list[str]:
    """Returns a source's stream worker names, or an empty list if it is a batch source."""
    if source.stream is None:
        return []
    return [stream_actor(source.stream, partition) for partition in range(source.partitions)]


def cache_actors(count: int) -> tuple[str, ...]:
    """Returns the names of the feature cache actors."""
    return tuple(f"{CACHE}:{index}" for index in range(count))

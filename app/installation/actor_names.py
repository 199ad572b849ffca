"""The names of the platform's Ray actors."""

from __future__ import annotations

from tondo.features.definitions.sources import Source

PREDICTION_WRITER_NAME = "tondo:predictions"
EVENT_WRITER_NAME = "tondo:events"
STREAM_ACTOR_PREFIX = "tondo:stream"
CACHE_ACTOR_PREFIX = "tondo:cache"


def stream_actor_name(stream: str, partition: int) -> str:
    """Returns the name of the worker actor for a stream partition."""
    return f"{STREAM_ACTOR_PREFIX}:{stream}:{partition}"


def stream_actor_names(source: Source) -> list[str]:
    """Returns a source's stream worker names, or an empty list if it is a batch source."""
    if source.stream is None:
        return []
    return [stream_actor_name(source.stream, partition) for partition in range(source.partitions)]


def cache_actor_names(count: int) -> tuple[str, ...]:
    """Returns the names of the feature cache actors."""
    return tuple(f"{CACHE_ACTOR_PREFIX}:{index}" for index in range(count))

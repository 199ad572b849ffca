"""Replays a topic's dead letters and resumes stopped streams."""

from __future__ import annotations

from collections import Counter
from typing import Any

from tondo.app.data.streams.results import ReplayedTopic, ResumedTopic
from tondo.app.errors import BadInput, Conflict, Unavailable
from tondo.app.installation.actor_calls import ActorCaller
from tondo.app.installation.actor_names import stream_actor_names
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.features.definitions.sources import Source


def replay_dead_letters(platform: MetadataStores, name: str) -> ReplayedTopic:
    """Reprocesses a source's dead letters, and ingests any that are now valid."""
    results = _call_workers(platform, name, "replay")
    reasons = sum((Counter[str](result["reasons"]) for result in results), Counter[str]())
    return {
        "source": name,
        "replayed": sum(result["replayed"] for result in results),
        "left": sum(result["left"] for result in results),
        "reasons": [{"reason": text, "messages": count} for text, count in reasons.most_common()],
    }


def resume_partitions(platform: MetadataStores, name: str, start: str) -> ResumedTopic:
    """Resumes all partitions. If any cannot resume, raises BadInput and makes no changes."""
    if not any(_call_workers(platform, name, "resume", start, dry_run=True)) and start:
        raise BadInput(
            f"the offsets for {name} are still valid; a reset would skip or duplicate messages",
            "Remove --from.",
        )
    results = _call_workers(platform, name, "resume", start)
    return {"source": name, "actions": [action for actions in results for action in actions]}


def _call_workers(
    platform: MetadataStores, name: str, method: str, *arguments: Any, **options: Any
) -> list[Any]:
    with platform.catalog() as catalog:
        source = catalog.get("Source", name).resource.definition
    if not isinstance(source, Source) or source.topic is None:
        raise Conflict(
            f"{name} does not consume a Kafka topic",
            "Fix the rejected rows, then load or send them again.",
        )
    cluster = platform.cluster()
    if cluster is None or not cluster.is_alive():
        raise Unavailable("the platform is not running", "Start it: tondo up")
    actors = ActorCaller(platform, cluster, timeout_s=None)
    return actors.call_all(stream_actor_names(source), method, *arguments, **options)

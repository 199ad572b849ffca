"""A stream with good, repeated and malformed events, and what becomes of it undisturbed."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tondo.features import Entity, FeatureView, Source, col, count, last, mean
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Version
from tondo.features.online.store import OnlineStore
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.log import EventLog
from tondo.features.stream.processor import StreamProcessor
from tondo.features.values.keys import key_bytes

OUTCOMES = ("read", "accepted", "malformed", "duplicates")


def ping_view(partitions: int) -> FeatureView:
    """A view of a stream with so many partitions."""
    source = Source("pings", table="lake.pings", stream="pings", event_time="at",
                    available_at="known", event_id="id", partitions=partitions, bucket_by="k",
                    schema={"id": str, "k": str, "x": float, "at": "time",
                            "known": "time"})  # fmt: skip
    return FeatureView("v", entity=Entity("k", key="k"), source=source, features={
        "n": count(), "mean": mean(col("x")).over(60_000_000), "last": last(col("x"), k=3),
    })  # fmt: skip


def ping(partition: int, number: int) -> dict[str, Any]:
    """An event. Every fifth contradicts the one before it, and every eleventh has no time."""
    return {"id": f"{partition}.{number - (number % 5 == 4)}", "k": f"k{partition}.{number % 7}",
            "x": number / 8, "at": None if number % 11 == 3 else 1_000_000 * number}  # fmt: skip


def published(store: OnlineStore, version: Version) -> None:
    """A version with an empty tail becomes current."""
    store.write_tail(version, [])
    store.publish(version)


def heads(store: OnlineStore, version: Version) -> Any:
    """Cells and position of every entity, but how far the last call said that they are."""
    keys = [f"k{partition}.{i}" for partition in range(version.partitions) for i in range(7)]
    found = store.read([(version.view, key_bytes([key]) or b"") for key in keys], 1 << 60)
    return [(f.version, f.heads, [(p.offset, p.newest) for p in f.positions]) for f in found]


def undisturbed(
    log: EventLog, view: FeatureView, version: Version, folder: Path
) -> tuple[Any, list[dict[str, Any]]]:
    """The heads, and each partition's outcomes, by processors that nobody moves or kills."""
    store, outcomes = MemoryStore(), []
    published(store, version)
    for partition in range(version.partitions):
        with Checkpoint(folder / str(partition)) as checkpoint:
            processor = StreamProcessor(view.source, [view], partition, log=log, store=store,
                                        checkpoint=checkpoint, lake=MemoryLake())  # fmt: skip
            processor.catch_up(log.end(partition), 0)
            outcomes.append({name: processor.stats()[name] for name in OUTCOMES})
    return heads(store, version), outcomes

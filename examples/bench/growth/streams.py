"""Measures how a stream worker's cost grows with history and with the number of entities.

The view has twelve features, and two of its versions are served, as on any platform that has
materialized it twice. Every streamed event belongs to a different customer. ``new`` customers have
no streamed events yet, and ``returning`` customers have a state that is read from the checkpoint.
"""

from __future__ import annotations

import gc
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.examples.bench.report import Json
from tondo.features import Entity, FeatureView, Source, col, count, days, last, mean
from tondo.features import sum as sum_
from tondo.features.durations import DAY, HOUR, MINUTE
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import source_table_spec
from tondo.features.online.lmdb import LmdbStore
from tondo.features.online.provenance import Version
from tondo.features.online.view_ids import view_id
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.embedded import EmbeddedLog
from tondo.features.stream.landing import BLOCK, GC_THRESHOLD
from tondo.features.stream.processor import StreamProcessor
from tondo.features.testing import ManualClock

_SEED = 2013
_START_TIME = 20_000 * DAY + 12 * HOUR
_SHOPS = 20
_SOURCE = Source(
    "orders", table="lake.orders", stream="orders", event_id="id", event_time="at",
    available_at="known",
    schema={"id": str, "customer": str, "shop": str, "amount": float, "at": "time",
            "known": "time"},
)  # fmt: skip
_AMOUNT = col("amount")
_WINDOWED = {"count": count(), "sum": sum_(_AMOUNT), "mean": mean(_AMOUNT)}
_VIEW = FeatureView(
    "amount",
    entity=Entity("customer", key="customer"),
    source=_SOURCE,
    features={
        **{
            f"{name}_{length}d": aggregation.over(days(length))
            for length in (1, 7, 30)
            for name, aggregation in _WINDOWED.items()
        },
        "by_shop_30d": sum_(_AMOUNT).over(days(30)).by("shop"),
        "last_amount": last(_AMOUNT),
        "last_shop": last(col("shop")),
    },
)


def measure(folder: Path, entities: int) -> tuple[Json, dict[str, float]]:
    """Returns values and ratios for histories of one and ten events per entity."""
    events = max(1, entities // 5)
    with closing(_Partition(folder / "short")) as partition:
        _, short_head_s, short_start_s = _measure_history(partition, entities, loads=1)
    with closing(_Partition(folder / "long")) as partition:
        first_head_s, head_s, start_s = _measure_history(partition, entities, loads=10)
        new_s, returning_s = partition.stream(events), partition.stream(events)
    values = {
        "streams_history_events": 10 * entities,
        "streams_first_head_cpu_s": round(first_head_s, 4),
        "streams_next_head_cpu_s": round(head_s, 4),
        "streams_start_cpu_s": round(start_s, 4),
        "streams_events_per_cpu_s_new": round(events / new_s),
        "streams_events_per_cpu_s_returning": round(events / returning_s),
    }
    return values, {
        "streams_start_with_10x_history": start_s / short_start_s,
        "streams_next_head_with_10x_history": head_s / short_head_s,
    }


def _measure_history(
    partition: _Partition, entities: int, loads: int
) -> tuple[float, float, float]:
    """Returns the CPU seconds for the first head, a head after 1 % more, and a restart."""
    for _ in range(loads):
        partition.load(entities)
    first_head_s = partition.publish_version()
    partition.load(max(1, entities // 100))
    next_head_s = partition.publish_version()
    return first_head_s, next_head_s, min(partition.restart() for _ in range(3))


class _Partition:
    """A stream partition with its own lake, log and online store."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._clock = folder, ManualClock(_START_TIME)
        self._rng, self._order_count = np.random.default_rng(_SEED), 0
        self._lake = IcebergLake(folder / "lake", self._clock)
        self._lake.create(source_table_spec(_SOURCE))
        self._log = EmbeddedLog(folder / "log", 1, self._clock)
        self._store = LmdbStore(folder / "online")
        self._open()

    def load(self, customers: int) -> None:
        """Adds one order for each customer to the lake."""
        self._lake.append(_SOURCE.table, self._orders(customers))

    def publish_version(self) -> float:
        """Publishes a version, and returns the CPU seconds for starting its head."""
        number = len(self._store.versions(view_id(_VIEW))) + 1
        snapshot = self._lake.describe(_SOURCE.table).snapshot or 0
        version = Version(view_id(_VIEW), number, self._clock.now(), 1, snapshot)
        self._store.write_tail(version, [])  # the worker never reads a tail's cells
        seconds = _cpu_seconds(lambda: self._processor.start_head(version))
        self._store.publish(version)
        self._processor.flush()
        return seconds

    def restart(self) -> float:
        """Reopens the lake and the processor, and returns the CPU seconds for the latter."""
        self._processor.close()
        self._lake = IcebergLake(self._folder / "lake", self._clock)
        return _cpu_seconds(self._open)

    def stream(self, customers: int) -> float:
        """Returns the CPU seconds for bringing one more order for each customer online."""
        for block in self._orders(customers).to_batches(BLOCK):
            self._log.append(0, block.to_pylist())
        self.restart()  # with millions of customers, few states are in memory
        thresholds = gc.get_threshold()
        gc.set_threshold(GC_THRESHOLD)
        try:
            return _cpu_seconds(self._catch_up)
        finally:
            gc.set_threshold(*thresholds)

    def close(self) -> None:
        """Releases the partition's files."""
        self._processor.close()
        self._log.close()

    def _open(self) -> None:
        self._processor = StreamProcessor(
            _SOURCE, [_VIEW], 0, log=self._log, store=self._store, lake=self._lake,
            checkpoint=Checkpoint(self._folder / "checkpoint"),
        )  # fmt: skip

    def _catch_up(self) -> None:
        while self._processor.step():
            self._processor.flush()

    def _orders(self, customers: int) -> pa.Table:
        """Advances the clock by an hour, and generates one recent order for each customer."""
        self._clock.advance(HOUR)
        first_id, self._order_count = self._order_count, self._order_count + customers
        times = self._clock.now() - self._rng.integers(1, MINUTE, customers)
        return pa.table(
            {
                "id": _names("order", pa.array(np.arange(first_id, self._order_count))),
                "customer": _names("customer", pa.array(self._rng.permutation(customers))),
                "shop": _names("shop", pa.array(self._rng.integers(0, _SHOPS, customers))),
                "amount": np.round(self._rng.lognormal(3.3, 0.8, customers), 2),
                "at": times,
                "known": times,
            }
        )


def _names(prefix: str, numbers: pa.Array) -> pa.Array:
    return pc.binary_join_element_wise(prefix, numbers.cast(pa.string()), "-")


def _cpu_seconds(work: Callable[[], None]) -> float:
    start = time.process_time()
    work()
    return time.process_time() - start

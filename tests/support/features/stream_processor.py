"""A stream processor with its log, lake and store."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.features.memory_log import MemoryLog
from tests.support.features.values import aggregate
from tondo.features import Entity, FeatureView, Source, col, count, last
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Head, Version
from tondo.features.online.view_ids import view_id
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.log import expired_offset_error
from tondo.features.stream.processor import StreamProcessor
from tondo.features.testing import ManualClock
from tondo.features.values.keys import key_bytes

NOW = 1_700_000_000_000_000
SOURCE = Source("s", table="lake.s", stream="s", event_time="at", available_at="known",
                event_id="id", schema={"id": str, "k": str, "x": float, "at": "time",
                                       "known": "time"})  # fmt: skip
VIEW = FeatureView("v", entity=Entity("k", key="k"), source=SOURCE,
                   features={"n": count(), "x": last(col("x"))})  # fmt: skip
OTHER = FeatureView("w", entity=Entity("k", key="k"), source=SOURCE, features={"n": count()})
FIRST = Version(view_id(VIEW), 1, NOW, 1, 0)


class Bench:
    """A processor on ports in memory, that can be ended and begun again."""

    def __init__(self, folder: Path) -> None:
        self.clock = ManualClock(NOW)
        self.log = MemoryLog(1, self.clock)
        self.store, self.lake = MemoryStore(), MemoryLake()
        self.folder = folder
        self.views = [VIEW]
        self.processor = self._opened()

    def again(self) -> StreamProcessor:
        """The next life of the processor."""
        self.processor.close()
        self.processor = self._opened()
        return self.processor

    def _opened(self) -> StreamProcessor:
        self.checkpoint = Checkpoint(self.folder / "checkpoint")
        return StreamProcessor(SOURCE, self.views, 0, log=self.log, checkpoint=self.checkpoint,
                               store=self.store, lake=self.lake)  # fmt: skip

    def append(self, *rows: dict[str, Any]) -> None:
        """Appends rows a µs after what was there."""
        self.clock.advance(1)
        self.log.append(0, [{"k": "a", "x": 1.0, "at": self.clock.now()} | row for row in rows])

    def take_in(self) -> None:
        """Reads what was appended, and writes it into the heads."""
        self.processor.step()
        self.processor.flush()

    def lose_before(self, first: int, patch: pytest.MonkeyPatch) -> None:
        """Does what retention does: the log has no events before this one any more."""
        read, offset_at = self.log.read, self.log.offset_at

        def kept(partition: int, offset: int, limit: int) -> Any:
            if offset < first:
                raise expired_offset_error(offset, first)
            return read(partition, offset, limit)

        patch.setattr(self.log, "read", kept)
        patch.setattr(self.log, "offset_at", lambda p, at: max(first, offset_at(p, at)))

    def publish(self, version: Version) -> None:
        """A version with an empty tail becomes current."""
        self.store.write_tail(version, [])
        self.store.publish(version)

    def value(self, view: FeatureView = VIEW, key: str = "a", name: str = "n") -> Any:
        """A feature of an entity, now."""
        algebra = ViewAlgebra(view)
        at = self.clock.now() + 1
        (found,) = self.store.read([(view_id(view), key_bytes([key]) or b"")], at)
        cells = [blob for blob in found.heads if blob is not None]
        values = aggregate(algebra.slots, cells, at, None)
        return dict(zip((s.name for s in algebra.slots), values, strict=True))[name].value

    def head(self, view: FeatureView = VIEW) -> Head:
        """How far the head of the current version is."""
        (found,) = self.store.read([(view_id(view), b"")], self.clock.now() + 1)
        return found.positions[0]


@pytest.fixture
def bench(tmp_path: Path) -> Iterator[Bench]:
    """One partition with nothing in it."""
    found = Bench(tmp_path)
    yield found
    found.processor.close()

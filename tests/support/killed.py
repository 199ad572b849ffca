"""A stream that is killed again and again.

Run ``python -m tests.support.killed FOLDER`` until nothing is left.

At each point with a name, and at its first, second and third passing, a process of its own ends by
kill -9; the next one goes on from what is on the disk, with some more events. Prints every point at
which one was killed.
"""

from __future__ import annotations

import os
import signal
import sys
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from itertools import product
from pathlib import Path
from typing import Any

from tondo.features import Entity, FeatureView, Source, col, count, last, mean
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.online.lmdb import LmdbStore
from tondo.features.online.provenance import Version
from tondo.features.online.view_ids import view_id
from tondo.features.stream.embedded import EmbeddedLog
from tondo.features.stream.processor import StreamProcessor
from tondo.features.stream.snapshots import CheckpointSnapshots, open_checkpoint
from tondo.features.system.clock import SystemClock
from tondo.training.artifacts import LocalArtifacts

POINTS = {
    "the head is written": "write_head",
    "state and offset are saved": "save",
    "rows or dead letters are in the lake": "append",
    "a snapshot is stored": "put",
    "old snapshots are removed": "keep_only",
}
SOURCE = Source("s", table="lake.s", stream="s", event_time="at", available_at="known",
                event_id="id", schema={"id": str, "k": str, "x": float, "at": "time",
                                       "known": "time"})  # fmt: skip
VIEW = FeatureView("v", entity=Entity("k", key="k"), source=SOURCE, features={
    "n": count(), "mean": mean(col("x")).over(60_000_000), "last": last(col("x"), k=3),
})  # fmt: skip
VERSION = Version(view_id(VIEW), 1, 0, 1, 0)


class Mine:
    """Ends the process behind the call of a method by that name, at its so-manieth time."""

    def __init__(self, method: str, passing: int) -> None:
        self._method, self._passing = method, passing
        self._passed = Counter[str]()

    def lay(self, port: Any) -> Any:
        """The port, with the mine in it."""
        return _Mined(port, self._step)

    def _step(self, method: str) -> None:
        self._passed[method] += 1
        if method == self._method and self._passed[method] == self._passing:
            os.kill(os.getpid(), signal.SIGKILL)


class _Mined:
    def __init__(self, port: Any, step: Callable[[str], None]) -> None:
        self._port, self._step = port, step

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._port, name)
        if not callable(found):
            return found

        def call(*given: Any, **named: Any) -> Any:
            answer = found(*given, **named)
            self._step(name)
            return answer

        return call


def live(folder: Path, mine: Mine, events: int) -> None:
    """One life: some more events, read on in small steps, with everything that a worker does."""
    log = EmbeddedLog(folder / "log", 1, clock=SystemClock())
    start = log.end(0)
    log.append(0, [_row(number) for number in range(start, start + events)])
    shared = folder / "shared"
    snapshots = CheckpointSnapshots(shared, mine.lay(LocalArtifacts(shared)))
    checkpoint = open_checkpoint(folder / f"node-{start % 2}", snapshots)
    with closing(StreamProcessor(
        SOURCE, [VIEW], 0, log=log, checkpoint=mine.lay(checkpoint), snapshots=snapshots,
        store=mine.lay(LmdbStore(folder / "online")), lake=mine.lay(IcebergLake(folder / "lake")),
    )) as processor:  # fmt: skip
        while processor.step(3):
            processor.flush()
            processor.land()
            processor.snapshot()


def _row(number: int) -> dict[str, Any]:
    return {"id": f"i{number - (number % 5 == 4)}", "k": f"k{number % 4}", "x": number / 8,
            "at": None if number % 11 == 3 else 1_000_000 * number}  # fmt: skip


def main(folder: Path) -> None:
    """All lives, one after another; forks, so that nothing is imported twice."""
    folder.joinpath("lake").mkdir(parents=True)
    if os.fork() == 0:
        store = LmdbStore(folder / "online")
        store.write_tail(VERSION, [])
        store.publish(VERSION)
        os._exit(0)
    os.wait()
    for (point, method), passing in product(POINTS.items(), (1, 2, 3)):
        if os.fork() == 0:
            live(folder, Mine(method, passing), 11)
            os._exit(0)
        if os.wait()[1] == signal.SIGKILL:
            print(passing, point, flush=True)
    if os.fork() == 0:
        live(folder, Mine("", 0), 0)
        os._exit(0)
    sys.exit(os.waitstatus_to_exitcode(os.wait()[1]))


if __name__ == "__main__":
    main(Path(sys.argv[1]))

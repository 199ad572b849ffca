"""The actor that commits the prediction log from the spool to the lake."""

from __future__ import annotations

import gc
import logging
import os
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tondo.actors.detached import detached_actor, node_affinity
from tondo.actors.memory import keep_memory_low
from tondo.features.errors import Conflict
from tondo.features.system.clock import SystemClock
from tondo.features.system.idle_work import IdleWorker
from tondo.serving.prediction_logs.spool import PredictionTable, SpoolCommitter

_NICENESS = 10
_GC_THRESHOLD = 200_000
"""More objects than a chunk of decoded records has, so that decoding triggers no collection."""
ACTOR_NAME = "tondo:predictions"
PredictionTableFactory = Callable[[], PredictionTable]

_log = logging.getLogger("tondo.predictions")


class PredictionWriter:
    """Commits spooled predictions periodically and on demand. All state is on disk."""

    def __init__(
        self, spool: str, open_table: PredictionTableFactory, interval_s: float = 10.0
    ) -> None:
        # Predictions have priority; the records are safe on disk.
        os.nice(_NICENESS)
        gc.set_threshold(_GC_THRESHOLD)
        keep_memory_low()
        self._decoder = IdleWorker(SystemClock())
        self._committer = SpoolCommitter(Path(spool), open_table(), self._decoder)
        self._commit_lock = threading.Lock()
        self._rows = 0
        self._failure_count = 0
        self._interval_s = interval_s
        self._stop_event = threading.Event()
        threading.Thread(target=self._run, name=ACTOR_NAME, daemon=True).start()

    def commit(self) -> dict[str, int]:
        """Commits all spooled predictions and returns the row count for each lake table."""
        self._decoder.pause()
        return self._commit()

    def _commit(self) -> dict[str, int]:
        with self._commit_lock:
            commit_result = self._committer.commit()
            self._rows += commit_result.total
            return commit_result.rows

    def stats(self) -> dict[str, int]:
        """Returns the number of committed rows and failed commits since startup."""
        return {"rows": self._rows, "failures": self._failure_count}

    def _run(self) -> None:
        while not self._stop_event.wait(self._interval_s):
            try:
                self._commit()
            except Conflict as error:  # an erasure has the table for a while
                _log.info("predictions stay in the spool: %s", error.what)
            except Exception as error:
                # The records stay in the spool for the next commit.
                self._failure_count += 1
                _log.error("failed to commit predictions", exc_info=error)


def start_prediction_writer(
    spool: Path, open_table: PredictionTableFactory, *, name: str = ACTOR_NAME, node: str = ""
) -> Any:
    """Starts the prediction writer, or returns the existing actor. Ray always restarts it.

    ``node`` is the ID of the node that stores the spool (default: the current node).
    """
    actor = detached_actor(
        PredictionWriter, name, max_concurrency=4, scheduling_strategy=node_affinity(node)
    )
    return actor.remote(str(spool), open_table)

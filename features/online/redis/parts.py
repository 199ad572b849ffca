"""Writes parts of a tail from the tasks of a full load.

All tasks write to the same unfinished piece, so a retry overwrites its own cells with equal ones.
Once the piece is complete or discarded, Redis rejects the writes of tasks that are still running.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import partial

from tondo.features.errors import Unavailable
from tondo.features.online.loading.tail_parts import TailPart
from tondo.features.online.redis.connection import RedisOptions, connect, translate_errors
from tondo.features.online.redis.scripts import STATUS_DATA_LOST, WRITE_PART_SCRIPT
from tondo.features.online.redis.versions import BatchLimits, lost_write_error, retry_timeouts
from tondo.features.online.store import Cell


@dataclass(frozen=True, slots=True)
class ServerPartWriter:
    """A PartWriter for a single server. The keys of a part must be distinct."""

    options: RedisOptions
    key: bytes
    limits: BatchLimits

    def __call__(self, cells: Iterable[Cell]) -> TailPart:
        """Writes the cells. Raises Unavailable if the tail is no longer being written."""
        count = 0
        with translate_errors("the online store"), connect(self.options) as client:
            script = client.register_script(WRITE_PART_SCRIPT)
            for batch in self.limits.encode_batches(cells):
                fields = list(itertools.chain.from_iterable(batch.items()))
                if retry_timeouts(partial(script, [self.key], fields)) == STATUS_DATA_LOST:
                    raise lost_write_error()
                count += len(batch)
        return TailPart(count, count)


def check_cell_count(stored_count: int, parts: Sequence[TailPart]) -> int:
    """Returns a tail's cell count. Raises Unavailable unless it is the total of its parts."""
    written_count = sum(part.cells for part in parts)
    if stored_count != written_count:
        raise Unavailable(
            f"the tasks wrote {written_count:,} cells, but Redis has {stored_count:,}",
            "Materialize the view again.",
        )
    return stored_count

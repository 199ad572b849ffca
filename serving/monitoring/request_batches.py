"""Keeps batches of logged requests on disk, so that they can be read several times."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path

import numpy as np
import pyarrow as pa

from tondo.features.algebra.view import to_micros_array
from tondo.features.offline.shuffle.exchange import write_parts
from tondo.features.offline.shuffle.spill import SPILL_BUCKETS, SpillBuffer
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN

_INDEX = "__request_index"


class RequestBatches:
    """Batches in a file under ``folder``. ``sizes`` are their row counts."""

    def __init__(self, batches: Iterable[pa.Table], folder: Path) -> None:
        self._path, self._time_bounds = folder / "requests.arrow", list[int]()
        self.sizes = write_parts(self._path, self._number_rows(batches))

    @property
    def span(self) -> tuple[int, int]:
        """The times (UTC µs) of the first and the last request."""
        return min(self._time_bounds, default=0), max(self._time_bounds, default=0)

    def read(self) -> Iterator[pa.Table]:
        """Yields the batches, with an additional column that ``replace`` needs."""
        with pa.OSFile(str(self._path)) as file:  # a mapped file would stay resident
            reader = pa.ipc.open_file(file)
            for index in range(len(self.sizes)):
                yield pa.table(reader.get_batch(index))

    def replace(self, shuffled: Iterable[pa.Table]) -> None:
        """Stores the same rows with other columns, restoring their order and their batches."""
        total = sum(self.sizes)
        buffer = SpillBuffer(
            self._path.parent, lambda rows: rows[_INDEX].to_numpy() * SPILL_BUCKETS // total
        )
        for rows in shuffled:
            buffer.add(rows)
        write_parts(self._path, self._rebatch(rows.sort_by(_INDEX) for _, rows in buffer.drain()))

    def _number_rows(self, batches: Iterable[pa.Table]) -> Iterator[pa.Table]:
        offset = 0
        for batch in batches:
            if len(times := to_micros_array(batch[REQUEST_TIME_COLUMN])):
                self._time_bounds += [int(times.min()), int(times.max())]
            yield batch.append_column(_INDEX, pa.array(offset + np.arange(len(batch))))
            offset += len(batch)

    def _rebatch(self, groups: Iterator[pa.Table]) -> Iterator[pa.Table]:
        rows = next(groups)
        for size in self.sizes:
            while len(rows) < size:
                rows = pa.concat_tables([rows, next(groups)])
            yield rows.slice(0, size)
            rows = rows.slice(size)

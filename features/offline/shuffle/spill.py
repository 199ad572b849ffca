"""Regroups rows by bucket within one process, spilling to disk if they do not fit in memory."""

from __future__ import annotations

import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

import numpy as np
import pyarrow as pa

from tondo.features.batch.queries import Ints
from tondo.features.offline.shuffle.exchange import open_exchange, write_partitioned
from tondo.features.reading.batching import row_ranges

SPILL_BUCKETS = 1_024
MAX_BUFFERED_ROWS = 250_000


class SpillBuffer:
    """Collects rows and returns them in groups of whole buckets.

    ``assign`` maps rows to buckets below ``SPILL_BUCKETS``. If ``folder`` is None, all rows stay in
    memory and form one group.
    """

    def __init__(self, folder: Path | None, assign: Callable[[pa.Table], Ints]) -> None:
        self._folder, self._assign = folder, assign
        self._tables: list[pa.Table] = []
        self._paths: list[str] = []
        self._bucket_sizes = np.zeros(SPILL_BUCKETS, dtype=np.int64)

    def add(self, rows: pa.Table) -> None:
        """Adds rows. Call it at least once, and always with the same columns."""
        self._tables.append(rows)
        if self._folder is not None and sum(map(len, self._tables)) > MAX_BUFFERED_ROWS:
            self._spill()

    def drain(self) -> Iterator[tuple[range, pa.Table]]:
        """Yields ranges that cover all buckets, each with its rows, and then deletes the files.

        A group exceeds ``MAX_BUFFERED_ROWS`` only if a single bucket does.
        """
        if not self._paths:
            yield range(SPILL_BUCKETS), self._take_buffered_rows()
            return
        if self._tables:
            self._spill()
        for buckets in row_ranges(self._bucket_sizes.tolist(), MAX_BUFFERED_ROWS):
            yield buckets, pa.concat_tables(_read_buckets(path, buckets) for path in self._paths)
        for path in self._paths:
            Path(path).unlink()

    def _take_buffered_rows(self) -> pa.Table:
        tables, self._tables = self._tables, []
        return pa.concat_tables(tables)

    def _spill(self) -> None:
        rows, path = self._take_buffered_rows(), f"{self._folder}/{uuid.uuid4().hex}.arrow"
        self._bucket_sizes += write_partitioned(path, rows, self._assign(rows), SPILL_BUCKETS)
        self._paths.append(path)


def _read_buckets(path: str, buckets: range) -> pa.Table:
    file = open_exchange(path)
    return pa.Table.from_batches([file.get_batch(bucket) for bucket in buckets]).combine_chunks()

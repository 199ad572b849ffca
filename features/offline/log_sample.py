"""Samples prediction logs in bounded memory and time."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.features.offline.lake import Condition, Lake
from tondo.features.offline.shuffle.row_sample import RowSample, sample_rows
from tondo.features.offline.tables.event_files import group_files
from tondo.features.offline.tables.lake_events import LakeEvents

MAX_SCANNED_ROWS = 20_000_000
"""The approximate number of rows to read. Of larger logs, only a random subset of files is read."""
_BATCH_ROWS = 100_000


def sample_log(
    lake: Lake,
    tables: Sequence[str],
    columns: Sequence[str],
    where: Sequence[Condition],
    select: Callable[[pa.Table], pa.Table] = lambda rows: rows,
) -> RowSample:
    """Samples the rows of one or more log tables that match ``where`` and that ``select`` returns.

    If files were skipped, the sample's total is an estimate.
    """
    if not hasattr(lake, "files"):
        return sample_rows(select(lake.scan(t, columns=columns, where=where)) for t in tables)
    file_lake: Any = lake
    files = {table: file_lake.files(table, where=where) for table in tables}
    stored_rows = sum(file.rows for file in chain(*files.values()))
    share, random = MAX_SCANNED_ROWS / max(stored_rows, 1), np.random.default_rng(1)
    files = {table: [f for f in files[table] if random.random() < share] for table in tables}
    scanned_rows = sum(file.rows for file in chain(*files.values()))

    def read_batches() -> Iterator[pa.Table]:
        yield LakeEvents(lake, tables[0]).scan(0, columns)  # supplies the schema if nothing matches
        for table in tables:
            for group in group_files(files[table], _BATCH_ROWS):
                yield select(file_lake.read(table, group, columns=columns, where=where))

    sample = sample_rows(read_batches())
    return RowSample(sample.rows, sample.total * stored_rows // max(scanned_rows, 1))

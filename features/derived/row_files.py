"""Reads and writes a source's rows as Arrow tables."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.features.algebra.view import late_event_mask
from tondo.features.derived.recomputation import RowFiles
from tondo.features.offline.tables.data_files import FileLayout
from tondo.features.offline.tables.event_files import escape_name
from tondo.features.system.lake_files import resolve_file_system
from tondo.features.values.dtypes import DType, arrow_schema
from tondo.features.values.time_ranges import Ranges


def scratch_layout(folder: str, columns: Mapping[str, DType]) -> FileLayout:
    """Returns a layout for temporary files, which can be read like those of a table."""
    return FileLayout(f"{folder}/", arrow_schema({escape_name(n): t for n, t in columns.items()}))


def read_row_groups(
    location: str, columns: Mapping[str, DType], groups: Sequence[int] | None = None
) -> Iterator[pa.Table]:
    """Yields a file's row groups. Columns that were added after it was written are null."""
    filesystem, path = resolve_file_system(location)
    schema, names = arrow_schema(columns), [*map(escape_name, columns)]
    with pq.ParquetFile(path, filesystem=filesystem) as file:
        for group in range(file.num_row_groups) if groups is None else groups:
            rows = file.read_row_group(group, names)
            arrays = [rows[n] if n in rows.column_names else pa.nulls(len(rows)) for n in names]
            yield pa.Table.from_arrays(arrays, schema=schema)


def select_from(rows: pa.Table, selection: RowFiles) -> pa.Table:
    """Drops the rows that are late, outside the ranges or after the cut."""
    source = selection.source
    if selection.ranges is None and selection.cut is None and source.lateness is None:
        return rows
    event_times, available_times = (
        micros(rows[source.event_time]),
        micros(rows[source.available_at]),
    )
    mask = range_mask(event_times, selection.ranges)
    if selection.cut is not None:
        mask &= available_times <= selection.cut
    mask &= ~late_event_mask(rows, source)
    return rows if mask.all() else rows.filter(mask)


def micros(times: pa.ChunkedArray) -> npt.NDArray[np.int64]:
    """Converts times without nulls to UTC µs."""
    return np.asarray(times.cast(pa.int64()).to_numpy())


def range_mask(times: npt.NDArray[np.int64], ranges: Ranges | None) -> npt.NDArray[np.bool_]:
    """Marks the times that are in the ranges. None is all times."""
    if ranges is None:
        return np.ones(len(times), dtype=bool)
    edges = np.array(ranges, dtype=np.int64).ravel()
    return np.asarray(np.searchsorted(edges, times, side="right") % 2 == 1)

"""The datasource and the datasink on either side of a user's Ray Data function."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import ray.data
from ray.data.block import BlockAccessor, BlockMetadata

from tondo.features.derived.columns import ResultColumn
from tondo.features.derived.output import Output, WrittenRows
from tondo.features.derived.recomputation import RowFiles
from tondo.features.derived.row_files import read_row_groups, select_from
from tondo.features.errors import BadInput
from tondo.features.reading.batching import row_ranges
from tondo.features.reading.type_inference import is_naive_time_type, to_logical_type
from tondo.features.system.lake_files import read_with_prefetch, resolve_file_system
from tondo.features.values.dtypes import arrow_schema

_TASK_BYTES = 32 << 20
"""The most encoded data for one read task. Smaller files share a task."""


class InputDatasource(ray.data.Datasource):  # type: ignore[misc]
    """Reads the selected rows of an input."""

    def __init__(self, rows: RowFiles) -> None:
        super().__init__()
        self._selection = replace(rows, paths=())
        sizes = read_with_prefetch(_row_group_sizes, rows.paths, next(iter(rows.paths), ""))
        self._group_sizes = {
            (path, group): size
            for path, file_sizes in zip(rows.paths, sizes, strict=True)
            for group, (_, size) in enumerate(file_sizes)
        }
        self.row_count = sum(count for file_sizes in sizes for count, _ in file_sizes)

    def estimate_inmemory_data_size(self) -> int:
        """Returns the uncompressed size of the files, in bytes."""
        return sum(self._group_sizes.values())

    def get_read_tasks(self, parallelism: int, *args: Any, **kwargs: Any) -> list[Any]:
        """Returns at least one task, so that an empty input still has a schema."""
        groups, sizes = list(self._group_sizes), list(self._group_sizes.values())
        limit = min(_TASK_BYTES, sum(sizes) // max(1, parallelism))
        parts = [slice(part.start, part.stop) for part in row_ranges(sizes, limit)] or [slice(0)]
        return [
            ray.data.ReadTask(
                partial(_read, self._selection, groups[part]),
                BlockMetadata(
                    num_rows=None, size_bytes=sum(sizes[part]), exec_stats=None, input_files=None
                ),
                schema=arrow_schema(self._selection.source.schema or {}),
            )
            for part in parts
        ]


def _row_group_sizes(location: str) -> list[tuple[int, int]]:
    filesystem, path = resolve_file_system(location)
    footer = pq.read_metadata(path, filesystem=filesystem)
    groups = map(footer.row_group, range(footer.num_row_groups))
    return [(group.num_rows, group.total_byte_size) for group in groups]


def _read(selection: RowFiles, groups: Sequence[tuple[str, int]]) -> Iterator[pa.Table]:
    source = selection.source
    if not groups:
        yield arrow_schema(source.schema or {}).empty_table()
    for path, group in groups:
        for rows in read_row_groups(path, source.columns, [group]):
            yield select_from(rows, selection).drop_columns([*source.lateness_columns])


class OutputDatasink(ray.data.Datasink):  # type: ignore[misc]
    """Validates blocks and writes them as data files. ``written`` lists those afterwards."""

    def __init__(self, output: Output, utc_columns: Collection[str]) -> None:
        self._output = output
        self._utc_columns = utc_columns
        self.written = WrittenRows()

    def write(self, blocks: Iterable[Any], ctx: Any) -> WrittenRows:
        """Writes the blocks of one task."""
        tables = (BlockAccessor.for_block(block).to_arrow() for block in blocks)
        return self._output.write(_to_plain_arrow(rows, self._utc_columns) for rows in tables)

    def on_write_complete(self, write_result: Any) -> None:
        """Collects the files of the task attempts that succeeded."""
        self.written = WrittenRows.combine(write_result.write_returns)


def infer_columns(dataset: Any, utc_columns: Collection[str]) -> list[ResultColumn]:
    """Infers column types from all blocks, because one block's values may be all null or whole."""

    def describe_block(rows: pa.Table) -> dict[str, list[str]]:
        rows = _to_plain_arrow(rows, utc_columns)
        columns = [
            (name, _dtype(values.type), str(values.type), values.null_count < len(values))
            for name, values in zip(rows.column_names, rows.columns, strict=True)
        ]
        return {"columns": [json.dumps(columns)]}

    blocks = dataset.map_batches(describe_block, batch_size=None, batch_format="pyarrow")
    candidates = [column for row in blocks.take_all() for column in json.loads(row["columns"])]
    if not candidates:
        raise BadInput(
            "the function returned no rows to infer the columns from", "Declare schema={…}."
        )
    columns: dict[str, Any] = {}
    for column in candidates:
        columns[column[0]] = max(columns.get(column[0], column), column, key=_type_priority)
    return [ResultColumn(*column[:3]) for column in columns.values()]


def _type_priority(column: Sequence[Any]) -> tuple[bool, ...]:
    _, dtype, _, has_values = column
    return has_values, "null" not in str(dtype), "float" in str(dtype)


def _dtype(kind: pa.DataType) -> str | None:
    if pa.types.is_null(kind):
        return "null"
    if pa.types.is_list(kind) and pa.types.is_null(kind.value_type):
        return "list<null>"
    return "naive" if is_naive_time_type(kind) else to_logical_type(kind)[0]


def _to_plain_arrow(rows: pa.Table, utc_columns: Collection[str]) -> pa.Table:
    """Converts vectors to lists, and restores the time zone that NumPy batches drop."""
    for index, field in enumerate(rows.schema):
        kind, values = field.type, rows.column(index)
        if "tensor" in getattr(kind, "extension_name", "") and len(kind.shape) == 1:
            values = pa.chunked_array([part.storage for part in values.chunks], kind.storage_type)
            if pa.types.is_struct(values.type):  # vectors of different lengths
                values = values.combine_chunks().field("data")
        elif field.name in utc_columns and pa.types.is_timestamp(kind) and kind.tz is None:
            values = values.cast(pa.timestamp(kind.unit, "UTC"))
        rows = rows.set_column(index, field.name, values)
    return rows

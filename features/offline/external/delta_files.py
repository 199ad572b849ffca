"""Lists and reads single files of a Delta table, which Delta's query engine cannot select."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import date
from functools import cached_property
from typing import Any
from urllib.parse import unquote

import orjson
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from deltalake import DeltaTable

from tondo.features.offline.lake import Condition
from tondo.features.offline.tables.changes import UnknownChanges

AddAction = dict[str, Any]
"""A data file's entry in the log, with flattened names such as ``partition.day``."""
_VECTOR = "deletion_vector.pathOrInlineDv"


class DeltaFiles:
    """The files of one version. ``storage`` is a ``DeltaStorageHandler`` for the table's folder."""

    def __init__(self, table: DeltaTable, storage: Any, address: str) -> None:
        self._table, self._storage, self._address = table, storage, address
        self.schema = pa.schema(table.schema())

    @cached_property
    def actions(self) -> dict[str, AddAction]:
        """The data files, by a key that changes whenever their rows do."""
        actions = self._action_table
        names = [n for n in actions.column_names if not n.startswith(("min.", "max.", "null_"))]
        # Older releases of deltalake do not list deletion vectors, so any version may add some.
        version = self._table.version() if self._has_vectors else None
        return {
            f"{each['path']} {each['size_bytes']} {each.get(_VECTOR, version)} "
            f"{each.get('deletion_vector.offset')}": each
            for each in actions.select(names).to_pylist()
        }

    def missing_from(self, other: DeltaFiles, bounds: Sequence[Condition]) -> list[AddAction]:
        """Returns the files that another version lacks, and that may have rows within bounds."""
        actions, later_paths = self._action_table, set()
        for bound in bounds:
            name = f"min.{self.stored_name(bound.column)}"
            is_end_time = bound.operator == "<" and isinstance(bound.value, date)
            if is_end_time and name in actions.column_names:
                is_later = pc.greater_equal(actions[name], bound.value)
                later_paths.update(actions["path"].filter(is_later).to_pylist())
        return [
            action
            for key, action in self.actions.items()
            if key not in other.actions and action["path"] not in later_paths
        ]

    @cached_property
    def _action_table(self) -> pa.Table:
        if not self._table.file_uris():
            return pa.table({})
        # The library's own flatten=True fails if only some files have deletion vectors.
        return pa.table(self._table.get_add_actions()).flatten()

    def stored_name(self, column: str) -> str:
        """Returns a column's name in the data files."""
        metadata = self.schema.field(column).metadata or {}
        name = metadata.get(b"delta.columnMapping.physicalName")
        return name.decode() if name and self._column_mapping != "none" else column

    def read(self, action: AddAction, columns: Sequence[str]) -> Iterator[pa.Table]:
        """Yields a file's undeleted rows in the table's types. May raise UnknownChanges."""
        path, start = unquote(action["path"]), 0
        schema = pa.schema([(name, self.schema.field(name).type) for name in columns])
        if ":/" in path or path.startswith("/"):
            raise UnknownChanges(f"table {self._address} has changed files outside its folder")
        has_structs = any("struct<" in str(each) for each in schema.types)
        if self._column_mapping == "id" or (self._column_mapping == "name" and has_structs):
            raise UnknownChanges(f"table {self._address} maps columns by id, or maps nested ones")
        mask = self._mask(action)
        with self._storage.open_input_file(path) as stream:
            file = pq.ParquetFile(stream, coerce_int96_timestamp_unit="us", pre_buffer=False)
            names = [*map(self.stored_name, columns)]
            for batch in file.iter_batches(columns=names, use_threads=False):
                rows = pa.table([self._column(action, batch, field) for field in schema], schema)
                keep = mask.slice(min(start, len(mask)), len(rows))  # it may end before the file
                yield pa.concat_tables([rows[: len(keep)].filter(keep), rows[len(keep) :]])
                start += len(rows)

    def _column(self, action: AddAction, batch: pa.RecordBatch, field: pa.Field) -> pa.Array:
        name = self.stored_name(field.name)
        if field.name in self._table.metadata().partition_columns:
            key = (
                f"partition.{name}" if f"partition.{name}" in action else f"partition.{field.name}"
            )
            return pa.repeat(pa.scalar(action[key], field.type), len(batch))
        if name not in batch.schema.names:  # added after the file was written
            return pa.nulls(len(batch), field.type)
        try:
            return batch.column(name).cast(field.type)
        except pa.ArrowException:
            reason = f"a file of table {self._address} has another type for column {field.name!r}"
            raise UnknownChanges(reason) from None

    def _mask(self, action: AddAction) -> pa.Array:
        """Returns which of a file's first rows its deletion vector keeps."""
        if not action.get(_VECTOR, self._has_vectors):
            return pa.array([], pa.bool_())
        suffix = f"/{unquote(action['path'])}"
        masks = [mask for uri, mask in self._masks.items() if unquote(uri).endswith(suffix)]
        if len(masks) != 1:
            raise UnknownChanges(f"the deletion vectors of table {self._address} cannot be listed")
        return masks[0]

    @cached_property
    def _masks(self) -> dict[str, pa.Array]:
        vectors = pa.RecordBatchReader.from_stream(self._table.deletion_vectors()).read_all()
        pairs = zip(vectors["filepath"], vectors["selection_vector"], strict=True)
        return {uri.as_py(): mask.values for uri, mask in pairs}

    @cached_property
    def _has_vectors(self) -> bool:
        return "deletionVectors" in (self._table.protocol().reader_features or ())

    @cached_property
    def _column_mapping(self) -> str:
        return self._table.metadata().configuration.get("delta.columnMapping.mode", "none")


def is_compaction(storage: Any, version: int) -> bool:
    """Whether a commit declares that it only moves rows between files."""
    try:
        with storage.open_input_file(f"_delta_log/{version:020}.json") as stream:
            entries = [orjson.loads(line) for line in stream.read().splitlines() if line.strip()]
    except FileNotFoundError:
        return False
    files = [file for entry in entries if (file := entry.get("add") or entry.get("remove"))]
    return bool(files) and not any(file.get("dataChange", True) for file in files)

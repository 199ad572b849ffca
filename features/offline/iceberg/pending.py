"""Reads data files that are written but not yet committed."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

import pyarrow as pa
from pyiceberg.manifest import DataFile
from pyiceberg.schema import Schema

from tondo.features.offline.iceberg.staging import FileLake, LakeFile
from tondo.features.offline.lake import Condition
from tondo.features.offline.null_counts import NullCounts
from tondo.features.offline.tables.event_files import group_files

_BATCH_ROWS = 500_000


@dataclass(frozen=True, slots=True)
class PendingFiles:
    """The files that a commit would add and remove. ``where`` selects the new rows among them."""

    lake: FileLake
    name: str
    schema: Schema
    added: Sequence[LakeFile]
    removed: Sequence[DataFile]
    where: Sequence[Condition]

    def read(self, columns: Sequence[str]) -> Iterator[pa.Table]:
        """Reads the new rows in batches."""
        for files in group_files(self.added, _BATCH_ROWS) if self.added else ():
            yield self.lake.read(self.name, files, columns=columns, where=self.where)

    def null_counts(self, columns: Sequence[str]) -> NullCounts:
        """Counts the nulls that the table would have after the commit."""
        removed_paths = {file.file_path for file in self.removed}
        files = (file.data for file in (*self.lake.files(self.name), *self.added))
        return count_nulls(
            self.schema, [file for file in files if file.file_path not in removed_paths], columns
        )


def count_nulls(schema: Schema, files: Sequence[DataFile], columns: Iterable[str]) -> NullCounts:
    """Counts the nulls in the given columns, using data file statistics."""
    fields = {field.name: field for field in schema.fields}
    counts = NullCounts(sum(file.record_count for file in files))
    for column in dict.fromkeys(columns):
        field = fields.get(column)
        # Statistics are kept for the elements of a list, not for the list.
        leaf_field_id = field and getattr(field.field_type, "element_id", field.field_id)
        for file in (data_file for data_file in files if data_file.value_counts):
            value_count, null_count = (
                file.value_counts.get(leaf_field_id),
                file.null_value_counts.get(leaf_field_id),
            )
            if value_count is None:
                counts.add_absent(column, file.record_count)
            elif value_count == null_count:
                counts.nulls[column] += file.record_count
                counts.empty[column] += file.record_count
            elif field and leaf_field_id == field.field_id:
                counts.nulls[column] += null_count or 0
    return counts

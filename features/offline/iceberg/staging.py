"""A table's data files, and the operations on them that commits are built from."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

import pyarrow as pa
from pyiceberg.manifest import DataFile

from tondo.features.offline.lake import (
    ArrowRows,
    CommitCheck,
    Condition,
)
from tondo.features.reading.batching import VALUE_BYTES


@dataclass(frozen=True, slots=True)
class LakeFile:
    """A data file in a snapshot. ``bucket`` is None for unbucketed tables and null keys."""

    table: str
    snapshot: int
    bucket: int | None
    rows: int
    data: DataFile

    @property
    def path(self) -> str:
        """The path of the Parquet file."""
        return str(self.data.file_path).removeprefix("file://")

    @property
    def decoded_bytes(self) -> int:
        """A low estimate of the file's size in memory."""
        values = sum((self.data.value_counts or {}).values())
        return max(int(self.data.file_size_in_bytes), values * VALUE_BYTES)


@dataclass(frozen=True, slots=True)
class StagedFiles:
    """A picklable list of data files that have been written but not yet committed."""

    write_id: str
    rows: int
    files: tuple[DataFile, ...]


class FileLake(Protocol):
    """The part of ``IcebergLake`` that works with single files."""

    def files(self, name: str, *, where: Sequence[Condition] = ()) -> list[LakeFile]:
        """Lists the data files that may contain matching rows."""
        ...

    def read(
        self,
        name: str,
        files: Sequence[LakeFile],
        *,
        columns: Sequence[str] | None = None,
        where: Sequence[Condition] = (),
    ) -> pa.Table:
        """Reads the matching rows of these files."""
        ...

    def stage(self, name: str, data: ArrowRows) -> StagedFiles:
        """Writes rows to data files without committing them."""
        ...

    def check_staged(
        self,
        name: str,
        staged: Sequence[StagedFiles],
        check: CommitCheck | None,
        instead_of: Sequence[DataFile],
        where: Sequence[Condition],
    ) -> None:
        """Passes staged files to ``check``, and deletes them if it raises an error."""
        ...

    def commit(
        self,
        name: str,
        staged: Sequence[StagedFiles],
        *,
        digest: str = "",
        summary: Mapping[str, str],
        instead_of: Sequence[DataFile],
    ) -> int:
        """Atomically replaces files with staged ones, and returns the new snapshot id."""
        ...

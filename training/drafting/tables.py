"""The tables that the stages pass on. They are immutable, and cache their statistics."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.findings import Finding
from tondo.features.reading.format import Format
from tondo.features.system.files import is_partition
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.dtypes import DType

ColumnName = tuple[str, str]
"""A table name and a column name."""
Floats = npt.NDArray[np.float64]
Ints = npt.NDArray[np.int64]
Mask = npt.NDArray[np.bool_]
MAX_ROWS, MAX_BYTES = 500_000, 1 << 30
"""Reading stops when a table has both this many rows and this size in memory.

Links, sums and split dates need all rows to be exact. Ingestion still loads every row.
"""
FLOAT32_MAX = float(np.finfo(np.float32).max)
"""The largest value that models can handle, since they use 32-bit floats."""
_YEARS = (1_500, 2_200)


@dataclass(frozen=True)
class DraftColumn:
    """A typed column with a normalized name.

    Attributes:
        origin: The column of the user's files that it is, or that it was computed from.
        is_key: Whether a link or an option shows that it is an id.
        is_kept: Whether it was passed to ``--keep``.
    """

    name: str
    dtype: DType
    values: pa.Array
    origin: ColumnName = ("", "")
    is_key: bool = False
    is_kept: bool = False

    @cached_property
    def codes(self) -> Ints:
        """A zero-based code for each distinct value, and -1 for null."""
        values = self.values
        if self.is_list:  # Arrow cannot compare lists
            values = pa.array(
                [v if v is None else repr(v) for v in values.to_pylist()], pa.string()
            )
        return np.asarray(values.dictionary_encode().indices.fill_null(-1), np.int64)

    @cached_property
    def floats(self) -> Floats:
        """The values as floats: strings as codes, lists as lengths, and nulls as NaN.

        Values too large for a model are NaN too, because statistics on them would overflow.
        """
        if self.dtype == "str":
            return np.where(self.codes < 0, np.nan, self.codes)
        values = pc.list_value_length(self.values) if self.is_list else self.values
        values = values.cast(pa.int64()) if self.dtype == "time" else values
        floats = values.cast(pa.float64(), safe=False).to_numpy(zero_copy_only=False)
        return np.asarray(np.where(np.abs(floats) < FLOAT32_MAX, floats, np.nan))

    @cached_property
    def times(self) -> Ints:
        """The non-null timestamps in UTC µs."""
        return np.asarray(self.values.drop_null().cast(pa.int64()))

    @cached_property
    def distinct_count(self) -> int:
        """The number of distinct non-null values."""
        if self.dtype in ("int", "time"):  # sorting is several times as fast as hashing
            return len(sorted_distinct(np.asarray(self.values.drop_null())))
        return int(self.codes.max(initial=-1)) + 1

    @cached_property
    def as_key(self) -> DraftColumn:
        """The column as integers if it has whole floats, as pandas writes ids with gaps."""
        if self.dtype != "float":
            return self
        is_missing = np.isnan(self.floats)
        numbers = self.floats[~is_missing]
        if not len(numbers) or (numbers % 1).any() or np.abs(numbers).max() > 2**53:
            return self
        values = pa.array(np.nan_to_num(self.floats).astype(np.int64), mask=is_missing)
        return replace(self, dtype="int", values=values)

    @property
    def non_null_count(self) -> int:
        """The number of values that are not null."""
        return int(len(self.values) - self.values.null_count)

    @property
    def is_unique(self) -> bool:
        """Whether all values are distinct and non-null."""
        return bool(self.distinct_count == len(self.values) > 0)

    @property
    def is_list(self) -> bool:
        """Whether each value is a list."""
        return "<" in self.dtype

    @property
    def has_key_type(self) -> bool:
        """Whether the column's type is valid for an entity key."""
        return self.dtype in ("str", "int")

    @property
    def has_years(self) -> bool:
        """Whether nearly all values are numbers that may be years."""
        if self.dtype not in ("int", "float") or not self.non_null_count:
            return False
        is_year = (self.floats >= _YEARS[0]) & (self.floats < _YEARS[1])
        return bool(is_year.sum() >= 0.98 * self.non_null_count)


@dataclass(frozen=True, slots=True)
class Step:
    """A call of a function in prepare.py. ``other`` are the steps of its second table, if any."""

    function: str
    arguments: Mapping[str, Any] = field(hash=False)
    other: tuple[Step, ...] = ()


@dataclass(frozen=True, slots=True)
class UnparsedTime:
    """A possible event time column that was not parsed as a timestamp.

    Attributes:
        problem: The reason the column was not parsed.
        remedy: The suggested fix. Empty if passing the column to ``--time`` is enough.
        may_be_category: Whether the values could also be categories, such as Fall 2025.
    """

    column: str
    problem: str
    remedy: str = ""
    may_be_category: bool = False

    def hint(self, table: str = "") -> str:
        """Returns a hint on parsing the column as a timestamp. Set ``table`` if it is linked."""
        name = shlex.quote(f"{table}.{self.column}" if table else self.column)
        return self.remedy or f"If it is a timestamp, add --time {name}."


@dataclass(frozen=True, slots=True)
class Table:
    """A table read from one or more files.

    Attributes:
        left_out: The reason for each column of the files that was not read.
        headers: The column names as spelled in the files.
        unread_times: Columns that may be times but were not parsed as such.
        local_zone: The time zone specified by the user or stored in the file, if any.
        steps: The steps that produce this table from its files, starting with ``read``.
        changes: How the table differs from its files. With any, the project needs a prepared copy.
        file_rows: The row count of each file.
    """

    name: str
    path: Path
    columns: Mapping[str, DraftColumn]
    left_out: Mapping[str, str] = field(default_factory=dict)
    format: Format = field(default_factory=Format)
    headers: Mapping[str, str] = field(default_factory=dict)
    findings: Sequence[Finding] = ()
    files: Sequence[Path] = ()
    unread_times: Sequence[UnparsedTime] = ()
    local_zone: str = ""
    steps: tuple[Step, ...] = ()
    changes: Sequence[str] = ()
    file_rows: Sequence[int] = ()

    @property
    def rows(self) -> int:
        """The number of rows that were read."""
        return max((len(column.values) for column in self.columns.values()), default=0)

    @property
    def is_complete(self) -> bool:
        """Whether the table was read in full rather than truncated at the size limit."""
        columns = self.columns.values()
        return self.rows < MAX_ROWS or sum(c.values.nbytes for c in columns) < 0.9 * MAX_BYTES

    @property
    def zone(self) -> str:
        """The time zone in which times without an offset are read."""
        return self.format.zone or "UTC"

    @property
    def time_parts(self) -> set[str]:
        """The columns, such as year and month, from which its event time was built."""
        return {name for step in self.steps for name in step.arguments.get("parts", {}).values()}

    def schema(self) -> dict[str, DType]:
        """Returns a mapping from column name to type."""
        return {name: column.dtype for name, column in self.columns.items()}

    def select(self, names: Iterable[str]) -> list[DraftColumn]:
        """Returns the columns with these names, in that order."""
        return [self.columns[name] for name in names]

    def to_arrow(self) -> pa.Table:
        """Returns the rows."""
        return pa.table({name: column.values for name, column in self.columns.items()})

    def relative_paths(self) -> list[Path]:
        """Returns the file paths relative to their common parent folder."""
        paths = [Path(os.path.abspath(path)) for path in self.files]
        root = Path(os.path.commonpath([path.parent for path in paths]))
        while is_partition(root):  # such folders are columns
            root = root.parent
        return [path.relative_to(root) for path in paths]

    def with_findings(self, *findings: Finding) -> Table:
        """Returns a copy with more findings."""
        return replace(self, findings=(*self.findings, *findings))

    def with_columns(self, columns: Iterable[DraftColumn]) -> Table:
        """Returns a copy in which these columns replace those of the same name."""
        return replace(self, columns={**self.columns, **{c.name: c for c in columns}})

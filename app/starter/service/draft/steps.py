"""Data preparation steps, recorded by init and replayed by prepare.py."""

from __future__ import annotations

from dataclasses import dataclass

NamePairs = tuple[tuple[str, str], ...]


@dataclass(frozen=True, slots=True)
class ReadFiles:
    """Reads a table's files. This is always the first step.

    Rows are deduplicated across files on the ``same`` columns, and the last file wins. Ids in the
    ``per_file`` columns are prefixed with their file's label.
    """

    table: str
    same: tuple[str, ...] = ()
    per_file: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class DropDuplicates:
    """Deduplicates rows on ``columns``, keeping the first occurrence."""

    columns: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class CastKey:
    """Casts a key column to match the type on the other side of a join."""

    column: str
    dtype: str


@dataclass(frozen=True, slots=True)
class AddConstant:
    """Adds a constant column whose value is the column's name."""

    column: str


@dataclass(frozen=True, slots=True)
class AddRowNumber:
    """Adds a column that numbers the rows from 1."""

    column: str


@dataclass(frozen=True, slots=True)
class AddTime:
    """Builds a timestamp column from ``parts``, a sequence of (unit, column) pairs."""

    column: str
    parts: NamePairs
    zone: str


@dataclass(frozen=True, slots=True)
class AddTimeOfDay:
    """Combines the date in ``column`` with the time of day in ``clock``."""

    column: str
    clock: str
    zone: str


@dataclass(frozen=True, slots=True)
class FillStartDates:
    """Fills missing start dates of validity periods with 1900-01-01."""

    column: str


@dataclass(frozen=True, slots=True)
class ConvertToFlag:
    """Converts a column to bool: ``mark`` becomes true and blank becomes false."""

    column: str
    mark: str


@dataclass(frozen=True, slots=True)
class AddPeriodEnd:
    """Adds a column with the end of each row's period, given its ``start`` column."""

    column: str
    start: str
    period: str
    zone: str


@dataclass(frozen=True, slots=True)
class JoinColumns:
    """Left-joins columns from another table. ``columns`` lists (new, original) names."""

    other: Steps
    on: NamePairs
    columns: NamePairs


@dataclass(frozen=True, slots=True)
class DropLaterRows:
    """Drops rows whose ``time`` is after the joined row's ``other_time``."""

    other: Steps
    on: NamePairs
    time: str
    other_time: str


@dataclass(frozen=True, slots=True)
class AggregateByKey:
    """Aggregates rows by key. ``totals`` pairs names with a function and its arguments."""

    keys: tuple[str, ...]
    totals: tuple[tuple[str, tuple[str, ...]], ...]


Step = (
    ReadFiles
    | DropDuplicates
    | CastKey
    | AddConstant
    | AddRowNumber
    | AddTime
    | AddTimeOfDay
    | FillStartDates
    | ConvertToFlag
    | AddPeriodEnd
    | JoinColumns
    | DropLaterRows
    | AggregateByKey
)
Steps = tuple[Step, ...]

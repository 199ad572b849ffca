"""Data preparation steps, recorded by init and replayed by prepare.py."""

from __future__ import annotations

from dataclasses import dataclass

Pairs = tuple[tuple[str, str], ...]


@dataclass(frozen=True, slots=True)
class Read:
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
class Cast:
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
    parts: Pairs
    zone: str


@dataclass(frozen=True, slots=True)
class AddTimeOfDay:
    """Combines the date in ``column`` with the time of day in ``clock``."""

    column: str
    clock: str
    zone: str


@dataclass(frozen=True, slots=True)
class FillStart:
    """Fills missing start dates of validity periods with 1900-01-01."""

    column: str


@dataclass(frozen=True, slots=True)
class MarkFilled:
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
class LookUp:
    """Left-joins columns from another table. ``columns`` lists (new, original) names."""

    other: Steps
    on: Pairs
    columns: Pairs


@dataclass(frozen=True, slots=True)
class DropLater:
    """Drops rows whose ``time`` is after the joined row's ``other_time``."""

    other: Steps
    on: Pairs
    time: str
    other_time: str


@dataclass(frozen=True, slots=True)
class AddUp:
    """Aggregates rows by key. ``totals`` pairs names with a function and its arguments."""

    keys: tuple[str, ...]
    totals: tuple[tuple[str, tuple[str, ...]], ...]


Step = (
    Read
    | DropDuplicates
    | Cast
    | AddConstant
    | AddRowNumber
    | AddTime
    | AddTimeOfDay
    | FillStart
    | MarkFilled
    | AddPeriodEnd
    | LookUp
    | DropLater
    | AddUp
)
Steps = tuple[Step, ...]

"""The steps from the user's files to a prepared table, which prepare.py repeats."""

from __future__ import annotations

from dataclasses import dataclass

Pairs = tuple[tuple[str, str], ...]


@dataclass(frozen=True, slots=True)
class Read:
    """Reads the files of a table. It is always the first step.

    A row is dropped if a later file has one that is equal in the columns ``same``, if any.
    The ids ``per_file`` get the name of their file as a prefix.
    """

    table: str
    same: tuple[str, ...] = ()
    per_file: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class DropDuplicates:
    """Keeps the first of the rows that are equal in these columns."""

    columns: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Cast:
    """Gives a key the type of the column that it is linked with."""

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
    """Adds ``column``, a time; ``parts`` pairs units such as "year" with their columns."""

    column: str
    parts: Pairs
    zone: str


@dataclass(frozen=True, slots=True)
class AddTimeOfDay:
    """Moves the times of day in ``clock`` into the dates in ``column``."""

    column: str
    clock: str
    zone: str


@dataclass(frozen=True, slots=True)
class FillStart:
    """Replaces the blank starts of validity periods with an early date."""

    column: str


@dataclass(frozen=True, slots=True)
class MarkFilled:
    """Converts a column to bool: ``mark`` becomes true and blank becomes false."""

    column: str
    mark: str


@dataclass(frozen=True, slots=True)
class AddPeriodEnd:
    """Adds ``column``, the end of the ``period``, such as a month, that starts at ``start``."""

    column: str
    start: str
    period: str
    zone: str


@dataclass(frozen=True, slots=True)
class LookUp:
    """Adds columns of the matching row of another table; ``columns`` pairs new and old names."""

    other: Steps
    on: Pairs
    columns: Pairs


@dataclass(frozen=True, slots=True)
class DropLater:
    """Drops the rows whose ``time`` is after ``other_time`` of their row in another table."""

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

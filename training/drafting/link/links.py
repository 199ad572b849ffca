"""The links between tables: which columns refer to which."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from tondo.training.drafting.tables import ColumnName


@dataclass(frozen=True, slots=True)
class Link:
    """A foreign key relationship in which ``source`` references ``target``.

    ``is_likely`` marks a candidate that is worth reporting even if both tables are already in use.
    """

    source: ColumnName
    target: ColumnName
    is_likely: bool = field(default=False, compare=False)

    def __str__(self) -> str:
        return f"{'.'.join(self.source)}={'.'.join(self.target)}"

    @property
    def tables(self) -> frozenset[str]:
        """The names of both tables."""
        return frozenset((self.source[0], self.target[0]))


@dataclass(frozen=True, slots=True)
class Links:
    """The confirmed and candidate links between tables.

    Attributes:
        certain: Confirmed links.
        possible: Candidate links with insufficient evidence.
        mismatched: Links whose column names match but whose values do not, with the reason.
        named: Links specified with ``--link``.
        apart: Tables that contain extra rows of the main table and are never joined.
        unlinked: Columns that the user excluded from joins.
        tenants: For each scoped key, the column within which it is unique.
    """

    certain: Sequence[Link] = ()
    possible: Sequence[Link] = ()
    mismatched: Mapping[Link, str] = field(default_factory=dict)
    named: Sequence[Link] = ()
    apart: Collection[str] = ()
    unlinked: Collection[ColumnName] = ()
    tenants: Mapping[ColumnName, str] = field(default_factory=dict)

    def full_key(self, table: str, name: str) -> tuple[str, ...]:
        """Returns a key's columns, starting with its tenant column if it has one."""
        return (self.tenants[table, name], name) if (table, name) in self.tenants else (name,)

    def whole_key(self, table: str, names: Iterable[str]) -> tuple[str, ...]:
        """Returns the columns of a composite key, with the tenant of each."""
        return tuple(dict.fromkeys(part for name in names for part in self.full_key(table, name)))

    def equivalent_keys(self, column: ColumnName) -> tuple[ColumnName, ...]:
        """Returns ``column`` and all columns transitively linked to it, sorted."""
        column_pairs, linked_columns = (
            [pair for link in self.certain for pair in both_directions(link)],
            {column},
        )
        while new_columns := {b for a, b in column_pairs if a in linked_columns} - linked_columns:
            linked_columns |= new_columns
        return tuple(sorted(linked_columns))

    def explicit_pairs_between(self, table: str, other: str) -> list[tuple[str, str]]:
        """Returns the column pairs that ``--link`` connects between two tables."""
        return Links(self.named).between(table, other)

    def columns(self) -> set[ColumnName]:
        """Returns all columns that are part of a confirmed link."""
        return {end for link in self.certain for end in (link.source, link.target)}

    def between(self, table: str, other: str) -> list[tuple[str, str]]:
        """Returns the linked column pairs between ``table`` and ``other``."""
        column_pairs = [pair for link in self.certain for pair in both_directions(link)]
        return list(
            dict.fromkeys((a[1], b[1]) for a, b in column_pairs if (a[0], b[0]) == (table, other))
        )

    def reachable_tables(self, table: str) -> set[str]:
        """Returns ``table`` and all tables transitively linked to it."""
        reachable_tables = {table}
        while (
            new_tables := {n for k in self.certain if k.tables & reachable_tables for n in k.tables}
            - reachable_tables
        ):
            reachable_tables |= new_tables
        return reachable_tables


def both_directions(link: Link) -> list[tuple[ColumnName, ColumnName]]:
    """Returns the link's columns in both orders."""
    return [(link.source, link.target), (link.target, link.source)]

"""Finds foreign keys that are not on the shortest join path to any table.

For example, customers and stores may both reference regions, but the shortest path uses only one of
those keys.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

import numpy as np

from tondo.app.starter.service.draft.guidance import ColumnName
from tondo.app.starter.service.draft.links import Link, Links
from tondo.app.starter.service.draft.measures import (
    is_unique,
    matching_rows,
    shared_codes,
    take_rows,
)
from tondo.app.starter.service.draft.preparing import JoinKeys, select_columns
from tondo.app.starter.service.draft.tables import Table

_MIN_MATCH_FRACTION = 0.98


def equivalent_columns(
    column: ColumnName, followed_links: Sequence[tuple[ColumnName, ColumnName]]
) -> set[ColumnName]:
    """Returns ``column`` and all columns joined to it, directly or transitively."""
    joined_columns = {column}
    while (
        new_columns := {
            end for pair in followed_links if joined_columns & set(pair) for end in pair
        }
        - joined_columns
    ):
        joined_columns |= new_columns
    return joined_columns


def unfollowed_links(
    tables: Mapping[str, Table],
    links: Links,
    followed_links: Sequence[tuple[ColumnName, ColumnName]],
    is_redundant: Callable[[Link], bool],
) -> list[Link]:
    """Returns the foreign keys that the existing joins do not imply."""

    def is_key(column: ColumnName) -> bool:
        return is_unique(tables[column[0]], links.full_key(*column))

    joined_tables = {table for pair in followed_links for table, _ in pair}
    other_links = [
        link if is_key(link.target) else Link(link.target, link.source)
        for link in dict.fromkeys(links.certain)
        if link.tables <= joined_tables
        and {link.source, link.target} not in map(set, followed_links)
        if is_key(link.target) or is_key(link.source)
    ]
    remaining_links = [
        link
        for link in other_links
        if link.target not in equivalent_columns(link.source, followed_links)
        if link in links.named or not is_redundant(link)
    ]
    for link in remaining_links:  # on the second way to a table, none of its own links is implied
        remaining_links += [
            k for k in other_links if k.source[0] == link.target[0] and k not in remaining_links
        ]
    return remaining_links


def is_redundant_key(
    table: Table, column: str, neighbor: Table, join: JoinKeys, links: Links
) -> bool:
    """Checks whether a foreign key duplicates a column of the joined table ``neighbor``."""
    rows = matching_rows(
        select_columns(table, join.other_columns), select_columns(neighbor, join.columns)
    )
    for table_name, name in links.equivalent_keys((table.name, column)):
        if table_name == neighbor.name and (rows >= 0).any():
            codes, joined_codes = shared_codes(
                [table.columns[column]], [take_rows(neighbor.columns[name], rows)]
            )
            if np.mean((codes == joined_codes)[rows >= 0]) >= _MIN_MATCH_FRACTION:
                return True
    return False

"""Finds foreign keys that are not on the shortest join path to any table.

For example, customers and stores may both reference regions, but the shortest path uses only one of
those keys.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

import numpy as np

from tondo.app.starter.service.draft.guidance import ColumnName
from tondo.app.starter.service.draft.links import Link, Links
from tondo.app.starter.service.draft.measures import is_unique, matching_rows, shared_codes, take
from tondo.app.starter.service.draft.preparing import Join, columns_of
from tondo.app.starter.service.draft.tables import Table

_NEARLY_ALL = 0.98


def equivalent_columns(
    column: ColumnName, followed: Sequence[tuple[ColumnName, ColumnName]]
) -> set[ColumnName]:
    """Returns ``column`` and all columns joined to it, directly or transitively."""
    joined = {column}
    while new_columns := {end for pair in followed if joined & set(pair) for end in pair} - joined:
        joined |= new_columns
    return joined


def unfollowed_links(
    tables: Mapping[str, Table],
    links: Links,
    followed: Sequence[tuple[ColumnName, ColumnName]],
    is_redundant: Callable[[Link], bool],
) -> list[Link]:
    """Returns the foreign keys that the existing joins do not imply."""

    def is_key(column: ColumnName) -> bool:
        return is_unique(tables[column[0]], links.whole_key(*column))

    reached = {table for pair in followed for table, _ in pair}
    others = [
        link if is_key(link.target) else Link(link.target, link.source)
        for link in dict.fromkeys(links.certain)
        if link.tables <= reached and {link.source, link.target} not in map(set, followed)
        if is_key(link.target) or is_key(link.source)
    ]
    unfollowed = [
        link
        for link in others
        if link.target not in equivalent_columns(link.source, followed)
        if link in links.named or not is_redundant(link)
    ]
    for link in unfollowed:  # on the second way to a table, none of its own links is implied
        unfollowed += [k for k in others if k.source[0] == link.target[0] and k not in unfollowed]
    return unfollowed


def is_redundant_key(table: Table, column: str, near: Table, join: Join, links: Links) -> bool:
    """Checks whether a foreign key duplicates a column of the joined table ``near``."""
    rows = matching_rows(columns_of(table, join.other_columns), columns_of(near, join.columns))
    for owner, name in links.same_keys((table.name, column)):
        if owner == near.name and (rows >= 0).any():
            codes, joined_codes = shared_codes(
                [table.columns[column]], [take(near.columns[name], rows)]
            )
            if np.mean((codes == joined_codes)[rows >= 0]) >= _NEARLY_ALL:
                return True
    return False

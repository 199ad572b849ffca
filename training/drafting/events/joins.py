"""Links related tables to the training rows, which exist in no file."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from tondo.training.drafting.link.links import Link, Links
from tondo.training.drafting.link.merging import find_join_paths
from tondo.training.drafting.link.paths import JoinPaths
from tondo.training.drafting.profile.event_times import linked_event_time
from tondo.training.drafting.profile.measures import is_unique
from tondo.training.drafting.tables import Table

TRAINING_ROWS = "the training set"
"""The table name of the training rows. It appears in notes, and no file can have it."""


def find_entity_paths(
    tables: Sequence[Table],
    events: Table,
    key: Sequence[str],
    links: Links,
) -> JoinPaths:
    """Finds the join paths from an entity to all tables, including its table of events.

    ``joins`` starts from the entity. The fields that are reported to the user start from ``events``
    instead, so that they name columns which --link accepts.
    """
    tables_by_name = {table.name: table for table in tables}
    entity_links = [
        Link((TRAINING_ROWS, name), column)
        for name in key
        for column in links.equivalent_keys((events.name, name))
        if column == (events.name, name)
        or _describes_entities(tables_by_name[column[0]], column[1], events, key, links)
    ]
    tenants = {
        (TRAINING_ROWS, n): t for (table, n), t in links.tenants.items() if table == events.name
    }
    entities = replace(
        events, name=TRAINING_ROWS, columns={n: events.columns[n] for n in key}, changes=()
    )
    paths = find_join_paths(
        [entities, *tables],
        TRAINING_ROWS,
        replace(
            links, certain=[*links.certain, *entity_links], tenants={**links.tenants, **tenants}
        ),
    )
    previous = {
        n: events.name if p == TRAINING_ROWS else p
        for n, p in paths.previous.items()
        if n != events.name
    }
    tables_by_name = {n: table for n, table in paths.tables.items() if n != TRAINING_ROWS}
    return replace(paths, tables=tables_by_name, links=links, previous=previous)


def _describes_entities(
    table: Table, column: str, events: Table, key: Sequence[str], links: Links
) -> bool:
    """Checks whether a table can be joined by entity.

    Details of events, such as order lines, must get their event's time instead. By entity, they
    would include the future.
    """
    has_event_link = any(name not in key for name, _ in links.between(events.name, table.name))
    return table.name != events.name and (
        bool(linked_event_time(table)) or is_unique(table, [column]) or not has_event_link
    )

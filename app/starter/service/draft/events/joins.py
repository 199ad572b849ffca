"""Links related tables to the training rows, which exist in no file."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from tondo.app.starter.service.draft.guidance import ColumnName, InitOptions
from tondo.app.starter.service.draft.links import Link, Links
from tondo.app.starter.service.draft.measures import is_unique
from tondo.app.starter.service.draft.routes import JoinPaths, find_join_paths, linked_event_time
from tondo.app.starter.service.draft.tables import Table

TRAINING_ROWS = "the training set"
"""The table name of the training rows. It appears in notes, and no file can have it."""


def find_entity_paths(
    tables: Sequence[Table],
    events: Table,
    key: Sequence[str],
    links: Links,
    ids: Collection[ColumnName],
    guidance: InitOptions,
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
    routes = find_join_paths(
        [entities, *tables],
        TRAINING_ROWS,
        replace(links, certain=[*links.certain, *entity_links], tenants=links.tenants | tenants),
        ids,
        guidance.keep,
    )
    names = {TRAINING_ROWS: events.name}
    routes.previous = {n: names.get(p, p) for n, p in routes.previous.items() if n != events.name}
    routes.followed = [
        ((names.get(table, table), column), other)
        for (table, column), other in routes.followed
        if other[0] != events.name
    ]
    routes.unfollowed = [link for link in routes.unfollowed if TRAINING_ROWS not in link.tables]
    return routes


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

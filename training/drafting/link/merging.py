"""Denormalizes indirectly linked tables, since a view reads one source by one of its keys."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from tondo.training.drafting.link.links import Links
from tondo.training.drafting.link.paths import JoinPaths, find_predecessors, find_steps
from tondo.training.drafting.profile.event_times import is_update_time, linked_event_time
from tondo.training.drafting.profile.ids import value_columns
from tondo.training.drafting.profile.key_names import strip_key_marker
from tondo.training.drafting.profile.measures import count_keys, is_unique
from tondo.training.drafting.steps.marked_rows import without_marked_rows
from tondo.training.drafting.steps.running import (
    JoinKeys,
    aggregate_by_key,
    unused_name,
    with_lookups,
)
from tondo.training.drafting.tables import Table

TOO_LARGE_REASON = (
    "it is too large for init to prepare: join or aggregate it in your database first"
)


def find_join_paths(tables: Sequence[Table], main: str, links: Links) -> JoinPaths:
    """Finds the best path from ``main`` to every other table, and makes it one step long."""
    merger = _Merger({table.name: table for table in tables}, main, links)
    indirect = [name for name, parent in merger.previous.items() if parent != main]
    lookups = {name for name in indirect if merger.is_lookup(name)}
    for name in reversed(indirect):  # farthest first, so that columns move toward the main table
        if name in lookups or merger.previous[name] in lookups:
            merger.merge(name, is_lookup=name in lookups)
    for name in indirect:
        if name not in merger.merged and name not in merger.unused:
            merger.inherit_keys(name)
    return JoinPaths(
        tables=merger.tables,
        links=links,
        previous=merger.previous,
        steps=merger.steps,
        joins=merger.joins,
        merged=merger.merged,
        unused=merger.unused,
    )


class _Merger:
    """Builds the fields of ``JoinPaths``."""

    def __init__(self, tables: dict[str, Table], main: str, links: Links) -> None:
        self.tables, self.previous = tables, find_predecessors(tables, main, links)
        self.steps = find_steps(tables, self.previous, links)
        self.joins = {n: [*self.steps[n]] for n, parent in self.previous.items() if parent == main}
        self.merged: dict[str, str] = {}
        self.unused: dict[str, str] = {}

    def is_lookup(self, name: str) -> bool:
        """Checks whether a table has attributes of its predecessor's rows, and not later events."""
        join, time = self.steps[name][0], linked_event_time(self.tables[name])
        is_event = (
            time
            and not is_update_time(time)
            and is_unique(self.tables[self.previous[name]], join.columns)
        )
        return is_unique(self.tables[name], join.other_columns) and not is_event

    def merge(self, name: str, *, is_lookup: bool) -> None:
        """Adds a table's columns, or their aggregates, to its predecessor."""
        other, parent, joins = self.tables[name], self.previous[name], self.steps[name]
        if not (other.is_complete and self.tables[parent].is_complete):
            self.unused[name] = TOO_LARGE_REASON
            return
        if not is_lookup and linked_event_time(other):
            self.unused[name] = _many_to_many_reason(name, parent)
            return
        for join in (j for j in joins if not is_lookup or is_unique(other, j.other_columns)):
            source, columns, table = other, value_columns(other), self.tables[parent]
            if not is_lookup:
                source = without_marked_rows(other)
                source = aggregate_by_key(source, join.other_columns, value_columns(source))
                columns = [c for n, c in source.columns.items() if n not in join.other_columns]
            prefix = name if len(joins) == 1 else strip_key_marker(join.columns[-1]) or name
            if names := _new_names(
                [column.name for column in columns], table, prefix, is_required=True
            ):
                self.tables[parent] = with_lookups(table, replace(source, name=name), join, names)
                self.merged[name] = parent
        if name not in self.merged:
            self.unused[name] = "it contains only keys, names and timestamps"

    def inherit_keys(self, name: str) -> None:
        """Copies the predecessor's keys into a table, and its event time if the table has none."""
        parent, table = self.tables[self.previous[name]], self.tables[name]
        joins = [join for join in self.steps[name] if is_unique(parent, join.columns)]
        routes = self.joins.get(parent.name, [])
        if parent.name in self.unused:
            self.unused[name] = f"it is linked through table {parent.name}, which is not used"
        elif not (joins and routes):
            self.unused[name] = _duplicate_key_reason(
                table, self.steps[name][0]
            ) or _many_to_many_reason(name, parent.name)
        elif not (parent.is_complete and table.is_complete):
            self.unused[name] = TOO_LARGE_REASON
        for join in () if name in self.unused else joins:
            inherited = [key for route in routes for key in route.other_columns]
            is_history = not all(is_unique(parent, route.other_columns) for route in routes)
            if is_history and not linked_event_time(table) and (time := linked_event_time(parent)):
                inherited.append(time)
            role = strip_key_marker(join.other_columns[-1]) if joins[1:] else ""
            names = _new_names(inherited, table, role or parent.name, is_required=False)
            table = self.tables[name] = with_lookups(
                table, parent, JoinKeys(join.other_columns, join.columns), names
            )
            new_names = {old: new for new, old in names.items()}
            self.joins.setdefault(name, []).extend(
                JoinKeys(route.columns, tuple(new_names[key] for key in route.other_columns))
                for route in routes
            )


def _new_names(
    names: Iterable[str], table: Table, prefix: str, *, is_required: bool
) -> dict[str, str]:
    """Maps unused names in ``table`` to ``names``. The prefix is optional for clear names."""
    new_names: dict[str, str] = {}
    for name in dict.fromkeys(names):
        is_clear = not is_required and name not in table.columns and strip_key_marker(name)
        new_name = name if is_clear else f"{prefix}_{name}"
        new_names[unused_name(new_name, {*table.columns, *new_names})] = name
    return new_names


def _duplicate_key_reason(table: Table, join: JoinKeys) -> str:
    """Returns the reason to skip a lookup table with a few duplicate keys, or ""."""
    duplicate_count = table.rows - count_keys(table, join.other_columns)
    if not 0 < duplicate_count <= table.rows / 10:
        return ""
    keys = " and ".join(join.other_columns)
    return (
        f"key {keys} is duplicated or empty in {duplicate_count:,} of its rows. "
        "Keep one row per key"
    )


def _many_to_many_reason(name: str, via_table: str) -> str:
    return (
        f"it is linked through table {via_table}, which has a many-to-many relationship with "
        f"{name}. Add its key to the table that contains the target column"
    )

"""Finds join paths and denormalizes tables so each joins directly to the main table."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from tondo.app.starter.service.draft.event_times import (
    find_event_time,
    find_validity,
    is_update_time,
)
from tondo.app.starter.service.draft.further_links import is_redundant_key, unfollowed_links
from tondo.app.starter.service.draft.guidance import ColumnName
from tondo.app.starter.service.draft.ids import is_row_id, looks_like_id
from tondo.app.starter.service.draft.key_names import is_id_name, strip_key_marker
from tondo.app.starter.service.draft.links import Link, Links
from tondo.app.starter.service.draft.measures import (
    count_groups,
    is_unique,
    key_codes,
    matching_rows,
)
from tondo.app.starter.service.draft.preparing import (
    JoinKeys,
    aggregate_by_key,
    select_columns,
    summary_source_column,
    unused_name,
    with_lookups,
)
from tondo.app.starter.service.draft.tables import Table
from tondo.app.starter.service.draft.unread_times import looks_like_short_dates

_MIN_MATCH_RATE = 0.5
TOO_LARGE_REASON = (
    "it is too large for init to prepare: join or aggregate it in your database first"
)


@dataclass(slots=True)
class JoinPaths:
    """The join paths from the training table to every linked table.

    Attributes:
        tables: All tables by name.
        ids: The identifier columns.
        joins: The joins with tables that are one link away.
        merged: Maps a table to the table that it was merged into.
        origins: Maps a merged column to its original.
        changes: How each prepared table differs from its files.
        unused: The reason why each unusable table was skipped.
        previous: Each table's predecessor on its join path.
        followed: The joined column pairs, nearer column first.
        added_up: Indirectly linked tables with no event time, aggregated into another table.
        kept: Columns that the user wants as features, even if named like ids.
        steps: Each table's joins with its predecessor.
        further: Additional lookups of tables that another path also reaches.
        unfollowed: The remaining foreign keys.
    """

    tables: dict[str, Table]
    ids: set[ColumnName]
    joins: dict[str, list[JoinKeys]] = field(default_factory=dict)
    merged: dict[str, str] = field(default_factory=dict)
    origins: dict[ColumnName, ColumnName] = field(default_factory=dict)
    changes: dict[str, list[str]] = field(default_factory=dict)
    unused: dict[str, str] = field(default_factory=dict)
    previous: dict[str, str] = field(default_factory=dict)
    followed: list[tuple[ColumnName, ColumnName]] = field(default_factory=list)
    added_up: list[str] = field(default_factory=list)
    kept: Collection[ColumnName] = ()
    steps: dict[str, list[JoinKeys]] = field(default_factory=dict)
    further: list[tuple[str, str, JoinKeys]] = field(default_factory=list)
    unfollowed: list[Link] = field(default_factory=list)

    def joins_in_use(self, unused: Collection[str]) -> Iterator[tuple[str, str, JoinKeys]]:
        """Yields (nearer table, farther table, join) for each join that leads to a used table."""
        names = self.tables_leading_to(self.previous.keys() - set(unused))
        for name in names:
            yield from ((self.previous[name], name, join) for join in self.steps[name])
        yield from (step for step in self.further if step[0] in names)

    def tables_leading_to(self, tables: Collection[str]) -> list[str]:
        """Returns the linked tables on the join paths to ``tables``, nearest first."""
        names = set(tables)
        for name in reversed(self.previous):
            if name in names:
                names.add(self.previous[name])
        return [name for name in self.previous if name in names]

    def is_id(self, table: str, name: str) -> bool:
        """Checks whether a column is an identifier rather than a quantity."""
        column = self.tables[table].columns[name]
        if self.origins.get((table, name), (table, name)) in self.kept and not is_id_name(name):
            return (table, name) in self.ids
        # In a table of a few rows, any measurement may be unique and consecutive.
        is_counter = column.non_null_count > 10 and is_row_id(column)
        return (table, name) in self.ids or looks_like_id(column) or is_counter

    def values(self, table: str) -> list[str]:
        """Returns a table's non-constant columns, excluding ids, timestamps and lists."""
        return [
            name
            for name, column in self.tables[table].columns.items()
            if column.dtype != "time" and "<" not in column.dtype and column.distinct_count > 1
            if not (self.is_id(table, name) or looks_like_short_dates(name, column.values))
        ]


def linked_event_time(table: Table) -> str:
    """Returns a linked table's event time column.

    A mostly null column qualifies, so that its rows are not treated as always known.
    """
    return find_event_time(table, known=0.05)


def find_join_paths(
    tables: Sequence[Table],
    main: str,
    links: Links,
    ids: Collection[ColumnName],
    kept_columns: Collection[ColumnName] = (),
) -> JoinPaths:
    """Finds the best join path from ``main`` to every other table."""
    routes = JoinPaths({table.name: table for table in tables}, set(ids), kept=kept_columns)
    routes.changes = {table.name: [*table.changes] for table in tables if table.changes}
    predecessors = routes.previous = _find_predecessors(routes.tables, main, links)
    joins = {
        name: _candidate_joins(routes.tables[predecessor], routes.tables[name], links)
        for name, predecessor in predecessors.items()
    }
    for name, predecessor in predecessors.items():
        for left, right in links.explicit_pairs_between(predecessor, name):
            if not any((left, right) in join.pairs for join in joins[name]):
                joins[name].append(_build_join(predecessor, name, (left, right), links))
        routes.followed += [
            ((predecessor, left), (name, right)) for j in joins[name] for left, right in j.pairs
        ]
    routes.steps = {name: list(table_joins) for name, table_joins in joins.items()}
    routes.joins = {
        name: joins[name] for name, predecessor in predecessors.items() if predecessor == main
    }
    indirect_tables = [name for name, predecessor in predecessors.items() if predecessor != main]
    lookup_tables = {
        n for n in indirect_tables if _is_lookup(routes, predecessors[n], n, joins[n][0])
    }
    routes.unfollowed = unfollowed_links(
        routes.tables, links, routes.followed, lambda link: _is_redundant(routes, link, links)
    )
    _merge_linked_tables(routes, main, links, lookup_tables)
    for name in indirect_tables:
        if name not in routes.merged and name not in routes.unused:
            _inherit_keys(routes, name, predecessors[name], joins[name])
    return routes


def _is_redundant(routes: JoinPaths, link: Link, links: Links) -> bool:
    name, column = link.source
    if name not in routes.previous:
        return False
    predecessor = routes.tables[routes.previous[name]]
    return is_redundant_key(routes.tables[name], column, predecessor, routes.steps[name][0], links)


def _merge_linked_tables(
    routes: JoinPaths, main: str, links: Links, lookups: Collection[str]
) -> None:
    """Merges linked tables, farthest first, so columns propagate toward the main table."""
    started_tables: set[str] = set()
    merged_tables: set[str] = set()

    def merge_into(name: str) -> None:
        if name in started_tables:
            return
        started_tables.add(name)
        for child in reversed(routes.previous):
            if routes.previous[child] == name and (child in lookups or name in lookups):
                merge_into(child)
                _merge_table(routes, child, name, routes.steps[child], is_lookup=child in lookups)
        for link in [link for link in routes.unfollowed if link.source[0] == name]:
            if _can_follow(routes, link, main, links):
                merge_into(link.target[0])
                if link.target[0] in merged_tables:  # otherwise the tables refer to each other
                    _follow_link(routes, link, links)
        merged_tables.add(name)

    for name in routes.previous:
        merge_into(name)


def _build_link_join(link: Link, links: Links) -> JoinKeys:
    return _build_join(link.source[0], link.target[0], (link.source[1], link.target[1]), links)


def _can_follow(routes: JoinPaths, link: Link, main: str, links: Links) -> bool:
    """Checks whether a link leads to a lookup table that cannot leak labels from ``main``."""
    name, other = link.source[0], link.target[0]
    keys = [column for table, column in links.equivalent_keys(link.target) if table == main]
    return (
        other != main
        and not any(is_unique(routes.tables[main], [key]) for key in keys)
        and all(routes.tables[table_name].is_complete for table_name in link.tables)
        and _is_lookup(routes, name, other, _build_link_join(link, links))
    )


def _follow_link(routes: JoinPaths, link: Link, links: Links) -> None:
    (destination, column), name, join = link.source, link.target[0], _build_link_join(link, links)
    routes.unfollowed.remove(link)
    if _add_columns(
        routes, name, destination, join, strip_key_marker(column) or name, is_lookup=True
    ):
        routes.further.append((destination, name, join))
        routes.followed += [((destination, left), (name, right)) for left, right in join.pairs]


def _find_predecessors(tables: Mapping[str, Table], main: str, links: Links) -> dict[str, str]:
    """Maps each linked table to its predecessor, in traversal order.

    Direct links to ``main`` are preferred, followed by user-specified links. Many-to-many links,
    such as between a shop's customers and its stock, are the last resort.
    """
    depths, predecessors = {main: 0}, dict[str, str]()

    def join_cost(step: tuple[str, str]) -> tuple[int, ...]:
        name, other = step
        if name == main:
            return (0,)
        pairs = links.between(name, other)
        is_lookup = is_unique(tables[other], [right for _, right in pairs])
        is_parent = is_unique(tables[name], [left for left, _ in pairs])
        is_inferred = not links.explicit_pairs_between(name, other)
        return 1, is_inferred, not (is_lookup or is_parent), depths[name], not is_lookup

    while steps := [
        (name, other)
        for name in depths
        for other in tables
        if other not in depths and links.between(name, other)
    ]:
        name, other = min(steps, key=join_cost)
        predecessors[other], depths[other] = name, depths[name] + 1
    return predecessors


def _candidate_joins(table: Table, other: Table, links: Links) -> list[JoinKeys]:
    """Returns the candidate joins between two tables, on single or composite keys."""
    pairs = links.between(table.name, other.name)
    single_key_joins = [_build_join(table.name, other.name, pair, links) for pair in pairs]
    tenant_pairs = {join.pairs[0] for join in single_key_joins if join.pairs[1:]}
    single_key_joins = [
        j
        for j in single_key_joins
        if j.pairs[-1] not in tenant_pairs or is_unique(other, j.other_columns)
    ] or single_key_joins
    if unique_joins := [join for join in single_key_joins if is_unique(other, join.other_columns)]:
        # Earlier rows of the same customer still are a history, even if each is about one order.
        is_event = linked_event_time(other) and is_unique(table, unique_joins[0].columns)
        return single_key_joins if is_event else unique_joins
    left, right = (tuple(names) for names in zip(*pairs, strict=True))
    if len(pairs) > 1 and len(set(left)) == len(set(right)) == len(pairs):
        max_group_count = max(
            count_groups(key_codes(other, join.other_columns)) for join in single_key_joins
        )
        group_count = count_groups(key_codes(other, right))
        has_match = matching_rows(select_columns(table, left), select_columns(other, right)) >= 0
        if group_count > max_group_count and has_match.mean() > _MIN_MATCH_RATE:
            is_timed = linked_event_time(other) and not is_unique(other, right)
            # A version holds for its whole key, whereas events also count for each part of it.
            has_events = is_timed and not find_validity(other, right)
            return [JoinKeys(left, right), *(single_key_joins if has_events else [])]
    row_id_joins = [join for join in single_key_joins if is_unique(table, join.columns)]
    # Without times, the lines of a customer's other orders would include the future.
    return row_id_joins if row_id_joins and not linked_event_time(other) else single_key_joins


def _build_join(table: str, other: str, pair: tuple[str, str], links: Links) -> JoinKeys:
    """Builds the join for a link, including the tenant column if there is one."""
    left, right = links.full_key(table, pair[0]), links.full_key(other, pair[1])
    return JoinKeys(left, right) if len(left) == len(right) else JoinKeys(left[-1:], right[-1:])


def _is_lookup(routes: JoinPaths, name: str, other: str, join: JoinKeys) -> bool:
    """Checks whether a join is a to-one lookup of attributes rather than of a later event."""
    time = linked_event_time(routes.tables[other])
    is_event = (
        bool(time) and not is_update_time(time) and is_unique(routes.tables[name], join.columns)
    )
    return is_unique(routes.tables[other], join.other_columns) and not is_event


def _merge_table(
    routes: JoinPaths, name: str, destination: str, joins: Sequence[JoinKeys], *, is_lookup: bool
) -> None:
    """Merges a table's columns or their aggregates into the table ``destination``."""
    other = routes.tables[name]
    if not (other.is_complete and routes.tables[destination].is_complete):
        routes.unused[name] = TOO_LARGE_REASON
        return
    if not is_lookup and linked_event_time(other):
        routes.unused[name] = _many_to_many_reason(name, destination)
        return
    for join in joins:
        if is_lookup and not is_unique(other, join.other_columns):
            continue
        prefix = name if len(joins) == 1 else strip_key_marker(join.columns[-1]) or name
        if _add_columns(routes, name, destination, join, prefix, is_lookup=is_lookup):
            routes.merged[name] = destination
    if name not in routes.merged:
        routes.unused[name] = "it contains only keys, names and timestamps"
    elif not is_lookup:
        routes.added_up.append(name)


def _add_columns(
    routes: JoinPaths, name: str, destination: str, join: JoinKeys, prefix: str, *, is_lookup: bool
) -> bool:
    """Joins a table's columns onto ``destination``. Returns True if any were added."""
    source = other = routes.tables[name]
    names = routes.values(name)
    if not is_lookup:
        source = aggregate_by_key(other, join.other_columns, names)
        names = [each for each in source.columns if each not in join.other_columns]
    new_columns: dict[str, str] = {}
    for old_name in names:
        new_name = unused_name(
            f"{prefix}_{old_name}", {*routes.tables[destination].columns, *new_columns}
        )
        new_columns[new_name] = old_name
        origin = name, old_name if is_lookup else summary_source_column(old_name, other)
        routes.origins[destination, new_name] = routes.origins.get(origin, origin)
    if new_columns:
        routes.tables[destination] = with_lookups(
            routes.tables[destination], source, join, new_columns
        )
        routes.changes.setdefault(destination, []).append(
            f"includes {', '.join(new_columns)} from {name}"
        )
    return bool(new_columns)


def _inherit_keys(routes: JoinPaths, name: str, parent: str, joins: Sequence[JoinKeys]) -> None:
    """Copies the parent's keys into a table, and its event time if the table has none."""
    parent_table, table = routes.tables[parent], routes.tables[name]
    joins = [join for join in joins if is_unique(parent_table, join.columns)]
    if parent in routes.unused:
        routes.unused[name] = f"it is linked through table {parent}, which is not used"
        return
    if not joins or parent not in routes.joins:
        routes.unused[name] = _duplicate_key_reason(
            table, routes.steps[name][0]
        ) or _many_to_many_reason(name, parent)
        return
    if not (parent_table.is_complete and table.is_complete):
        routes.unused[name] = TOO_LARGE_REASON
        return
    for join in joins:
        parent_join = JoinKeys(join.other_columns, join.columns)
        prefix = parent if len(joins) == 1 else strip_key_marker(join.other_columns[-1]) or parent
        inherited_columns = [key for route in routes.joins[parent] for key in route.other_columns]
        is_history = not all(is_unique(parent_table, r.other_columns) for r in routes.joins[parent])
        if (
            is_history
            and not linked_event_time(table)
            and (time := linked_event_time(parent_table))
        ):
            inherited_columns.append(time)
        new_names = _inherited_names(inherited_columns, prefix, table)
        table = with_lookups(
            table, parent_table, parent_join, {new: old for old, new in new_names.items()}
        )
        routes.ids |= {(name, new) for new in new_names.values()}
        routes.changes.setdefault(name, []).append(
            f"includes {', '.join(new_names.values())} from {parent}"
        )
        routes.joins.setdefault(name, []).extend(
            JoinKeys(route.columns, tuple(new_names[key] for key in route.other_columns))
            for route in routes.joins[parent]
        )
    routes.tables[name] = table


def _inherited_names(names: Sequence[str], prefix: str, table: Table) -> Mapping[str, str]:
    """Maps parent column names to unused names in ``table``."""
    new_names: dict[str, str] = {}
    for name in dict.fromkeys(names):
        is_unambiguous = name not in table.columns and strip_key_marker(name)
        new_name = name if is_unambiguous else f"{prefix}_{name}"
        new_names[name] = unused_name(new_name, {*table.columns, *new_names.values()})
    return new_names


def _duplicate_key_reason(table: Table, join: JoinKeys) -> str:
    """Returns the reason to skip a lookup table with a few duplicate keys, or ""."""
    duplicate_count = table.rows - count_groups(key_codes(table, join.other_columns))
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

"""Finds the path by which each table is joined to the main table."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from tondo.training.drafting.link.links import Links
from tondo.training.drafting.profile.event_times import find_validity, linked_event_time
from tondo.training.drafting.profile.measures import (
    count_keys,
    is_unique,
    matching_rows,
)
from tondo.training.drafting.steps.running import JoinKeys
from tondo.training.drafting.tables import ColumnName, Table

_MIN_MATCH_RATE = 0.5


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinPaths:
    """The linked tables, each prepared so that it joins directly to the main table.

    Attributes:
        tables: All tables by name.
        previous: Each linked table's predecessor on its path, nearest first.
        steps: Each linked table's joins with its predecessor.
        joins: The joins from the main table to the tables that were not merged into another.
        merged: Maps a table to the table that it was merged into.
        unused: The reason why each unusable table was skipped.
    """

    tables: Mapping[str, Table]
    links: Links
    previous: Mapping[str, str]
    steps: Mapping[str, Sequence[JoinKeys]]
    joins: Mapping[str, Sequence[JoinKeys]]
    merged: Mapping[str, str]
    unused: Mapping[str, str]

    def joins_in_use(self, unused: Collection[str]) -> list[tuple[str, str, JoinKeys]]:
        """Returns (nearer table, farther table, join) for each join that leads to a used table."""
        names = self.previous.keys() - set(unused)
        for name in reversed([*self.previous]):
            names |= {self.previous[name]} if name in names else set()
        return [
            (p, n, join) for n, p in self.previous.items() if n in names for join in self.steps[n]
        ]

    def followed(self, unused: Collection[str]) -> list[tuple[ColumnName, ColumnName]]:
        """Returns the pairs of columns in ``joins_in_use``."""
        joins = self.joins_in_use(unused)
        return [((a, left), (b, right)) for a, b, join in joins for left, right in join.pairs]


def find_steps(
    tables: Mapping[str, Table], previous: Mapping[str, str], links: Links
) -> dict[str, list[JoinKeys]]:
    """Returns each table's joins with its predecessor, including all that the user named."""
    steps = {n: _candidate_joins(tables[p], tables[n], links) for n, p in previous.items()}
    for name, predecessor in previous.items():
        for pair in links.explicit_pairs_between(predecessor, name):
            if not any(pair in join.pairs for join in steps[name]):
                steps[name].append(_build_join(predecessor, name, pair, links))
    return steps


def find_predecessors(tables: Mapping[str, Table], main: str, links: Links) -> dict[str, str]:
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
        max_group_count = max(count_keys(other, join.other_columns) for join in single_key_joins)
        group_count = count_keys(other, right)
        has_match = matching_rows(table.select(left), other.select(right)) >= 0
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

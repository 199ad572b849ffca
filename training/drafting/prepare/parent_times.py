"""Gives rows without a time that of their parent, as order lines get their order's."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

from tondo.features.findings import Finding
from tondo.training.drafting.link.inference import find_links
from tondo.training.drafting.options.arguments import InitOptions, skip_prompt
from tondo.training.drafting.profile.ids import looks_like_id
from tondo.training.drafting.profile.key_names import (
    is_entity_name,
    is_primary_key_name,
    table_stems,
)
from tondo.training.drafting.profile.measures import is_unique, matching_rows
from tondo.training.drafting.steps.running import (
    JoinKeys,
    unused_name,
    with_integer_keys,
    with_lookups,
)
from tondo.training.drafting.tables import Table

_MIN_MATCH_FRACTION = 0.9
_MEMBERSHIP_PATTERN = re.compile(
    r"sign|regist|join|since|enrol|hire|launch|debut|found|update|modif"
)
"""Times of long-lived entities, which say nothing about when a row that refers to them happened."""


def find_parents(tables: Sequence[Table], options: InitOptions) -> dict[str, JoinKeys]:
    """Returns the tables in which nearly every main row has one parent row, largest first."""
    links = find_links(tables, replace(options, ask=skip_prompt))
    main = next(table for table in tables if table.name == options.main)
    parents: dict[str, JoinKeys] = {}
    for table in sorted(tables, key=lambda table: -table.rows):
        pairs = links.between(main.name, table.name)
        for join in [*([pair] for pair in pairs), *([pairs] if pairs[1:] else [])]:
            keys = JoinKeys(*zip(*join, strict=True))
            left = [column.as_key for column in main.select(keys.columns)]
            right = [column.as_key for column in table.select(keys.other_columns)]
            # A table that refers to the main table's own key has later events, such as shipments.
            is_child = is_primary_key_name(left[0].name, main.name) and left[0].is_unique
            if (
                [column.dtype for column in left] == [column.dtype for column in right]
                and is_unique(table, keys.other_columns)
                and (not is_child or len(main.columns) == 2)
                and (matching_rows(left, right) >= 0).mean() >= _MIN_MATCH_FRACTION
            ):
                parents.setdefault(table.name, keys)
    return parents


def is_occasion(parent: Table, join: JoinKeys, time: str) -> bool:
    """Checks whether a parent's rows are events, such as orders or races, and not customers."""
    is_entity = any(map(is_entity_name, [*join.columns, *table_stems(parent.name)]))
    return bool(time) and not (is_entity or _MEMBERSHIP_PATTERN.search(time))


def with_parent_time(main: Table, parent: Table, join: JoinKeys, time: str) -> tuple[Table, str]:
    """Copies the parent's time into the main table, and its ids, such as an order's customer.

    Returns the table and its time column.
    """
    ids = [
        name
        for name, column in parent.columns.items()
        if name not in (*join.other_columns, *main.columns) and looks_like_id(column)
        if not column.is_unique
    ]
    name = unused_name(time, {*main.columns, *main.left_out})
    main, parent = (
        with_integer_keys(main, join.columns),
        with_integer_keys(parent, join.other_columns),
    )
    table = with_lookups(main, parent, join, {name: time, **{each: each for each in ids}})
    copies = [
        replace(column, origin=(main.name, column.name)) for column in table.select([name, *ids])
    ]
    message = f"Rows of {main.name} have the time of their row in {parent.name}, {time}"
    return replace(
        table.with_columns(copies), local_zone=parent.local_zone or parent.zone
    ).with_findings(Finding("inferred", message, "If that is wrong, add --time none.")), name

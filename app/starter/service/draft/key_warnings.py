"""Warns about reused ids, and about linked entities that appear on both sides of a split."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np

from tondo.app.starter.service.draft.event_times import find_event_time, find_validity
from tondo.app.starter.service.draft.id_scopes import IdScopes
from tondo.app.starter.service.draft.ids import is_category, looks_like_id
from tondo.app.starter.service.draft.key_names import is_entity_name, is_primary_key_name
from tondo.app.starter.service.draft.links import Links
from tondo.app.starter.service.draft.measures import (
    count_groups,
    group_agreement,
    group_codes,
    key_codes,
    matching_rows,
    ranks_in_groups,
    take_rows,
)
from tondo.app.starter.service.draft.outcomes import Outcome
from tondo.app.starter.service.draft.preparing import select_columns
from tondo.app.starter.service.draft.splitting import has_one_label_per_group
from tondo.app.starter.service.draft.tables import Table
from tondo.app.starter.service.draft.views import LookupView

_MIN_REPEATS, _MIN_AGREEMENT = 100, 0.3


def reused_id_notes(tables: Sequence[Table], links: Links) -> Iterator[str]:
    """Warns about tables that reuse a linked id for unrelated rows."""
    linked_columns = links.columns() - set(links.tenants)
    tables_by_name = {table.name: table for table in tables}
    for table_name, name in sorted(
        key for key in linked_columns if is_primary_key_name(key[1], key[0])
    ):
        table, columns = tables_by_name[table_name], links.equivalent_keys((table_name, name))
        if any(tables_by_name[t].columns[n].is_unique for t, n in columns):
            continue
        is_entity = any(is_entity_name(n) for _, n in columns)
        if (is_entity and find_event_time(table)) or find_validity(table, [name]):
            continue  # the rows are versions
        scopes = IdScopes(table, name, ranks_in_groups(key_codes(table, [name])))
        if scopes.is_shared and not scopes.agrees_across_scopes:
            yield (
                f"Check: unrelated rows of {table_name} have the same {name}, so joins on that "
                "column match the wrong rows. "
                "If the numbering restarts, for example each year, add a "
                "scope column such as the year to all linked tables, and add --within "
                f"{table_name}.{name}=COLUMN."
            )


def linked_entity_notes(
    main_table: Table, outcome: Outcome, all_facts: Sequence[LookupView], split_key: Sequence[str]
) -> Iterator[str]:
    """Warns about linked entities with correlated labels in both the training and test sets."""
    for facts in all_facts:
        table = facts.table
        ids = [
            column
            for name, column in table.columns.items()
            if name not in (*facts.keys, *main_table.columns)
            if looks_like_id(column) and not (column.is_unique or is_category(column))
        ]
        if not ids:
            continue
        matches = matching_rows(
            select_columns(main_table, facts.columns), select_columns(table, facts.keys)
        )
        parents, rows = np.unique(matches, return_index=True)
        for column in ids:
            codes = group_codes([take_rows(column, parents).values])
            if (codes >= 0).sum() - count_groups(codes) < _MIN_REPEATS:
                continue
            agreement = group_agreement(codes, outcome.numbers()[rows])
            if has_one_label_per_group(agreement, outcome) or (
                split_key and agreement > _MIN_AGREEMENT
            ):
                yield (
                    f"Check: rows with the same {table.name}.{column.name} tend to have the same "
                    f"{outcome.column.name}, and appear in both the training and test sets. To "
                    f"test on unseen values, copy that column into {main_table.name} and add --key "
                    f"{column.name}."
                )

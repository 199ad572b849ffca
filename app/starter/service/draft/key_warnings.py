"""Warns about reused ids, and about linked entities that appear on both sides of a split."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np

from tondo.app.starter.service.draft.event_times import event_time, find_validity
from tondo.app.starter.service.draft.id_scopes import IdScopes
from tondo.app.starter.service.draft.ids import is_category, is_named_id
from tondo.app.starter.service.draft.key_names import is_entity_name, is_own_key
from tondo.app.starter.service.draft.links import Links
from tondo.app.starter.service.draft.measures import (
    count_groups,
    group_agreement,
    group_codes,
    key_codes,
    matching_rows,
    ranks_in_groups,
    take,
)
from tondo.app.starter.service.draft.outcomes import Outcome
from tondo.app.starter.service.draft.preparing import columns_of
from tondo.app.starter.service.draft.splitting import has_one_outcome
from tondo.app.starter.service.draft.tables import Table
from tondo.app.starter.service.draft.views import Facts

_MIN_REPEATS, _MIN_AGREEMENT = 100, 0.3


def reused_id_notes(tables: Sequence[Table], links: Links) -> Iterator[str]:
    """Warns about tables that reuse a linked id for unrelated rows."""
    linked_columns = links.columns() - set(links.tenants)
    tables_by_name = {table.name: table for table in tables}
    for table_name, name in sorted(key for key in linked_columns if is_own_key(key[1], key[0])):
        table, columns = tables_by_name[table_name], links.same_keys((table_name, name))
        if any(tables_by_name[t].columns[n].is_unique for t, n in columns):
            continue
        is_entity = any(is_entity_name(n) for _, n in columns)
        if (is_entity and event_time(table)) or find_validity(table, [name]):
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
    main_table: Table, outcome: Outcome, all_facts: Sequence[Facts], split_key: Sequence[str]
) -> Iterator[str]:
    """Warns about linked entities with correlated labels in both the training and test sets."""
    for facts in all_facts:
        table = facts.table
        ids = [
            column
            for name, column in table.columns.items()
            if name not in (*facts.keys, *main_table.columns)
            if is_named_id(column) and not (column.is_unique or is_category(column))
        ]
        if not ids:
            continue
        matches = matching_rows(
            columns_of(main_table, facts.columns), columns_of(table, facts.keys)
        )
        parents, rows = np.unique(matches, return_index=True)
        for column in ids:
            codes = group_codes([take(column, parents).values])
            if (codes >= 0).sum() - count_groups(codes) < _MIN_REPEATS:
                continue
            agreement = group_agreement(codes, outcome.numbers()[rows])
            if has_one_outcome(agreement, outcome) or (split_key and agreement > _MIN_AGREEMENT):
                yield (
                    f"Check: rows with the same {table.name}.{column.name} tend to have the same "
                    f"{outcome.column.name}, and appear in both the training and test sets. To "
                    f"test on unseen values, copy that column into {main_table.name} and add --key "
                    f"{column.name}."
                )

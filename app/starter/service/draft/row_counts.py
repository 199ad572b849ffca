"""Reports how many rows are excluded from training or unmatched in joins."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Sequence

import numpy as np

from tondo.app.starter.service.draft.key_names import is_primary_key_name, strip_key_marker
from tondo.app.starter.service.draft.links import Links
from tondo.app.starter.service.draft.measures import matching_rows
from tondo.app.starter.service.draft.outcomes import Outcome
from tondo.app.starter.service.draft.periods import (
    find_split_boundaries,
    labeled_times,
    without_immature_labels,
)
from tondo.app.starter.service.draft.preparing import select_columns
from tondo.app.starter.service.draft.routes import JoinPaths
from tondo.app.starter.service.draft.tables import DraftColumn, Table


def incomplete_row_notes(table: Table, required_names: Sequence[str], effect: str) -> Iterator[str]:
    """Counts rows with a missing ``required_names`` value, grouped by the first missing column."""
    is_uncounted, counts = np.ones(table.rows, np.bool_), []
    for name in filter(None, required_names):
        is_missing = np.asarray(table.columns[name].values.is_null(nan_is_null=True)) & is_uncounted
        is_uncounted &= ~is_missing
        if is_missing.any():
            counts.append(f"{is_missing.sum():,} without {name}")
    if counts:
        yield f"{effect}, out of {table.rows:,} rows in {table.name}: {', '.join(counts)}."


def gap_note(time_column: DraftColumn, outcome: Outcome, gap: int) -> str:
    """Returns a note on how many labeled rows fall in the gaps of a time-based split."""
    mature = without_immature_labels(time_column, outcome, gap)
    periods, times = (
        find_split_boundaries(time_column, mature or outcome, gap),
        labeled_times(time_column, outcome),
    )
    starts = np.array([periods.validate, periods.test])
    count = (np.searchsorted(times, starts) - np.searchsorted(times, starts - gap)).sum()
    note = f"Excluded from training: {count:,} rows in the gaps between splits (GAP in model.py)"
    if mature is None:
        return f"{note}. The newest labels are assumed to be final: see complete_until there."
    if immature_count := len(times) - len(labeled_times(time_column, mature)):
        note += f", and the newest {immature_count:,}, whose labels may not be final"
    return f"{note}."


def join_notes(
    tables: Sequence[Table], routes: JoinPaths, links: Links, unused_tables: Collection[str]
) -> Iterator[str]:
    """Describes each join in use, including its number of unmatched rows."""
    tables_by_name = {table.name: table for table in tables}
    for predecessor, name, join in routes.joins_in_use(unused_tables):
        left_table, right_table = tables_by_name[predecessor], tables_by_name[name]
        left_keys = select_columns(left_table, [column for column, _ in join.pairs])
        right_keys = select_columns(right_table, [column for _, column in join.pairs])
        unmatched_counts = [
            f"{count:,} of {table.rows:,} rows of {table.name}"
            for table, left, right in (
                (left_table, left_keys, right_keys),
                (right_table, right_keys, left_keys),
            )
            if (count := int((matching_rows(left, right) < 0).sum()))
        ]
        note = "Linked: " + " and ".join(f"{left_table.name}.{a}={name}.{b}" for a, b in join.pairs)
        note += (
            f", with no match for {' and '.join(unmatched_counts)}." if unmatched_counts else "."
        )
        if not set(join.pairs) & set(links.explicit_pairs_between(left_table.name, name)):
            if _is_named_after_prefix(left_keys[-1].name, name, right_keys[-1].name):
                note += f" Check: the ids in {name} may be unrelated and only match by chance."
            # Unlinking the column that others refer to would remove their links as well.
            is_lookup = all(column.is_unique for column in right_keys)
            is_lookup = is_lookup and not _has_multiple_links(
                left_table.name, left_keys[-1].name, routes
            )
            table, columns = (left_table, left_keys) if is_lookup else (right_table, right_keys)
            options = (shlex.quote(f"{table.name}.{each.name}=none") for each in columns)
            note += f" If that is wrong, add --link {' --link '.join(options)}."
        yield note
        yield from incomplete_row_notes(right_table, join.other_columns, "Not counted")
    for link in routes.unfollowed:
        if link.tables.isdisjoint(unused_tables):
            yield (
                f"Not followed: the link {link}, because both tables are already connected by "
                "other links. To use this link, join the tables before you export them."
            )


def _is_named_after_prefix(column: str, table: str, key: str) -> bool:
    """Checks for a prefix-only name match, such as product_id to product_categories.id."""
    is_prefix = table.startswith(f"{strip_key_marker(column)}_")
    return is_prefix and not strip_key_marker(key) and not is_primary_key_name(column, table)


def _has_multiple_links(table: str, column: str, routes: JoinPaths) -> bool:
    return len({target for source, target in routes.followed if source == (table, column)}) > 1

"""Reports how many rows are excluded from training or unmatched in joins."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Sequence

import numpy as np

from tondo.app.starter.service.draft.key_names import is_own_key, subject
from tondo.app.starter.service.draft.links import Links
from tondo.app.starter.service.draft.measures import matching_rows
from tondo.app.starter.service.draft.outcomes import Outcome
from tondo.app.starter.service.draft.periods import find_periods, labeled_times
from tondo.app.starter.service.draft.preparing import columns_of
from tondo.app.starter.service.draft.routes import Routes
from tondo.app.starter.service.draft.tables import Column, Table


def incomplete_row_notes(table: Table, required: Sequence[str], effect: str) -> Iterator[str]:
    """Counts rows with a missing ``required`` value, grouped by the first missing column."""
    remaining, counts = np.ones(table.rows, np.bool_), []
    for name in filter(None, required):
        is_missing = np.asarray(table.columns[name].values.is_null(nan_is_null=True)) & remaining
        remaining &= ~is_missing
        if is_missing.any():
            counts.append(f"{is_missing.sum():,} without {name}")
    if counts:
        yield f"{effect}, out of {table.rows:,} rows in {table.name}: {', '.join(counts)}."


def gap_note(time: Column, outcome: Outcome, gap: int) -> str:
    """Returns a note on how many labeled rows fall in the gaps of a time-based split."""
    periods, times = find_periods(time, outcome, gap), labeled_times(time, outcome)
    starts = np.array([periods.validate, periods.test])
    count = (np.searchsorted(times, starts) - np.searchsorted(times, starts - gap)).sum()
    return f"Excluded from training: {count:,} rows in the gaps between splits (GAP in model.py)."


def join_notes(
    tables: Sequence[Table], routes: Routes, links: Links, unused: Collection[str]
) -> Iterator[str]:
    """Describes each join in use, including its number of unmatched rows."""
    by_name = {table.name: table for table in tables}
    for before, name, join in routes.joins_in_use(unused):
        near, far = by_name[before], by_name[name]
        near_keys = columns_of(near, [column for column, _ in join.pairs])
        far_keys = columns_of(far, [column for _, column in join.pairs])
        unmatched = [
            f"{count:,} of {table.rows:,} rows of {table.name}"
            for table, left, right in ((near, near_keys, far_keys), (far, far_keys, near_keys))
            if (count := int((matching_rows(left, right) < 0).sum()))
        ]
        note = "Linked: " + " and ".join(f"{near.name}.{a}={name}.{b}" for a, b in join.pairs)
        note += f", with no match for {' and '.join(unmatched)}." if unmatched else "."
        if not set(join.pairs) & set(links.named_between(near.name, name)):
            if _is_named_after_prefix(near_keys[-1].name, name, far_keys[-1].name):
                note += f" Check: the ids in {name} may be unrelated and only match by chance."
            # Unlinking the column that others refer to would remove their links as well.
            is_lookup = all(column.is_unique for column in far_keys)
            is_lookup = is_lookup and not _is_shared(near.name, near_keys[-1].name, routes)
            table, columns = (near, near_keys) if is_lookup else (far, far_keys)
            options = (shlex.quote(f"{table.name}.{each.name}=none") for each in columns)
            note += f" If that is wrong, add --link {' --link '.join(options)}."
        yield note
        yield from incomplete_row_notes(far, join.other_columns, "Not counted")
    for link in routes.unfollowed:
        if link.tables.isdisjoint(unused):
            yield (
                f"Not followed: the link {link}, because both tables are already connected by "
                "other links. To use this link, join the tables before you export them."
            )


def _is_named_after_prefix(column: str, table: str, key: str) -> bool:
    """Checks for a prefix-only name match, such as product_id to product_categories.id."""
    is_prefix = table.startswith(f"{subject(column)}_")
    return is_prefix and not subject(key) and not is_own_key(column, table)


def _is_shared(table: str, column: str, routes: Routes) -> bool:
    return len({far for near, far in routes.followed if near == (table, column)}) > 1

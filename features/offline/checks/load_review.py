"""Checks a load for rows that features will ignore. Earlier loads are not read."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.features.algebra.entity_keys import event_keys, has_key_mask
from tondo.features.algebra.fact_rows import fact_id_columns
from tondo.features.algebra.view import late_event_mask, on_time_events, typed_columns, valid_events
from tondo.features.definitions.facts import VALID_FROM_COLUMN
from tondo.features.definitions.key_mappings import key_expressions
from tondo.features.definitions.previous_columns import PreviousColumns
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.durations import duration
from tondo.features.errors import DefinitionError
from tondo.features.findings import Finding
from tondo.features.language.python_calls import calls_python
from tondo.features.offline.checks.key_spellings import key_spelling_remarks
from tondo.features.offline.lake import Condition, Lake
from tondo.features.offline.loading.known_rows import LoadReader, Mask, non_null_mask
from tondo.features.offline.tables.event_files import group_files
from tondo.features.offline.tables.row_digests import (
    NumberSet,
    UInt64Array,
    column_digests,
    row_digests,
)
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.number_text import format_row_count

_READ_BATCH_ROWS = 500_000
_MAX_COLUMNS_SHOWN = 5


@dataclass(frozen=True, slots=True)
class RowConflicts:
    """The number of ids with conflicting rows, and the columns that differ."""

    ids: int = 0
    columns: tuple[str, ...] = ()


def added_rows_reader(
    lake: Lake, table: str, start_id: int | None, end_id: int, where: Sequence[Condition] = ()
) -> LoadReader:
    """Returns a reader for the files added between snapshots ``start_id`` and ``end_id``."""
    iceberg: Any = lake
    old_paths = (
        {file.path for file in iceberg.files(table, snapshot=start_id, where=where)}
        if start_id
        else ()
    )
    new_files = [
        file
        for file in iceberg.files(table, snapshot=end_id, where=where)
        if file.path not in old_paths
    ]

    def read(columns: Sequence[str]) -> Iterator[pa.Table]:
        for files in group_files(new_files, _READ_BATCH_ROWS) if new_files else ():
            yield iceberg.read(table, files, columns=columns, where=where)

    return read


def review_loaded_rows(
    read: LoadReader, source: Source, views: Sequence[FeatureView], *, is_streamed: bool = False
) -> Iterator[Finding]:
    """Yields findings about late rows, missing keys and conflicting rows in a load.

    A stream resolves conflicting ids by another rule, and reports them itself.
    """
    yield from late_row_remarks(read, source)
    for keys in dict.fromkeys(view.event_key_columns for view in views):
        if keys and {*keys} <= source.columns.keys():
            count = sum(int((~non_null_mask(rows, keys)).sum()) for rows in read(keys))
            if count:
                yield Finding(
                    "rows-without-key",
                    f"features ignore {format_row_count(count)} without {' or '.join(keys)}",
                    subject=source.name,
                )
    yield from computed_key_remarks(read, source, views)
    yield from key_remarks(read, source, views, "this load", can_refuse=True)
    if source.id_columns and not is_streamed:
        read_on_time = partial(read_on_time_rows, read, source)
        yield from conflict_remark(
            find_conflicts(read_on_time, source, source.id_columns),
            source.id_columns,
            "the row that became available first wins, and ties go to the row with the smallest "
            f"values{window_clause(source)}. To override this, load the corrected rows with "
            "--replace",
        )
    yield from review_facts(read, source, views)
    yield from dict.fromkeys(text for view in views for text in tie_remarks(read, source, view))


def computed_key_remarks(
    read: LoadReader, source: Source, views: Sequence[FeatureView]
) -> Iterator[Finding]:
    """Warns about rows whose key expression is null or fails."""
    for view in _views_with_computed_keys(source, views):
        batches = read(view.key_inputs or [source.event_time])
        if count := sum(int((~has_key_mask(view, rows)).sum()) for rows in batches):
            yield Finding(
                "rows-without-key",
                f"{view.name} ignores {format_row_count(count)} whose key "
                f"{' or '.join(view.entity.keys)} is null or cannot be computed",
                subject=view.name,
            )


def _views_with_computed_keys(source: Source, views: Sequence[FeatureView]) -> list[FeatureView]:
    """Returns the views that compute a key from the source's own columns, with its schema."""
    typed_views = []
    for view in views:
        if calls_python(*key_expressions(view.key).values()):
            continue  # a load must not wait for user code
        if key_expressions(view.key) and {*view.key_inputs} <= source.columns.keys():
            with suppress(DefinitionError):  # a view that does not fit fails when it is used
                typed_views.append(replace(view, source=source))
    return typed_views


def key_remarks(
    read: LoadReader,
    source: Source,
    views: Sequence[FeatureView],
    label: str,
    *,
    can_refuse: bool = False,
) -> Iterator[Finding]:
    """Reports suspiciously formatted string keys and ids."""
    keys = dict.fromkeys(
        [*source.id_columns, *(key for v in views for key in v.stored_key_columns)]
    )
    if string_columns := [name for name in keys if source.columns.get(name) == "str"]:
        yield from key_spelling_remarks(
            (rows.select(string_columns) for rows in read(string_columns)),
            label,
            can_refuse=can_refuse,
        )


def late_row_remarks(read: LoadReader, source: Source) -> Iterator[Finding]:
    """Warns about rows that exceed the source's ``lateness`` limit."""
    if source.lateness is None or source.event_time == source.available_at:
        return
    batches = read([source.event_time, source.available_at])
    if count := sum(int(late_event_mask(rows, source).sum()) for rows in batches):
        yield Finding(
            "late-rows",
            f"{format_row_count(count)} arrived more than {duration(source.lateness)} after "
            f"{source.event_time} (lateness=), so features ignore them",
            subject=source.name,
        )


def tie_remarks(read: LoadReader, source: Source, view: FeatureView) -> Iterator[Finding]:
    """Warns if tied timestamps make first() or last() ambiguous across columns.

    Each feature breaks ties by its own value, so the results may come from different rows.
    """
    yield from _previous_tie_remarks(read, source, view)
    aggregations = [
        each
        for each in view.aggregations.values()
        if each.kind in ("first", "last") or each.event_count
    ]
    columns = {
        name
        for each in aggregations
        if not each.k and each.group is None
        for name in each.columns()
    }
    order_columns = (source.event_time, source.available_at, *filter(None, [source.sequence]))
    names = [*dict.fromkeys((*view.key_inputs, *order_columns))]
    value_columns = [name for name in source.given_columns if name in columns and name not in names]
    # Tied events are ordered by value, so a window that splits them keeps the largest.
    least = 1 if any(each.event_count for each in aggregations) else 2
    if source.has_facts or len(value_columns) < least or not {*names} <= source.columns.keys():
        return
    extra_columns = [*dict.fromkeys([*source.id_columns, *order_columns])]

    def read_valid(columns: Sequence[str]) -> Iterator[pa.Table]:
        return (
            valid_events(rows, source)
            for rows in read([*dict.fromkeys([*columns, *extra_columns])])
        )

    conflicts = find_conflicts(read_valid, source, names, value_columns)
    if len(conflicts.columns) >= least:
        has_event_window = any(each.event_count for each in aggregations)
        features = "first(), last() and events()" if has_event_window else "first() and last()"
        key_prefix = f"{', '.join(view.key_inputs)} and " if view.key_inputs else ""
        effect = (
            "may take their values from different rows"
            if conflicts.columns[1:]
            else "take the largest values to be the newest"
        )
        yield Finding(
            "event-order",
            f"rows with the same {key_prefix}{source.event_time} differ in "
            f"{', '.join(conflicts.columns[:_MAX_COLUMNS_SHOWN])}, so {features} in "
            f"{view.name} {effect}",
            "To break ties, set sequence= in the source",
            subject=view.name,
        )


def _previous_tie_remarks(read: LoadReader, source: Source, view: FeatureView) -> Iterator[Finding]:
    """Warns if previous() cannot order events, which is common if times are only dates."""
    order_columns = (source.event_time, source.available_at, *filter(None, [source.sequence]))

    def read_valid(columns: Sequence[str]) -> Iterator[pa.Table]:
        names = [*dict.fromkeys([*columns, *source.id_columns, *order_columns])]
        return (valid_events(rows, source) for rows in read(names))

    for by in () if source.has_facts else PreviousColumns.from_view(view).groupings:
        names = [*dict.fromkeys((*view.key_inputs, *by, *order_columns))]
        others = [name for name in source.given_columns if name not in names]
        if not (others and {*names} <= source.columns.keys()):
            continue
        if find_conflicts(read_valid, source, names, others).ids:
            shared_columns = dict.fromkeys((*view.key_inputs, *by, source.event_time))
            yield Finding(
                "event-order",
                f"several rows have the same {' and '.join(shared_columns)}, so previous() in "
                f"{view.name} gives them all the same earlier event",
                "To make them follow each other, set sequence= in the source to a column that "
                "orders them",
                subject=view.name,
            )
            return


def _count_replaced_facts(read: LoadReader, view: FeatureView) -> int:
    """Counts the facts that lose to another row of their load with the same computed key."""
    columns = [name for name in fact_id_columns(view) if name not in view.event_key_columns]
    digests = [np.zeros(0, np.uint64)]
    for rows in read([*dict.fromkeys([*view.key_inputs, *columns])]):
        ids = [*event_keys(view, rows), *typed_columns(rows, view.source, columns).values()]
        digests.append(row_digests(ids)[0][has_key_mask(view, rows) & non_null_mask(rows, columns)])
    return sum(map(len, digests)) - len(sorted_distinct(np.concatenate(digests)))


def review_facts(
    read: LoadReader, source: Source, views: Sequence[FeatureView]
) -> Iterator[Finding]:
    """Warns about keys with conflicting rows in a single load of facts."""
    for view in filter(fact_id_columns, _views_with_computed_keys(source, views)):
        if count := _count_replaced_facts(read, view):
            yield Finding(
                "conflicting-rows",
                f"{view.name} ignores {format_row_count(count)} with the same "
                f"{', '.join(view.entity.keys)} as another: it uses the row with the largest "
                "values",
                subject=view.name,
            )
    for names in dict.fromkeys(filter(None, map(fact_id_columns, views))):
        if {*names} <= source.columns.keys():
            yield from conflict_remark(
                find_conflicts(read, source, names),
                [name for name in names if name != VALID_FROM_COLUMN] or ["entity"],
                "features use the row with the largest values. To override this, load a file "
                "with one row per key",
            )


def read_on_time_rows(
    read: LoadReader, source: Source, columns: Sequence[str]
) -> Iterator[pa.Table]:
    """Reads ``columns`` and the time columns, skipping malformed and late rows."""
    time_columns = source.time_columns
    return (
        on_time_events(rows, source) for rows in read([*dict.fromkeys([*columns, *time_columns])])
    )


def conflict_remark(
    conflicts: RowConflicts, names: Sequence[str], outcome: str
) -> Iterator[Finding]:
    """Warns about conflicting rows. Omits row values, since warnings cannot be erased."""
    if conflicts.ids:
        suffix = ", …" if len(conflicts.columns) > _MAX_COLUMNS_SHOWN else ""
        values = "1 value" if conflicts.ids == 1 else f"{conflicts.ids:,} values"
        yield Finding(
            "conflicting-rows",
            f"rows with the same {', '.join(names)} differ in "
            f"{', '.join(conflicts.columns[:_MAX_COLUMNS_SHOWN])}"
            f"{suffix} ({values} duplicated in one load). Rows are not merged: {outcome}",
        )


def window_clause(source: Source) -> str:
    """Qualifies a warning about repeated ids. Empty unless the source has a duplicate window."""
    window = source.duplicate_window
    return "" if window is None else f" (an id counts again after a gap of over {duration(window)})"


def find_conflicts(
    read: LoadReader, source: Source, names: Sequence[str], compare_columns: Sequence[str] = ()
) -> RowConflicts:
    """Finds rows that match in ``names`` but differ in ``compare_columns`` (default: all others).

    The other columns are only read if ids repeat. Rows with a null in their id are not compared.
    """
    seen_ids, duplicate_ids, has_duplicates = NumberSet(), NumberSet(), False
    for rows in read(names):
        ids = column_digests(rows.filter(pa.array(non_null_mask(rows, names))), source, names)
        batch_duplicates = ids[~_add_and_mask_new(seen_ids, ids)]
        duplicate_ids.add(batch_duplicates)
        has_duplicates |= bool(len(batch_duplicates))
    if not has_duplicates:
        return RowConflicts()
    value_columns = compare_columns or [name for name in source.given_columns if name not in names]
    seen_ids, conflicting_ids, count = NumberSet(), NumberSet(), 0
    values, columns = {name: NumberSet() for name in value_columns}, set[str]()
    for rows in read([*names, *value_columns]):
        duplicates = rows.filter(
            pa.array(duplicate_ids.contains(column_digests(rows, source, names)))
        )
        ids = column_digests(duplicates, source, names)
        is_duplicate = ~_add_and_mask_new(seen_ids, ids)
        for name, digests in values.items():
            is_conflict = (
                _add_and_mask_new(digests, column_digests(duplicates, source, [*names, name]))
                & is_duplicate
            )
            if is_conflict.any():
                columns.add(name)
                count += int(_add_and_mask_new(conflicting_ids, ids[is_conflict]).sum())
    return RowConflicts(count, tuple(name for name in value_columns if name in columns))


def _add_and_mask_new(number_set: NumberSet, numbers: UInt64Array) -> Mask:
    """Adds numbers to a set, and returns a mask of each new number's first occurrence."""
    is_new = np.zeros(len(numbers), dtype=bool)
    is_new[np.unique(numbers, return_index=True)[1]] = True
    is_new &= ~number_set.contains(numbers)
    number_set.add(numbers[is_new])
    return is_new

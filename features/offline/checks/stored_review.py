"""Checks stored data for missing columns and conflicting rows.

Ingestion cannot catch these problems if the table is external or the source definition changed
after loading.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial

import numpy as np
import pyarrow as pa

from tondo.features.algebra.view import Times, to_micros_array
from tondo.features.batch.bad_value_remarks import error_remarks, view_error_causes
from tondo.features.definitions.joined import join_plan
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView, joined_views
from tondo.features.errors import BadInput, Conflict, NotFound, Unavailable
from tondo.features.findings import Finding
from tondo.features.offline.checks.column_history import missing_history_remarks
from tondo.features.offline.checks.load_review import (
    find_conflicts,
    key_remarks,
    late_row_remarks,
    read_on_time_rows,
    review_facts,
    tie_remarks,
    window_clause,
)
from tondo.features.offline.events import open_event_table
from tondo.features.offline.hybrid.gaps import boundary_remarks
from tondo.features.offline.joining.joined_events import JoinedEvents
from tondo.features.offline.lake import Condition, Lake
from tondo.features.offline.loading.comparison import count_duplicate_rows
from tondo.features.offline.loading.known_rows import LoadReader, Mask, non_null_mask
from tondo.features.offline.tables.row_digests import NumberSet, UInt64Array, column_digests
from tondo.features.values.number_text import format_row_count


def stored_data_remarks(
    views: Iterable[FeatureView],
    lake: Lake,
    snapshots: Mapping[str, int] | None = None,
    since: Mapping[str, int] | None = None,
    ranges: Mapping[str, Sequence[Condition]] | None = None,
) -> Iterator[Finding]:
    """Yields data quality warnings about the views' source tables.

    ``snapshots`` selects the snapshots to check and defaults to the latest. For a table in
    ``since``, only rows available from that time on (UTC µs) are checked for conflicts and ties.
    ``ranges`` limits the checks of external sources, by name, to some of their rows.
    """
    views_by_source: dict[str, list[FeatureView]] = {}
    for view in views:
        for consumer in (view, *(role.view for role in joined_views(view.source))):
            source_views = views_by_source.setdefault(consumer.source.name, [])
            source_views += [consumer] * (consumer not in source_views)
    for source_views in views_by_source.values():
        source = source_views[0].source
        snapshot = (snapshots or {}).get(source.table)
        bounds = (ranges or {}).get(source.name, ())
        try:
            gap_remarks = (
                remark
                for view in source_views
                for remark in missing_history_remarks(view, lake, snapshot, bounds)
            )
            yield from dict.fromkeys(gap_remarks)
            yield from _joined_error_remarks(source, source_views, lake, snapshots, bounds)
            read = partial(_read_batches, source, lake, snapshot)
            read_recent = partial(read, where=bounds)
            if since and source.table in since:
                where = [Condition(source.available_at, ">=", since[source.table])]
                read_recent = partial(read, where=where)
            yield from _conflict_remarks(read_recent, source, source_views)
            if not bounds:  # a before-image's row may be of any age
                yield from before_image_remarks(read, source, source_views)
            yield from dict.fromkeys(
                remark for v in source_views for remark in tie_remarks(read_recent, source, v)
            )
            if source.is_hybrid:
                yield from boundary_remarks(source, lake, snapshot, bounds)
            if source.at is not None:
                yield from _external_remarks(read_recent, source, source_views)
        except (BadInput, Conflict, NotFound, Unavailable) as error:
            # An external table may have changed since, or have bad rows that were not needed.
            yield Finding(
                "unchecked",
                f"source {source.name} could not be checked: {error.what}",
                subject=source.name,
            )


def _external_remarks(
    read: LoadReader, source: Source, views: Sequence[FeatureView]
) -> Iterator[Finding]:
    """Checks an external table for late rows, altered keys and duplicates."""
    yield from (
        each.about(source.name, f"{source.table}: ") for each in late_row_remarks(read, source)
    )
    yield from key_remarks(read, source, views, source.table)
    if source.has_facts:
        yield from review_facts(read, source, views)
        return
    used = [n for n in source.given_columns if any(n in view.columns_read() for view in views)]
    duplicates = 0 if source.id_columns else count_duplicate_rows(read, source, used)
    if duplicates and len(used) < len(source.given_columns):  # other columns may tell them apart
        duplicates = count_duplicate_rows(read, source)
    if duplicates:
        yield Finding(
            "duplicate-rows",
            f"{source.table} has {format_row_count(duplicates)} identical to another row in "
            f"all columns of {source.name}, and all copies are counted",
            "Remove any duplicates from that table, or declare the id columns with event_id= "
            "in the source",
            subject=source.name,
        )


def _read_batches(
    source: Source,
    lake: Lake,
    snapshot: int | None,
    columns: Sequence[str],
    where: Sequence[Condition] = (),
) -> Iterable[pa.Table]:
    table = open_event_table(source, lake)
    return table.pieces(table.latest() if snapshot is None else snapshot, columns, where)


def _joined_error_remarks(
    source: Source,
    views: Sequence[FeatureView],
    lake: Lake,
    snapshots: Mapping[str, int] | None,
    where: Sequence[Condition],
) -> Iterator[Finding]:
    """Warns about errors in joined features, which downstream views treat as nulls."""
    plan = join_plan(source, {name for view in views for name in view.columns_read()})
    if plan is None:
        return
    causes = {
        ref: feature_causes
        for view in plan.views
        for ref, feature_causes in view_error_causes(view).items()
    }
    fallible_plan = join_plan(
        source, [output.column for output in plan.outputs if causes[output.ref]]
    )
    if fallible_plan is None:
        return
    table = open_event_table(source, lake, snapshots)
    assert isinstance(table, JoinedEvents)
    snapshot = (snapshots or {}).get(source.table)
    bad_values, row_count = table.count_bad_values(
        table.latest() if snapshot is None else snapshot, fallible_plan, where
    )
    errors = {
        output.ref: bad_values.errors[output.ref]
        for output in fallible_plan.outputs
        if bad_values.errors[output.ref]
    }
    yield from error_remarks(
        causes,
        errors,
        f"{format_row_count(row_count)} of {source.table}",
        effect=f"Features that read {source.name} treat these values as null",
        failures=bad_values.failures,
    )


def _conflict_remarks(
    read: LoadReader, source: Source, views: Sequence[FeatureView]
) -> Iterator[Finding]:
    """Warns if rows with the same event id differ in a column used by the views."""
    ignored_columns = {
        *source.id_columns,
        *source.joined,
        *({source.available_at} - {source.event_time}),
    }
    columns = {name for view in views for name in view.columns_read()} - ignored_columns
    value_columns = [name for name in source.given_columns if name in columns]
    if not (source.id_columns and value_columns):
        return
    conflicts = find_conflicts(
        partial(read_on_time_rows, read, source), source, source.id_columns, value_columns
    )
    if conflicts.ids:
        remedy = (
            f"load corrected rows: tondo features ingest {source.name} FILE --replace FROM/UNTIL"
            if source.at is None
            else "delete the unwanted rows, or set the arrival time column with available_at="
        )
        yield Finding(
            "conflicting-rows",
            f"{source.table} has rows with the same {', '.join(source.id_columns)} that "
            f"differ in {', '.join(conflicts.columns)} ({conflicts.ids:,} "
            f"id{'s' * (conflicts.ids > 1)}). Features use the row that became available "
            "first, and ties go to the row with the smallest values, even if it was added "
            f"later{window_clause(source)}",
            f"To override this, {remedy}",
            subject=source.name,
        )


def before_image_remarks(
    read: LoadReader, source: Source, views: Sequence[FeatureView]
) -> Iterator[Finding]:
    """Warns about before-images that have no matching row to retract."""
    effect = "subtracts such rows anyway, so its values are wrong, or have the state error"
    if source.matches_retractions:
        effect = (
            "ignores such a row, unless another has its entity and either its time or its values"
        )
    for view in {view.name: view for view in views}.values() if source.before_image else ():
        columns = _retraction_match_columns(view)
        if not columns:  # a count of all rows
            continue
        if count := count_unmatched_before_images(read, source, view.stored_key_columns, columns):
            yield Finding(
                "before-images",
                f"{source.table} has {format_row_count(count)} with {source.before_image} = "
                f"true but no earlier row with the same {', '.join(columns)}. {view.name} {effect}",
                "Load the missing rows, for example from a full snapshot taken before the "
                "first change",
                subject=view.name,
            )


def _retraction_match_columns(view: FeatureView) -> list[str]:
    """Returns the columns used to match a before-image to the row that it retracts."""
    aggregations = view.aggregations.values()
    has_window = any(aggregation.window is not None for aggregation in aggregations)
    times = [view.source.event_time] * has_window
    return [*dict.fromkeys([*view.key_inputs, *times, *view.retraction_columns])]


def count_unmatched_before_images(
    read: LoadReader, source: Source, keys: Sequence[str], columns: Sequence[str]
) -> int:
    """Counts the before-images that have no earlier row with the same values in ``columns``.

    Memory usage is proportional to the number of rows that match a before-image.
    """
    flag_column = str(source.before_image)

    def iter_hashed_batches() -> Iterator[tuple[pa.Table, UInt64Array, Mask]]:
        for batch in read_on_time_rows(read, source, [*columns, *source.id_columns, flag_column]):
            rows = batch.filter(pa.array(non_null_mask(batch, keys))) if keys else batch
            if rows.num_rows:
                is_before_image = rows[flag_column].fill_null(False).to_numpy()
                yield rows, column_digests(rows, source, columns), is_before_image

    image_hashes, has_images = NumberSet(), False
    for _, row_hashes, is_before_image in iter_hashed_batches():
        image_hashes.add(row_hashes[is_before_image])
        has_images |= bool(is_before_image.any())
    if not has_images:
        return 0
    parts = []
    for rows, row_hashes, is_before_image in iter_hashed_batches():
        times = np.maximum(
            to_micros_array(rows[source.available_at]), to_micros_array(rows[source.event_time])
        )
        ids = np.zeros_like(row_hashes)
        if source.id_columns:
            has_id = non_null_mask(rows, source.id_columns)
            ids[has_id] = column_digests(rows, source, source.id_columns)[has_id]
        is_relevant = image_hashes.contains(row_hashes)
        arrays = row_hashes, times, is_before_image, ids, to_micros_array(rows[source.available_at])
        parts.append([values[is_relevant] for values in arrays])
    row_hashes, times, is_before_image, ids, arrivals = map(
        np.concatenate, zip(*parts, strict=True)
    )
    if source.duplicate_window is not None:
        ids = _renumber_recurring_ids(ids, arrivals, source.duplicate_window)
    order = np.lexsort((is_before_image, times, row_hashes))
    is_unique = ids[order] == 0
    is_unique[np.unique(ids[order], return_index=True)[1]] = True
    return _count_unmatched_retractions(
        row_hashes[order[is_unique]], is_before_image[order[is_unique]]
    )


def _renumber_recurring_ids(ids: UInt64Array, times: Times, window: int) -> UInt64Array:
    """Gives an id a new number after each gap of more than ``window``. Zero means no id."""
    order = np.lexsort((times, ids))
    is_new = (np.diff(ids[order]) != 0) | (np.diff(times[order]) > window)
    numbers = np.ones_like(ids)
    numbers[order[1:]] += np.cumsum(is_new, dtype=np.uint64)
    numbers[ids == 0] = 0
    return numbers


def _count_unmatched_retractions(row_hashes: UInt64Array, is_before_image: Mask) -> int:
    """Counts the retractions that have no earlier insert, within each group of identical rows."""
    deltas = np.where(is_before_image, -1, 1)
    balance = np.cumsum(deltas)
    group_starts = np.unique(row_hashes, return_index=True)[1]
    min_balances = np.minimum.reduceat(balance, group_starts) - (balance - deltas)[group_starts]
    return int(np.maximum(-min_balances, 0).sum())

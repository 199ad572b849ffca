"""Checks whether replacing a time range would lose data."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import date, timedelta

import numpy as np
import pyarrow as pa

from tondo.features.algebra.view import to_micros_array, typed_columns, valid_events
from tondo.features.definitions.sources import Source
from tondo.features.durations import DAY
from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.language.zones import local_times
from tondo.features.offline.lake import Condition
from tondo.features.offline.loading.known_rows import Mask
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.offline.tables.row_digests import UInt64Array, column_digests

_MAX_DAYS_SHOWN = 5


def count_rows_by_day(times: Iterable[pa.ChunkedArray], zone: str | None) -> Counter[int]:
    """Counts the non-null times per day in a zone or in UTC, keyed by days since 1970."""
    day_counts = Counter[int]()
    for column in times:
        micros = to_micros_array(column.drop_null())
        if zone not in (None, "UTC") and len(micros):
            micros = np.asarray(local_times(micros, pa.repeat(zone, len(micros))).values)
        unique_days, counts = np.unique(micros // DAY, return_counts=True)
        day_counts.update(dict(zip(unique_days.tolist(), counts.tolist(), strict=True)))
    return day_counts


def check_no_emptied_days(
    old_counts: Counter[int],
    new_counts: Counter[int],
    rejected_times: Iterable[pa.ChunkedArray],
    reasons: Mapping[str, int],
    zone: str | None,
) -> None:
    """Raises BadInput if a day would become empty because its new rows were all rejected.

    ``rejected_times`` are the event times of those rows. A null time could belong to any day.
    """
    times = list(rejected_times)
    emptied_days = old_counts.keys() - new_counts.keys()
    if not any(column.null_count for column in times):
        emptied_days &= count_rows_by_day(times, zone).keys()
    if emptied_days:
        cause = "; ".join(f"{reason} ({count:,})" for reason, count in reasons.items())
        raise BadInput(
            f"replacing would leave {_format_days(emptied_days)} empty, because new rows are "
            f"rejected: {cause}",
            "Nothing was changed. Correct the rows, and replace the range again.",
        )


def non_null_counts(rows: pa.Table, columns: Sequence[str]) -> dict[str, int]:
    """Counts the non-null values in each column."""
    present_columns = (name for name in columns if name in rows.column_names)
    return {name: rows.num_rows - rows[name].null_count for name in present_columns}


def check_no_erased_columns(
    source: Source, old_counts: Counter[str], new_counts: Counter[str], readers: Mapping[str, str]
) -> None:
    """Raises BadInput if the replacement would empty a column that other sources read.

    ``old_counts`` and ``new_counts`` are value counts by column. ``readers`` maps the columns
    missing from the files to their consumers.
    """
    erased_columns = [name for name in +old_counts if not new_counts[name] and name in readers]
    if not erased_columns:
        return
    columns = "; ".join(
        f"{name!r} ({old_counts[name]:,}, read by {readers[name]})" for name in erased_columns
    )
    undeclared_names = ", ".join(
        repr(name) for name in erased_columns if name not in source.columns
    )
    schema_clause = (
        f" and {undeclared_names} to the schema of {source.name}" if undeclared_names else ""
    )
    raise BadInput(
        f"replacing would erase values in columns that the new rows lack: {columns}",
        f"Nothing was changed. Add the columns to the files{schema_clause}, or replace the rows "
        "through a source that has all columns. "
        "To erase the values, leave the added columns empty.",
    )


def erased_value_remarks(
    table: str, old_counts: Counter[str], new_counts: Counter[str], missing_columns: Sequence[str]
) -> Iterator[Finding]:
    """Warns about columns whose values were lost because the replacement rows omit them."""
    for name in (
        name for name in old_counts - new_counts if name in missing_columns or not new_counts[name]
    ):
        yield Finding(
            "replaced-data",
            f"{table} now has fewer values in {name!r} because new rows lack that column: "
            f"{new_counts[name]:,} instead of {old_counts[name]:,} in the replaced range",
            subject=table,
        )


def check_no_revived_duplicates(
    table: LakeEvents,
    source: Source,
    where: Sequence[Condition],
    span: tuple[int, int],
    has_outside_id: Callable[[pa.Table], Mask],
    new_batches: Sequence[pa.Table],
) -> None:
    """Raises BadInput if removing a row would activate its duplicate outside the range.

    ``where`` selects the range ``span``. ``has_outside_id`` tests for ids that are also stored
    outside it, and ``new_batches`` are the new rows with such ids.
    """
    columns, snapshot = [*dict.fromkeys(source.deciding_columns(()))], table.latest()

    def cast_columns(rows: pa.Table) -> pa.Table:
        return pa.table(typed_columns(rows, source, columns))

    def hash_ids(rows: pa.Table, names: Sequence[str] = source.id_columns) -> UInt64Array:
        return column_digests(rows, source, names)

    def filter_outside_range(rows: pa.Table) -> pa.Table:
        times = to_micros_array(rows[source.event_time])
        return rows.filter(pa.array((times < span[0]) | (times >= span[1])))

    batches = (rows for rows in table.pieces(snapshot, columns, where) if rows.num_rows)
    removed_rows = [cast_columns(rows.filter(pa.array(has_outside_id(rows)))) for rows in batches]
    if not any(rows.num_rows for rows in removed_rows):
        return
    shared_ids = hash_ids(pa.concat_tables(removed_rows))
    remaining_rows = [
        cast_columns(
            filter_outside_range(rows.filter(pa.array(np.isin(hash_ids(rows), shared_ids))))
        )
        for rows in table.pieces(snapshot, columns)
        if rows.num_rows
    ]
    active_before, active_after = (
        filter_outside_range(
            valid_events(pa.concat_tables([*remaining_rows, *rows_in_range]), source)
        )
        for rows_in_range in (removed_rows, [cast_columns(rows) for rows in new_batches])
    )
    identity = source.identity_columns
    was_active = np.isin(hash_ids(active_after, identity), hash_ids(active_before, identity))
    revived_rows = active_after.filter(pa.array(~was_active))
    if revived_rows.num_rows:
        days = _format_days(
            count_rows_by_day([revived_rows[source.event_time]], source.format.zone)
        )
        raise BadInput(
            f"replacing would activate duplicates on {days}: they have the same "
            f"{', '.join(source.id_columns)} as rows that would be removed "
            f"({revived_rows.num_rows:,})",
            "Nothing was changed. Widen the range to include those days, and load the rows that "
            "you want to keep.",
        )


def row_loss_remarks(
    table: str, old_counts: Counter[int], new_counts: Counter[int]
) -> Iterator[Finding]:
    """Warns about days that lost some or all of their rows in a replacement."""
    if emptied_days := old_counts.keys() - new_counts.keys():
        yield Finding(
            "replaced-data",
            f"{table} is now empty for {_format_days(emptied_days)}: the files contain no "
            "replacements for the removed rows "
            f"({sum(old_counts[day] for day in emptied_days):,})",
            subject=table,
        )
    if reduced_days := [day for day in new_counts if new_counts[day] < old_counts[day]]:
        old_total, new_total = (
            sum(counts[day] for day in reduced_days) for counts in (old_counts, new_counts)
        )
        yield Finding(
            "replaced-data",
            f"{table} now has fewer rows for {_format_days(reduced_days)}: {new_total:,} "
            f"instead of {old_total:,}",
            subject=table,
        )


def _format_days(days: Iterable[int]) -> str:
    sorted_days = sorted(days)
    text = ", ".join(
        str(date(1970, 1, 1) + timedelta(day)) for day in sorted_days[:_MAX_DAYS_SHOWN]
    )
    return (
        f"{text} and {len(sorted_days) - _MAX_DAYS_SHOWN:,} more days"
        if len(sorted_days) > _MAX_DAYS_SHOWN
        else text
    )

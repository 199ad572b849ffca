"""Checks whether replacing a time range would lose data."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import date, timedelta

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import micros, typed_columns, valid_events
from tondo.features.definitions.sources import Source
from tondo.features.durations import DAY
from tondo.features.errors import BadInput
from tondo.features.offline.events import LakeEvents
from tondo.features.offline.known_rows import Mask, Numbers, row_digests
from tondo.features.offline.lake import Condition

_MAX_DAYS_SHOWN = 5


def rows_by_day(times: Iterable[pa.ChunkedArray]) -> Counter[int]:
    """Counts the non-null times per UTC day, keyed by days since 1970."""
    days = Counter[int]()
    for column in times:
        numbers, counts = np.unique(micros(column.drop_null()) // DAY, return_counts=True)
        days.update(dict(zip(numbers.tolist(), counts.tolist(), strict=True)))
    return days


def check_no_emptied_days(
    old: Counter[int],
    new: Counter[int],
    rejected: Iterable[pa.ChunkedArray],
    reasons: Mapping[str, int],
) -> None:
    """Raises BadInput if a day would become empty because its new rows were all rejected.

    ``rejected`` are the event times of those rows. A null time could belong to any day.
    """
    times = list(rejected)
    emptied = old.keys() - new.keys()
    if not any(column.null_count for column in times):
        emptied &= rows_by_day(times).keys()
    if emptied:
        cause = "; ".join(f"{reason} ({count:,})" for reason, count in reasons.items())
        raise BadInput(
            f"replacing would leave {_format_days(emptied)} empty, because new rows are "
            f"rejected: {cause}",
            "Nothing was changed. Correct the rows, and replace the range again.",
        )


def value_counts(rows: pa.Table, columns: Sequence[str]) -> dict[str, int]:
    """Counts the non-null values in each column."""
    present = (name for name in columns if name in rows.column_names)
    return {name: rows.num_rows - rows[name].null_count for name in present}


def check_no_erased_columns(
    source: Source, old: Counter[str], new: Counter[str], readers: Mapping[str, str]
) -> None:
    """Raises BadInput if the replacement would empty a column that other sources read.

    ``old`` and ``new`` are value counts by column. ``readers`` maps the columns missing from the
    files to their consumers.
    """
    erased = [name for name in +old if not new[name] and name in readers]
    if not erased:
        return
    columns = "; ".join(f"{name!r} ({old[name]:,}, read by {readers[name]})" for name in erased)
    undeclared = ", ".join(repr(name) for name in erased if name not in source.columns)
    schema_clause = f" and {undeclared} to the schema of {source.name}" if undeclared else ""
    raise BadInput(
        f"replacing would erase values in columns that the new rows lack: {columns}",
        f"Nothing was changed. Add the columns to the files{schema_clause}, or replace the rows "
        "through a source that has all columns. "
        "To erase the values, leave the added columns empty.",
    )


def erased_value_remarks(
    table: str, old: Counter[str], new: Counter[str], missing_columns: Sequence[str]
) -> Iterator[str]:
    """Warns about columns whose values were lost because the replacement rows omit them."""
    for name in (name for name in old - new if name in missing_columns or not new[name]):
        yield (
            f"{table} now has fewer values in {name!r} because new rows lack that column: "
            f"{new[name]:,} instead of {old[name]:,} in the replaced range"
        )


def check_no_revived_duplicates(
    table: LakeEvents,
    source: Source,
    where: Sequence[Condition],
    span: tuple[int, int],
    has_outside_id: Callable[[pa.Table], Mask],
    new: Sequence[pa.Table],
) -> None:
    """Raises BadInput if removing a row would activate its duplicate outside the range.

    ``where`` selects the range ``span``. ``has_outside_id`` tests for ids that are also stored
    outside it, and ``new`` are the new rows with such ids.
    """
    columns, snapshot = [*dict.fromkeys(source.deciding_columns(()))], table.latest()

    def with_types(rows: pa.Table) -> pa.Table:
        return pa.table(typed_columns(rows, source, columns))

    def ids(rows: pa.Table) -> Numbers:
        return np.asarray(
            row_digests([*typed_columns(rows, source, source.id_columns).values()])[0]
        )

    def outside(rows: pa.Table) -> pa.Table:
        times = micros(rows[source.event_time])
        return rows.filter(pa.array((times < span[0]) | (times >= span[1])))

    pieces = (rows for rows in table.pieces(snapshot, columns, where) if rows.num_rows)
    removed = [with_types(rows.filter(pa.array(has_outside_id(rows)))) for rows in pieces]
    if not any(rows.num_rows for rows in removed):
        return
    shared = ids(pa.concat_tables(removed))
    remaining = [
        with_types(outside(rows.filter(pa.array(np.isin(ids(rows), shared)))))
        for rows in table.pieces(snapshot, columns)
        if rows.num_rows
    ]
    before, after = (
        outside(valid_events(pa.concat_tables([*remaining, *inside]), source))
        for inside in (removed, [with_types(rows) for rows in new])
    )
    revived = after.filter(pa.array(~np.isin(ids(after), ids(before))))
    if revived.num_rows:
        days = _format_days(rows_by_day([revived[source.event_time]]))
        raise BadInput(
            f"replacing would activate duplicates on {days}: they have the same "
            f"{', '.join(source.id_columns)} as rows that would be removed ({revived.num_rows:,})",
            "Nothing was changed. Widen the range to include those days, and load the rows that "
            "you want to keep.",
        )


def row_loss_remarks(table: str, old: Counter[int], new: Counter[int]) -> Iterator[str]:
    """Warns about days that lost some or all of their rows in a replacement."""
    if emptied := old.keys() - new.keys():
        yield (
            f"{table} is now empty for {_format_days(emptied)}: the files contain no "
            f"replacements for the removed rows ({sum(old[day] for day in emptied):,})"
        )
    if shrunk := [day for day in new if new[day] < old[day]]:
        before, after = (sum(counts[day] for day in shrunk) for counts in (old, new))
        yield (
            f"{table} now has fewer rows for {_format_days(shrunk)}: {after:,} instead "
            f"of {before:,}"
        )


def _format_days(days: Iterable[int]) -> str:
    ordered = sorted(days)
    text = ", ".join(str(date(1970, 1, 1) + timedelta(day)) for day in ordered[:_MAX_DAYS_SHOWN])
    return (
        f"{text} and {len(ordered) - _MAX_DAYS_SHOWN:,} more days"
        if len(ordered) > _MAX_DAYS_SHOWN
        else text
    )


def utc_day_remarks(span: tuple[int, int], zone: str | None) -> Iterator[str]:
    """Warns if the range is a UTC day that differs from the local day in ``zone``."""
    first, end = span
    if zone is None or first % DAY or end - first != DAY:
        return
    midnights = pa.array(span, pa.timestamp("us"))
    local = pc.assume_timezone(midnights, zone, ambiguous="earliest", nonexistent="latest")
    if local.cast(pa.int64()).to_pylist() == [first, end]:
        return
    start, stop = pa.array(span, pa.timestamp("us", zone)).to_pylist()
    yield (
        f"{midnights[0].as_py():%Y-%m-%d} is interpreted as a UTC day. In {zone}, it runs from "
        f"{start:%Y-%m-%d %H:%M} to {stop:%Y-%m-%d %H:%M}. For the local day, use --replace "
        + "/".join(time.isoformat() for time in local.to_pylist())
    )

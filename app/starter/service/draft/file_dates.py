"""Checks that all of a table's files use the same day and month order."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa

from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.findings import MIN_PARSED_FRACTION, ValueCounts
from tondo.app.starter.service.draft.raw_columns import RawColumn
from tondo.app.starter.service.draft.time_columns import parse_in_each_order
from tondo.features.durations import DAY
from tondo.features.reading.column import ColumnContext
from tondo.features.reading.spelled_dates import month_number

_MAX_SPAN_RATIO = 3
"""A file's date range is suspicious if it exceeds the others by this factor."""
Times = np.ndarray[tuple[int], np.dtype[np.int64]]


@dataclass(frozen=True, slots=True)
class _FileDates:
    """A column's distinct dates in one file, parsed in every valid date order."""

    path: Path
    column: str
    by_order: Mapping[str, Times]


def date_order_notes(
    columns: Sequence[tuple[RawColumn, ColumnContext]], order: str, *, is_named: bool
) -> Iterator[str]:
    """Warns about files that may use a date order other than ``order``.

    Raises BadInput if another order fits a file better, unless --dates was passed (``is_named``).
    """
    files = [
        dates
        for raw_column, column in columns
        for dates in _parse_dates_by_file(raw_column, column)
    ]
    unambiguous_files = [dates for dates in files if set(dates.by_order) == {order}]
    verified_paths = {dates.path for dates in unambiguous_files}
    verified_paths |= {dates.path for dates in files if _matches_file_name(dates, order)}
    ambiguous_paths = []
    for dates in (dates for dates in files if dates.path not in verified_paths):
        peers = [
            peer for peer in files if peer.column == dates.column and peer.path in verified_paths
        ]
        spans = [int(np.ptp(peer.by_order[order])) for peer in peers if order in peer.by_order]
        if conflict := _order_conflict(dates, order, max(spans, default=None)):
            problem = f"{dates.path.name}: {dates.column} {conflict}"
            remedy = "Format that file's dates as 2025-01-31"
            if not is_named:
                raise BadInput(problem, f"{remedy}. If they are {order}, add --dates {order}.")
            yield f"Check: {problem}. {remedy} unless they are {order}."
        elif not is_named:
            ambiguous_paths.append(dates.path)
    if paths := list(dict.fromkeys(ambiguous_paths)):
        suffix = f" and {len(paths) - 1} more" if paths[1:] else ""
        yield (
            f"Check: the dates in {paths[0].name}{suffix} are ambiguous. They are parsed as "
            f"{order}, like those in the other files."
        )


def _parse_dates_by_file(raw_column: RawColumn, column: ColumnContext) -> Iterator[_FileDates]:
    strings_by_file: dict[Path, list[pa.Array]] = {}
    for part in raw_column.parts:
        strings_by_file.setdefault(part.path, []).append(part.texts)
    for path, parts in strings_by_file.items() if len(raw_column.files) > 1 else ():
        values = ValueCounts.from_strings(pa.concat_arrays(parts))
        if dates_by_order := parse_in_each_order(column, values):
            yield _FileDates(path, raw_column.name, dates_by_order)


def _order_conflict(dates: _FileDates, order: str, typical_span: int | None) -> str:
    """Returns the reason why another date order fits better, or "".

    ``typical_span`` is the longest period that another file covers.
    """
    alternatives = {name: times for name, times in dates.by_order.items() if name != order}
    if order not in dates.by_order:
        return f"seems to be {next(iter(alternatives))}, but other files are {order}"
    current_times = dates.by_order[order]
    for other_order, times in alternatives.items():
        is_too_long = typical_span is not None and np.ptp(current_times) > _MAX_SPAN_RATIO * max(
            typical_span, int(np.ptp(times)), DAY
        )
        if _matches_file_name(dates, other_order):
            reason = "which matches the file name"
        elif is_too_long:
            reason = "which better matches the time span of the other files"
        else:
            continue
        return (
            f"covers {_format_date_range(current_times)} if it is {order} like other files, but "
            f"{_format_date_range(times)} if it is {other_order}, {reason}"
        )
    return ""


def _format_date_range(times: Times) -> str:
    first, last = np.array([times.min(), times.max()], "datetime64[us]").astype("datetime64[D]")
    return str(first) if first == last else f"{first} to {last}"


def _matches_file_name(dates: _FileDates, order: str) -> bool:
    """Checks whether most dates fall in the month given in the file name."""
    month = _parse_month(dates.path.name) or _parse_month("/".join(dates.path.parts[-3:]))
    if month is None or order not in dates.by_order:
        return False
    months = dates.by_order[order].astype("datetime64[us]").astype("datetime64[M]").astype(int)
    return bool((months % 12 + 1 == month).mean() >= MIN_PARSED_FRACTION)


def _parse_month(name: str) -> int | None:
    """Extracts the month from a name such as 2026-11, 20261103, 11_2026 or nov."""
    year, month = r"(?:19|20)\d\d", r"(0[1-9]|1[0-2])"
    for pattern in (
        rf"(?<!\d){year}(?:[-_./ ]|/month=)?{month}(?:\d\d)?(?!\d)",
        rf"(?<!\d)(?<!\d[-_. ]){month}[-_. ]{year}(?!\d)",
    ):
        if match := re.search(pattern, name):
            return int(match[1])
    return next(filter(None, map(month_number, re.findall(r"[^\W\d_]+", name.casefold()))), None)

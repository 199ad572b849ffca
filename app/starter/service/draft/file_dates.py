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
from tondo.features.reading.column import Column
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
    columns: Sequence[tuple[RawColumn, Column]], order: str, *, is_named: bool
) -> Iterator[str]:
    """Warns about files that may use a date order other than ``order``.

    Raises BadInput if another order fits a file better, unless --dates was passed (``is_named``).
    """
    files = [dates for raw, column in columns for dates in _parse_dates_by_file(raw, column)]
    proven = [dates for dates in files if set(dates.by_order) == {order}]
    verified_paths = {dates.path for dates in proven}
    verified_paths |= {dates.path for dates in files if _matches_file_name(dates, order)}
    ambiguous_paths = []
    for dates in (dates for dates in files if dates.path not in verified_paths):
        peers = [
            each for each in files if each.column == dates.column and each.path in verified_paths
        ]
        spans = [int(np.ptp(each.by_order[order])) for each in peers if order in each.by_order]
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


def _parse_dates_by_file(raw: RawColumn, column: Column) -> Iterator[_FileDates]:
    texts: dict[Path, list[pa.Array]] = {}
    for part in raw.parts:
        texts.setdefault(part.path, []).append(part.texts)
    for path, parts in texts.items() if len(raw.files) > 1 else ():
        values = ValueCounts.of(pa.concat_arrays(parts))
        if by_order := parse_in_each_order(column, values):
            yield _FileDates(path, raw.name, by_order)


def _order_conflict(dates: _FileDates, order: str, usual_span: int | None) -> str:
    """Returns the reason why another date order fits better, or "".

    ``usual_span`` is the longest period that another file covers.
    """
    others = {name: times for name, times in dates.by_order.items() if name != order}
    if order not in dates.by_order:
        return f"seems to be {next(iter(others))}, but other files are {order}"
    current_times = dates.by_order[order]
    for other, times in others.items():
        is_too_long = usual_span is not None and np.ptp(current_times) > _MAX_SPAN_RATIO * max(
            usual_span, int(np.ptp(times)), DAY
        )
        if _matches_file_name(dates, other):
            reason = "which matches the file name"
        elif is_too_long:
            reason = "which better matches the time span of the other files"
        else:
            continue
        return (
            f"covers {_format_date_range(current_times)} if it is {order} like other files, but "
            f"{_format_date_range(times)} if it is {other}, {reason}"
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
    for form in (
        rf"(?<!\d){year}(?:[-_./ ]|/month=)?{month}(?:\d\d)?(?!\d)",
        rf"(?<!\d)(?<!\d[-_. ]){month}[-_. ]{year}(?!\d)",
    ):
        if match := re.search(form, name):
            return int(match[1])
    return next(filter(None, map(month_number, re.findall(r"[^\W\d_]+", name.casefold()))), None)

"""Functions that prepare tables. They are copied into prepare.py, where users can edit them."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.preparing import month_number, read_files
from tondo.training.drafting.steps.script_checks import (
    check_blanks,
    check_groups,
    check_values,
    warn,
)


def read(
    folder: Path,
    name: str,
    schema: dict[str, Any],
    same: list[str] | None = None,
    per_file: list[str] | None = None,
    added_up_by: list[str] | None = None,
    **options: Any,
) -> pa.Table:
    """Reads the file NAME.csv (or another format), and then the files in the folder NAME.

    A row is dropped if a later file has one that is equal in the columns `same`. The ids in
    `per_file` start again in each file, so they get its name as a prefix.
    """
    parts, remarks = read_files(folder, name, schema, **options)
    if not any(map(len, parts.values())):
        raise SystemExit(f"Error: the files of {name} have no rows. Export them again.")
    for remark in remarks:
        warn(str(remark))
    for column in per_file or ():
        labels = {path: file_label(path.relative_to(folder), name) for path in parts}
        parts = {path: prefix_ids(part, column, labels[path]) for path, part in parts.items()}
    if same:
        parts = drop_replaced(parts, same)
    if added_up_by:
        check_groups(parts, added_up_by)
    return pa.concat_tables(parts.values()).combine_chunks()


def drop_replaced(parts: dict[Path, pa.Table], same: list[str]) -> dict[Path, pa.Table]:
    """Drops the rows that a later file repeats. Equal rows of one file are paired one by one."""
    seen: set[tuple[str, int]] = set()
    kept = dict(parts)
    for path, table in reversed(parts.items()):
        counts: dict[str, int] = {}
        is_new = []
        for row in map(repr, zip(*(table[column].to_pylist() for column in same), strict=True)):
            counts[row] = counts.get(row, 0) + 1
            is_new.append((row, counts[row]) not in seen)
            seen.add((row, counts[row]))
        kept[path] = table.filter(pa.array(is_new, pa.bool_()))
        if count := is_new.count(False):
            print(f"Later files replace {count:,} of the rows of {path.name}.")
    return kept


def file_label(path: Path, name: str) -> str:
    """A path without the table's name and the file type: 2025-01 for orders_2025_01.csv."""
    while path.suffix[1:2].isalpha():
        path = path.with_suffix("")
    words = "".join(c if c.isalnum() else " " for c in str(path).casefold()).split()
    own = name.split("_")
    for part in own:  # as in orders2025
        words = [w.removeprefix(part) if w.removeprefix(part).isdigit() else w for w in words]
    return "-".join(word for word in words if word not in own)


def prefix_ids(table: pa.Table, column: str, prefix: str) -> pa.Table:
    """Turns ids such as 7 into PREFIX/7."""
    ids = pc.binary_join_element_wise(prefix, cast(table, column, "str")[column], "/")
    return table.set_column(table.column_names.index(column), column, ids)


def fill_start(table: pa.Table, column: str) -> pa.Table:
    """Replaces a blank start of a period, which means "since always", with 1900-01-01."""
    start = pa.scalar("1900-01-01T00:00:00Z").cast(table[column].type)
    starts = table[column].fill_null(start)
    return table.set_column(table.column_names.index(column), column, starts)


def drop_duplicates(table: pa.Table, columns: list[str]) -> pa.Table:
    """Keeps the last of the rows that are equal in these columns."""
    keys = [f"key{number}" for number in range(len(columns))]
    numbers = pa.array(range(len(table)), pa.int64())
    rows = pa.table([*table.select(columns).columns, numbers], [*keys, "row"])
    last_rows = rows.group_by(keys).aggregate([("row", "max")]).sort_by("row_max")["row_max"]
    if count := len(table) - len(last_rows):
        print(f"Dropped {count:,} duplicate rows.")
    return table.take(last_rows)


def drop_marked(table: pa.Table, column: str, mark: Any = None) -> pa.Table:
    """Drops the rows in which a column equals `mark`. Without one, those in which it is set."""
    values = table[column]
    return table.filter(
        values.is_null() if mark is None else pc.not_equal(values, mark).fill_null(True)
    )


def cast(table: pa.Table, column: str, dtype: str) -> pa.Table:
    """Converts a key to integers or to text."""
    values = table[column]
    try:
        if pa.types.is_floating(values.type):
            values = pc.if_else(pc.is_finite(values), values, None).cast(pa.int64())
        values = values.cast(pa.string() if dtype == "str" else pa.int64())
    except pa.ArrowInvalid as error:
        raise SystemExit(f"Error: the key {column} must have whole numbers: {error}.") from None
    return table.set_column(table.column_names.index(column), column, values)


def add_constant(table: pa.Table, column: str) -> pa.Table:
    """Adds a key that is the same in all rows."""
    return table.add_column(0, column, pa.repeat(column, len(table)))


def add_row_number(table: pa.Table, column: str) -> pa.Table:
    """Numbers the rows, for a random split."""
    return table.append_column(column, pa.array(range(1, len(table) + 1), pa.int64()))


def add_time(table: pa.Table, column: str, parts: dict[str, str], zone: str) -> pa.Table:
    """Adds the start of the period that columns such as year and month name; null if invalid.

    `parts` maps units to columns. Weeks are ISO weeks. A year such as 2020.25 means April.
    """

    def number(value: Any) -> float:
        text = str(value).strip().casefold().rstrip(".")
        return month_number(text) or float(text.lstrip("qw"))  # Jan, Q1, W01

    def start(row: tuple[Any, ...]) -> datetime | None:
        try:
            part = dict(zip(parts, map(number, row), strict=True))
            year, share = divmod(part.get("year") or part["decimal_year"], 1)
            week, hour, minute = part.get("week", 1), part.get("hour", 0), part.get("minute", 0)
            if year < 1000 or not (0 <= week <= 53 and 0 <= hour <= 24 and 0 <= minute < 60):
                return None
            first = datetime(int(year), 1, 1, tzinfo=UTC)
            if "decimal_year" in part:
                return first + share * (first.replace(year=first.year + 1) - first)
            if "week" in part:
                fourth = first.replace(day=4)  # always in week 1
                return fourth + timedelta(weeks=week - 1, days=-fourth.weekday())
            if len(part) == 1:
                years, months = divmod(round(share * 12), 12)
                return first.replace(year=first.year + years, month=months + 1)
            month = part["month"] if "month" in part else 3 * part["quarter"] - 2
            day = first.replace(month=int(month), day=int(part.get("day", 1)))
            return day + timedelta(hours=hour, minutes=minute)
        except KeyError, OverflowError, ValueError:
            return None

    rows = list(zip(*(table[name].to_pylist() for name in parts.values()), strict=True))
    starts = {row: start(row) for row in set(rows)}
    local = pa.array([starts[row] for row in rows], pa.timestamp("us"))
    times = pc.assume_timezone(local, zone, ambiguous="earliest", nonexistent="latest")
    return table.append_column(column, times.cast(pa.timestamp("us", "UTC")))


def add_time_of_day(table: pa.Table, column: str, clock: str, zone: str) -> pa.Table:
    """Moves times such as 14:30:05 or 2:30 PM into a column of dates; null if invalid."""
    form = r"^(?P<h>\d\d?):(?P<m>[0-5]\d)(?::(?P<s>[0-5]\d(?:\.\d+)?))? ?(?P<half>[ap]m)?$"

    def micros(part: dict[str, str] | None) -> int | None:
        if part is None or int(part["h"]) > (12 if part["half"] else 24):
            return None
        hour = int(part["h"]) % 12 + 12 * (part["half"] == "pm") if part["half"] else int(part["h"])
        seconds = hour * 3600 + int(part["m"]) * 60 + float(part["s"] or 0)
        return round(seconds * 1e6) if seconds <= 86_400 else None

    texts = pc.utf8_lower(pc.utf8_trim_whitespace(table[clock].cast(pa.string())))
    distinct = texts.unique()
    offsets = pa.array(map(micros, pc.extract_regex(distinct, form).to_pylist()), pa.duration("us"))
    days = pc.local_timestamp(table[column].cast(pa.timestamp("us", zone)))
    local = pc.add(days, offsets.take(pc.index_in(texts, distinct)))
    times = pc.assume_timezone(local, zone, ambiguous="earliest", nonexistent="latest")
    index = table.column_names.index(column)
    return table.set_column(index, column, times.cast(table[column].type)).drop_columns(clock)


def mark_filled(table: pa.Table, column: str, mark: str) -> pa.Table:
    """Replaces a column by whether it has a value."""
    if others := set(map(str, table[column].drop_null().unique().to_pylist())) - {mark}:
        raise SystemExit(
            f"Error: {column} has {min(others)!r}. Use {mark!r} for yes, blank for no."
        )
    return table.set_column(table.column_names.index(column), column, table[column].is_valid())


def add_period_end(table: pa.Table, column: str, start: str, period: str, zone: str) -> pa.Table:
    """Adds the end of the day, week, month, quarter or year that begins at `start`."""
    times = table[start]
    local = pc.local_timestamp(times.cast(pa.timestamp("us", zone)))
    days = {"day": 1, "week": 7, "month": 31, "quarter": 92, "year": 366}[period]
    ends = pc.add(local, pa.scalar(days * 86_400, pa.duration("s")))
    if period in ("month", "quarter", "year"):
        ends = pc.floor_temporal(ends, unit=period)
    ends = pc.assume_timezone(ends, zone, ambiguous="latest", nonexistent="latest")
    return table.append_column(column, ends.cast(times.type))


def matching_rows(table: pa.Table, other: pa.Table, name: str, on: dict[str, str]) -> pa.Table:
    """For each row of `table`, the row of `other` with the same key; nulls if there is none."""
    keys = [f"key{number}" for number in range(len(on))]
    rows, matches = (pa.array(range(len(each)), pa.int64()) for each in (table, other))
    left = pa.table([*(table[n] for n in on), rows], [*keys, "row"])
    right = pa.table([*(other[n] for n in on.values()), matches], [*keys, "match"])
    pairs = left.join(right, keys, join_type="left outer").sort_by("row")
    if len(pairs) > len(table):
        raise SystemExit(
            f"Error: several rows of {name} have the same {' and '.join(on.values())}. Keep one, "
            f"or set same={[*on.values()]} for read() in prepare.py, so that the last file wins."
        )
    if count := pairs["match"].null_count:
        warn(f"{name} lacks the {' and '.join(on)} of {count:,} of {len(table):,} rows")
    return other.take(pairs["match"])


def look_up(
    table: pa.Table, other: pa.Table, name: str, on: dict[str, str], columns: dict[str, str]
) -> pa.Table:
    """Adds columns of another table; `columns` maps their new names to those in `other`."""
    matches = matching_rows(table, other, name, on)
    for new, old in columns.items():
        table = table.append_column(new, matches[old])
    return table


def drop_later(
    table: pa.Table, other: pa.Table, name: str, on: dict[str, str], time: str, other_time: str
) -> pa.Table:
    """Keeps the rows that are not later than the row of `other` that they belong to."""
    limits = matching_rows(table, other, name, on)[other_time]
    kept = table.filter(pc.less_equal(table[time], limits))
    if count := len(table) - len(kept):
        warn(f"{count:,} rows do not count, as {time} is after {name}.{other_time}, or unknown")
    return kept


def add_up(
    table: pa.Table, name: str, keys: list[str], totals: dict[str, tuple[str, ...]]
) -> pa.Table:
    """One row for each key.

    A total is ("count",), ("count", COLUMN, VALUE), ("sum", COLUMN) or ("mean", COLUMN).
    """
    for key in keys:
        check_blanks(table, name, key)
        table = table.filter(table[key].is_valid())
    counts = [total[1:] for total in totals.values() if len(total) == 3]
    for column in dict.fromkeys(column for column, _ in counts):
        check_values(table, name, column, [value for each, value in counts if each == column])
    columns = {f"key{number}": table[key] for number, key in enumerate(keys)}
    groups, aggregates = list(columns), [("row", "min")]
    columns["row"] = pa.array(range(len(table)), pa.int64())
    for number, (function, *arguments) in enumerate(totals.values()):
        if function != "count":
            values = table[arguments[0]].cast(pa.float64(), safe=False)
            if function == "sum" and (count := pc.sum(pc.is_inf(values)).as_py()):
                warn(f"{count:,} infinite values of {name}.{arguments[0]} count as blank")
            values = pc.if_else(pc.is_finite(values), values, None)
        elif arguments:
            values = pc.equal(table[arguments[0]], arguments[1]).cast(pa.int64())
        else:
            values = pa.repeat(1, len(table))
        columns[f"total{number}"] = values.fill_null(0) if function == "count" else values
        aggregates.append((f"total{number}", "mean" if function == "mean" else "sum"))
    rows = pa.table(columns).group_by(groups, use_threads=False).aggregate(aggregates)
    names = [*groups, *(f"{total}_{function}" for total, function in aggregates[1:])]
    return rows.sort_by("row_min").select(names).rename_columns([*keys, *totals])

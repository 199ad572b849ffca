"""The errors of the leak check, each with an example row."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from datetime import datetime
from typing import Any

from tondo.features.definitions.sources import Source
from tondo.features.derived.leaks.comparison import Difference
from tondo.features.derived.leaks.report import LeakFound, LookbackTooShort, NotDeterministic
from tondo.features.derived.leaks.tables import Row
from tondo.features.durations import HOUR, MINUTE, SECOND, duration
from tondo.features.findings import Finding
from tondo.features.values.timestamps import from_epoch_micros

_SHOWN_COLUMNS = 6
_SHOWN_ITEMS = 5
_SHOWN_CHARACTERS = 60
_ORDER_HINT = (
    "Break ties with a unique column in every ORDER BY or sort, and give first(), string_agg() "
    "and the like an order. A row's result must not depend on its batch."
)


def leak_error(source: Source, difference: Difference, cut: int, hint: str) -> LeakFound:
    """Returns the error for rows that the inputs at a cut do not reproduce."""
    problem = f": column {source.available_at!r} is earlier than the inputs that a row needs"
    if difference.columns:
        problem = f" in {_name_columns(difference.columns)}"
    return LeakFound(
        f"source {source.name!r} sees the future{problem}\n"
        f"Of the rows that claim to be available by {_format_time(cut)}, {difference.missing:,} "
        f"of {difference.compared:,} cannot be computed from the inputs available by then.\n"
        + _show_example(source, difference, "from all inputs", "from the inputs by then"),
        hint,
    )


def vanished_error(source: Source, row: Row, withdrawn_at: int) -> LeakFound:
    """Returns the error for a row that later input removes."""
    drops_rows = source.lateness is not None or source.expect is not None
    return LeakFound(
        f"source {source.name!r} sees the future: input that arrives after the time in column "
        f"{source.available_at!r} removes rows\n{_show_withdrawn(source, row)}"
        f"removed at {_format_time(withdrawn_at)}",
        "The remaining rows reveal what did not happen to them later. Keep the row, and record "
        "the later event as a separate row. Or wait a fixed time for such events, and add that "
        "time to the available_at= column."
        + (" This source's lateness= or expect= may be what drops it." if drops_rows else ""),
    )


def superseded_error(source: Source, row: Row, limit: int) -> LeakFound:
    """Returns the error for a row whose final version comes more than ``limit`` µs later."""
    return LeakFound(
        f"source {source.name!r} sees the future: rows are replaced more than {duration(limit)} "
        f"after the time in column {source.available_at!r}\n{_show_withdrawn(source, row)}"
        "replaced by a later row",
        "The remaining rows reveal that nothing followed them. Keep every version, and compute "
        "latest values and totals in a feature view, with f.last() or f.sum(). If a group such as "
        "a basket takes longer to finish, declare how long with lookback=.",
    )


def superseded_note(source: Source, wait: int) -> Finding:
    """Returns the proof that later input replaces rows within ``wait`` µs."""
    unit = next((unit for unit in (HOUR, MINUTE) if wait >= unit), SECOND)
    return Finding(
        "derived-leak-risk",
        "A row's presence reveals that nothing followed it in its group, such as its basket, "
        f"session or day, which was not yet known at the time in column {source.available_at!r}. "
        f"Later input replaced sampled rows up to {duration(-(-wait // unit) * unit)} after that "
        "time, and training sees only the final rows",
        "To fix this, add the longest possible delay to that column, or use the time when the "
        "group closes, such as the end of the day.",
        subject=source.name,
        severity="error",
    )


def nondeterminism_error(
    source: Source, difference: Difference, shuffled: bool
) -> NotDeterministic:
    """Returns the error for two runs on the same input rows that disagree."""
    hint = _ORDER_HINT
    if not shuffled:
        hint = f"Replace random numbers, UUIDs and the clock with values from the row. {hint}"
    cause = "the order of the input rows changes" if shuffled else "running it again changes"
    subject = _name_change(difference)
    return NotDeterministic(
        f"source {source.name!r} is not deterministic: {cause} {subject}\n"
        + _show_example(source, difference, "first run", "second run"),
        hint,
    )


def row_order_note(difference: Difference) -> Finding:
    """Returns the warning for a table that changes only if its inputs are shuffled.

    It proves no wrong value: each order gives a valid result, and rounding may be the cause.
    """
    return Finding(
        "derived-unstable",
        "The result is not deterministic: the order of the input rows changes "
        f"{_name_change(difference)}, so a later run may be refused",
        _ORDER_HINT,
    )


def lookback_error(
    source: Source, difference: Difference, lookback: int, longer: int | None
) -> LookbackTooShort:
    """Returns the error for rows that change with a ``longer`` lookback, or with all inputs."""
    declared = f"with a lookback of {duration(lookback)}"
    labels = ("from all inputs", declared)
    if longer is not None:
        labels = (declared, f"with a lookback of {duration(longer)}")
    subject = _name_change(difference)
    return LookbackTooShort(
        f"the lookback of source {source.name!r} is too short: input rows more than "
        f"{duration(lookback)} away change {subject}\n{_show_example(source, difference, *labels)}",
        "Set lookback= to the longest distance between the event time of a row and that of an "
        "input row that affects it. Or remove lookback=, to recompute the whole table each time.",
    )


def _name_change(difference: Difference) -> str:
    return _name_columns(difference.columns) if difference.columns else "which rows it has"


def _name_columns(columns: Sequence[str]) -> str:
    return f"column{'s' if len(columns) > 1 else ''} {', '.join(map(repr, columns))}"


def _show_example(source: Source, difference: Difference, first: str, second: str) -> str:
    if not difference.examples:
        row = difference.extra_rows.to_pylist()[0]
        return f"{_show_row(source, row)}\n  {first}: no such row\n  {second}: present"
    example = difference.examples[0]
    row, other = example.expected, example.recomputed
    if other is None:
        return f"{_show_row(source, row)}\n  {first}: present\n  {second}: no such row"
    lines = [_show_row(source, row, example.columns)]
    for label, a, b in ((first, row, other), (second, other, row)):
        columns = example.columns[:_SHOWN_COLUMNS]
        values = (f"{name}={_format_value(a[name], b[name])}" for name in columns)
        lines.append(f"  {label}: {', '.join(values)}")
    return "\n".join(lines)


def _show_withdrawn(source: Source, row: Row) -> str:
    return (
        f"{_show_row(source, row)}\n  from the inputs available by {_format_time(row['__cut'])}: "
        "present\n  from all inputs: "
    )


def _show_row(source: Source, row: Row, omit: Collection[str] = ()) -> str:
    order = [*source.id_columns, source.event_time, source.available_at, *source.columns]
    names = [name for name in dict.fromkeys(order) if name in row and name not in omit]
    values = (f"{name}={_format_value(row[name])}" for name in names[:_SHOWN_COLUMNS])
    return f"  row: {', '.join(values)}"


def _format_value(value: Any, other: Any = None) -> str:
    """Formats a value. Of a long one, shows the part where it starts to differ from ``other``."""
    if isinstance(value, datetime):
        return value.isoformat().replace("+00:00", "Z")
    limit = _SHOWN_CHARACTERS if isinstance(value, str) else _SHOWN_ITEMS
    if not isinstance(value, str | list) or len(value) <= limit:
        return "null" if value is None else repr(value)
    pairs = list(zip(value, other or (), strict=False))
    common = next((index for index, (a, b) in enumerate(pairs) if a != b), len(pairs))
    start = max(0, common - limit // 2)
    end = start + limit
    return f"{'…' if start else ''}{value[start:end]!r}{'…' if end < len(value) else ''}"


def _format_time(time: int) -> str:
    return _format_value(from_epoch_micros(time))

"""Resolves the --time option and determines each table's event time."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.clock_times import with_named_time_of_day, with_time_of_day
from tondo.app.starter.service.draft.column_names import (
    find_column,
    find_table,
    may_refer_to_column,
)
from tondo.app.starter.service.draft.composed_times import (
    with_linked_time,
    with_main_time,
    with_named_parts,
)
from tondo.app.starter.service.draft.event_times import event_time
from tondo.app.starter.service.draft.guidance import ColumnName, Guidance
from tondo.app.starter.service.draft.routes import time_of_events
from tondo.app.starter.service.draft.tables import Table


@dataclass(frozen=True, slots=True)
class TimeChoice:
    """The resolved --time options.

    ``column`` is the training table's event time, or "" if it has none. ``timeless`` lists the
    tables that the user declared to have no time.
    """

    column: str
    timeless: frozenset[str]

    def require_certain(self, table: Table, *, is_main: bool) -> None:
        """Raises BadInput if a table with no event time may have an unparsed timestamp column."""
        candidates = [each for each in table.unread_times if not (is_main and each.may_be_category)]
        if table.name in self.timeless or not candidates:
            return
        unread = candidates[0]
        option = "none" if is_main else shlex.quote(f"{table.name}=none")
        effect = "the model is tested on random rows" if is_main else "all its rows are used"
        raise BadInput(
            unread.problem,
            f"{unread.hint('' if is_main else table.name)} If {table.name} has no event time, "
            f"add --time {option}; then {effect}.",
        )


def named_columns(options: Sequence[str]) -> list[str]:
    """Returns the --time values that refer to columns rather than ``none``."""
    return [text for text in options if not _is_none(text)]


def read_time_options(
    options: Sequence[str],
    tables: Sequence[Table],
    predicted: ColumnName,
    guidance: Guidance,
    *,
    is_forecast: bool,
) -> tuple[list[Table], TimeChoice]:
    """Resolves the --time options. Returns the updated tables and the selected event time.

    Accepts ``[TABLE.]COLUMN``, components such as ``DATE,TIME`` or ``YEAR,MONTH``, ``none``, and
    ``TABLE=none`` for a linked table. Components are combined into a single timestamp column.
    Raises BadInput for an invalid option.
    """
    by_name = {table.name: table for table in tables}
    main = by_name[predicted[0]]
    times: dict[str, str] = {}
    for text in dict.fromkeys(options):
        if _is_none(text):
            spelling = text.rpartition("=")[0].strip()
            table, name = find_table(tables, spelling) if spelling else main, ""
        else:
            table, name = _time_column(text, tables, main, predicted, guidance)
        if table.name != main.name and (detected_time := time_of_events(table)) != name:
            raise BadInput(
                f"--time {text} cannot change the event time of table {table.name}, which is "
                f"{detected_time or 'missing in too many rows'}",
                "Omit this option, or remove that column from the file.",
            )
        is_changed = not any(by_name[table.name].steps == each.steps for each in tables)
        if times.setdefault(table.name, name) != name or is_changed:
            raise BadInput(
                f"--time is specified more than once for table {table.name}",
                "Pass --time only once per table.",
            )
        by_name[table.name] = table
    timeless = frozenset(table for table, name in times.items() if not name)
    if main.name not in times:
        by_name[main.name], times[main.name] = with_main_time(
            main, predicted[1], event_time(main), guidance, is_forecast=is_forecast
        )
        if (time := times[main.name]) in main.columns:
            reserved = _reserved_columns(main, predicted, guidance)
            by_name[main.name] = with_time_of_day(by_name[main.name], time, reserved, is_main=True)
    linked = [f"{table}.{name}" for table, name in times.items() if name]
    if linked and not times[main.name]:
        raise BadInput(
            f"--time {linked[0]} has no effect, because the target column's table ({main.name}) "
            "has no event time",
            f"Add a timestamp column to the file for {main.name}, or remove this option.",
        )
    if times[main.name]:
        for table in (table for table in tables if table.name not in times):
            reserved = _reserved_columns(table, predicted, guidance)
            by_name[table.name] = (
                with_time_of_day(table, time, reserved, is_main=False)
                if (time := time_of_events(table))
                else with_linked_time(table)
            )
    return [*by_name.values()], TimeChoice(times[main.name], timeless)


def _reserved_columns(table: Table, predicted: ColumnName, guidance: Guidance) -> set[str]:
    """Returns the table's columns that are referenced by other options."""
    keys = [(predicted[0], name) for name in guidance.key]
    linked = [end for link in guidance.links for end in link]
    columns = (predicted, *keys, *linked, *guidance.keep)
    return {name for owner, name in columns if owner == table.name}


def _is_none(text: str) -> bool:
    return text.rpartition("=")[2].strip().casefold() == "none"


def _time_column(
    spelling: str, tables: Sequence[Table], main: Table, predicted: ColumnName, guidance: Guidance
) -> tuple[Table, str]:
    is_single = any(_has_column(table, spelling) for table in tables)
    first, *others = [spelling] if is_single else [part.strip() for part in spelling.split(",")]
    search_all = "." in first or (not event_time(main) and is_single)
    candidates = tables if search_all and not _has_column(main, first) else [main]
    table, column = find_column(candidates, first, "--time")
    if others or column.has_years:
        names = [column.name, *(find_column([table], each, "--time")[1].name for each in others)]
        if table is main and predicted[1] in names:
            raise BadInput(
                f"--time cannot be set to the target column {predicted[1]}",
                "Choose another column with --time.",
            )
        dates = [name for name in names if table.columns[name].dtype == "time"]
        if dates and (len(names), len(dates)) != (2, 1):
            raise BadInput(
                f"columns {', '.join(names)} cannot be combined into a timestamp",
                f"Pass {dates[0]} alone, or with one time-of-day column (values such as 14:30).",
            )
        if dates:
            (clock,) = set(names) - set(dates)
            if clock in _reserved_columns(table, predicted, guidance):
                raise BadInput(
                    f"column {clock} is merged into {dates[0]}, so no other option can use it",
                    f"Remove {clock} from --time or from the other option.",
                )
            return with_named_time_of_day(table, dates[0], clock), dates[0]
        return with_named_parts(table, names, is_main=table is main)
    if column.dtype != "time":
        times = [name for name, each in table.columns.items() if each.dtype == "time"]
        raise BadInput(
            f"column {column.name} cannot be the event time, because its type is {column.dtype}",
            f"Use --time {' or '.join(times)}." if times else "Remove --time.",
        )
    return table, column.name


def _has_column(table: Table, spelling: str) -> bool:
    return any(
        may_refer_to_column(spelling, table.name, table.path, *n) for n in table.headers.items()
    )

"""Resolves the --time option and determines each table's event time."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.clock_times import with_explicit_time_of_day, with_time_of_day
from tondo.app.starter.service.draft.column_names import (
    find_column,
    find_table,
    may_refer_to_column,
)
from tondo.app.starter.service.draft.composed_times import (
    with_explicit_time_parts,
    with_linked_time,
    with_main_time,
)
from tondo.app.starter.service.draft.event_times import find_event_time
from tondo.app.starter.service.draft.guidance import ColumnName, InitOptions
from tondo.app.starter.service.draft.routes import linked_event_time
from tondo.app.starter.service.draft.tables import Table


@dataclass(frozen=True, slots=True)
class TimeChoice:
    """The resolved --time options.

    ``column`` is the training table's event time, or "" if it has none. ``timeless`` lists the
    tables that the user declared to have no time.
    """

    column: str
    timeless: frozenset[str]

    def require_unambiguous(self, table: Table, *, is_main: bool) -> None:
        """Raises BadInput if a table with no event time may have an unparsed timestamp column."""
        candidates = [each for each in table.unread_times if not (is_main and each.may_be_category)]
        if table.name in self.timeless or not candidates:
            return
        candidate = candidates[0]
        option = "none" if is_main else shlex.quote(f"{table.name}=none")
        effect = "the model is tested on random rows" if is_main else "all its rows are used"
        raise BadInput(
            candidate.problem,
            f"{candidate.hint('' if is_main else table.name)} If {table.name} has no event time, "
            f"add --time {option}; then {effect}.",
        )


def time_option_columns(options: Sequence[str]) -> list[str]:
    """Returns the --time values that refer to columns rather than ``none``."""
    return [text for text in options if not _is_none_option(text)]


def resolve_time_options(
    options: Sequence[str],
    tables: Sequence[Table],
    target: ColumnName,
    guidance: InitOptions,
    *,
    is_forecast: bool,
) -> tuple[list[Table], TimeChoice]:
    """Resolves the --time options. Returns the updated tables and the selected event time.

    Accepts ``[TABLE.]COLUMN``, components such as ``DATE,TIME`` or ``YEAR,MONTH``, ``none``, and
    ``TABLE=none`` for a linked table. Components are combined into a single timestamp column.
    Raises BadInput for an invalid option.
    """
    tables_by_name = {table.name: table for table in tables}
    main = tables_by_name[target[0]]
    time_columns: dict[str, str] = {}
    for text in dict.fromkeys(options):
        if _is_none_option(text):
            reference = text.rpartition("=")[0].strip()
            table, name = find_table(tables, reference) if reference else main, ""
        else:
            table, name = _resolve_time_column(text, tables, main, target, guidance)
        if table.name != main.name and (detected_time := linked_event_time(table)) != name:
            raise BadInput(
                f"--time {text} cannot change the event time of table {table.name}, which is "
                f"{detected_time or 'missing in too many rows'}",
                "Omit this option, or remove that column from the file.",
            )
        is_changed = not any(tables_by_name[table.name].steps == each.steps for each in tables)
        if time_columns.setdefault(table.name, name) != name or is_changed:
            raise BadInput(
                f"--time is specified more than once for table {table.name}",
                "Pass --time only once per table.",
            )
        tables_by_name[table.name] = table
    untimed_tables = frozenset(table for table, name in time_columns.items() if not name)
    if main.name not in time_columns:
        tables_by_name[main.name], time_columns[main.name] = with_main_time(
            main, target[1], find_event_time(main), guidance, is_forecast=is_forecast
        )
        if (time := time_columns[main.name]) in main.columns:
            reserved_columns = _reserved_columns(main, target, guidance)
            tables_by_name[main.name] = with_time_of_day(
                tables_by_name[main.name], time, reserved_columns, is_main=True
            )
    linked_times = [f"{table}.{name}" for table, name in time_columns.items() if name]
    if linked_times and not time_columns[main.name]:
        raise BadInput(
            f"--time {linked_times[0]} has no effect, because the target column's table "
            f"({main.name}) has no event time",
            f"Add a timestamp column to the file for {main.name}, or remove this option.",
        )
    if time_columns[main.name]:
        for table in (table for table in tables if table.name not in time_columns):
            reserved_columns = _reserved_columns(table, target, guidance)
            tables_by_name[table.name] = (
                with_time_of_day(table, time, reserved_columns, is_main=False)
                if (time := linked_event_time(table))
                else with_linked_time(table)
            )
    return [*tables_by_name.values()], TimeChoice(time_columns[main.name], untimed_tables)


def _reserved_columns(table: Table, target: ColumnName, guidance: InitOptions) -> set[str]:
    """Returns the table's columns that are referenced by other options."""
    keys = [(target[0], name) for name in guidance.key]
    linked_columns = [end for link in guidance.links for end in link]
    columns = (target, *keys, *linked_columns, *guidance.keep)
    return {name for table_name, name in columns if table_name == table.name}


def _is_none_option(text: str) -> bool:
    return text.rpartition("=")[2].strip().casefold() == "none"


def _resolve_time_column(
    reference: str, tables: Sequence[Table], main: Table, target: ColumnName, guidance: InitOptions
) -> tuple[Table, str]:
    is_single_column = any(_has_column(table, reference) for table in tables)
    first_name, *other_names = (
        [reference] if is_single_column else [part.strip() for part in reference.split(",")]
    )
    search_all = "." in first_name or (not find_event_time(main) and is_single_column)
    candidates = tables if search_all and not _has_column(main, first_name) else [main]
    table, column = find_column(candidates, first_name, "--time")
    if other_names or column.has_years:
        names = [
            column.name,
            *(find_column([table], each, "--time")[1].name for each in other_names),
        ]
        if table is main and target[1] in names:
            raise BadInput(
                f"--time cannot be set to the target column {target[1]}",
                "Choose another column with --time.",
            )
        date_columns = [name for name in names if table.columns[name].dtype == "time"]
        if date_columns and (len(names), len(date_columns)) != (2, 1):
            raise BadInput(
                f"columns {', '.join(names)} cannot be combined into a timestamp",
                f"Pass {date_columns[0]} alone, or with one time-of-day column "
                "(values such as 14:30).",
            )
        if date_columns:
            (clock,) = set(names) - set(date_columns)
            if clock in _reserved_columns(table, target, guidance):
                raise BadInput(
                    f"column {clock} is merged into {date_columns[0]}, "
                    "so no other option can use it",
                    f"Remove {clock} from --time or from the other option.",
                )
            return with_explicit_time_of_day(table, date_columns[0], clock), date_columns[0]
        return with_explicit_time_parts(table, names, is_main=table is main)
    if column.dtype != "time":
        time_columns = [name for name, each in table.columns.items() if each.dtype == "time"]
        raise BadInput(
            f"column {column.name} cannot be the event time, because its type is {column.dtype}",
            f"Use --time {' or '.join(time_columns)}." if time_columns else "Remove --time.",
        )
    return table, column.name


def _has_column(table: Table, reference: str) -> bool:
    return any(
        may_refer_to_column(reference, table.name, table.path, *n) for n in table.headers.items()
    )

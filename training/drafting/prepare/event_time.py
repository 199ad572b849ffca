"""Resolves the --time option and determines each table's event time."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from tondo.features.errors import BadInput
from tondo.training.drafting.options.arguments import InitOptions, skip_prompt
from tondo.training.drafting.options.column_names import (
    find_column,
    find_table,
    may_refer_to_column,
)
from tondo.training.drafting.prepare.clock_times import (
    with_explicit_time_of_day,
    with_time_of_day,
)
from tondo.training.drafting.prepare.composed_times import (
    with_explicit_time_parts,
    with_time_from_parts,
)
from tondo.training.drafting.prepare.parent_times import (
    find_parents,
    is_occasion,
    with_parent_time,
)
from tondo.training.drafting.profile.event_times import find_event_time, linked_event_time
from tondo.training.drafting.tables import Table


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


def resolve_times(tables: Sequence[Table], options: InitOptions) -> tuple[list[Table], TimeChoice]:
    """Gives each table its event time. Returns the tables, and the choice for the main one.

    --time accepts ``[TABLE.]COLUMN``, parts such as ``DATE,TIME`` or ``YEAR,MONTH``, ``none``, and
    ``TABLE=none`` for a linked table. Raises BadInput for an invalid option.
    """
    by_name = {table.name: table for table in tables}
    main, times = by_name[options.main], dict[str, str]()
    for text in dict.fromkeys(options.time):
        if _is_none_option(text):
            reference = text.rpartition("=")[0].strip()
            table, name = find_table(tables, reference) if reference else main, ""
        else:
            table, name = _resolve_time_column(text, tables, main, options)
        if table.name in times:
            raise BadInput(
                f"--time is specified more than once for table {table.name}",
                "Pass --time only once per table.",
            )
        by_name[table.name], times[table.name] = table, name
    if main.name not in times:
        by_name[main.name], time = _main_time(by_name, times, options)
    else:
        time = times[main.name]
    for name in times.keys() - {main.name}:
        _require_effect(by_name[name], times[name], by_name[main.name], time)
    for table in [*by_name.values()] if time else ():
        if table.name not in (*times, main.name):
            by_name[table.name] = _with_linked_time(table, by_name[main.name], options)
    return [*by_name.values()], TimeChoice(time, frozenset(n for n in times if not times[n]))


def _main_time(
    tables: Mapping[str, Table], named_times: Mapping[str, str], options: InitOptions
) -> tuple[Table, str]:
    """Returns the main table with its own time, or else with that of a parent, and the column."""
    main = tables[options.main]
    timed_main, time = _with_own_time(main, find_event_time(main), options)
    for name, join in () if time else find_parents([*tables.values()], options).items():
        parent, parent_time = tables[name], named_times.get(name, "")
        if name not in named_times:
            silent_options = replace(options, ask=skip_prompt)
            parent, parent_time = _with_own_time(parent, find_event_time(parent), silent_options)
        if named_times.get(name) or is_occasion(parent, join, parent_time):
            return with_parent_time(main, parent, join, parent_time)
    return timed_main, time


def _with_linked_time(table: Table, main: Table, options: InitOptions) -> Table:
    """Gives a linked table its time. If a year is the main table's time, it is this table's too."""
    parts = [name for name in main.columns if name in main.time_parts]
    time = linked_event_time(table)
    if not time and parts and set(parts) <= set(table.columns):
        with suppress(BadInput):
            return with_explicit_time_parts(table, parts, is_main=False)[0]
    return _with_own_time(table, time, options)[0]


def _with_own_time(table: Table, time: str, options: InitOptions) -> tuple[Table, str]:
    if not time:
        return with_time_from_parts(table, options)
    reserved, is_main = _reserved_columns(table, options), table.name == options.main
    return with_time_of_day(table, time, reserved, is_main=is_main), time


def _require_effect(table: Table, time: str, main: Table, main_time: str) -> None:
    """Raises BadInput if a linked table's ``--time`` would be ignored."""
    is_inherited = any(step.other == table.steps for step in main.steps)
    if (detected_time := linked_event_time(table)) != time and not is_inherited:
        raise BadInput(
            f"--time cannot change the event time of table {table.name}, which is "
            f"{detected_time or 'missing in too many rows'}",
            f"Omit this option, or add --drop {table.name}.{detected_time or time}.",
        )
    if time and not main_time:
        raise BadInput(
            f"--time {table.name}.{time} has no effect, because {main.name} has no event time, "
            f"and its rows do not each refer to one row of {table.name}",
            f"Add --link {main.name}.COLUMN={table.name}.COLUMN, or remove this option.",
        )


def _reserved_columns(table: Table, options: InitOptions) -> set[str]:
    """Returns the table's columns that are referenced by other options."""
    keys = [(options.main, name) for name in options.key]
    linked_columns = [end for link in options.links for end in link]
    columns = (options.target, *keys, *linked_columns, *options.keep)
    return {name for table_name, name in columns if table_name == table.name}


def _is_none_option(text: str) -> bool:
    return text.rpartition("=")[2].strip().casefold() == "none"


def _resolve_time_column(
    reference: str, tables: Sequence[Table], main: Table, options: InitOptions
) -> tuple[Table, str]:
    is_single_column = any(_has_column(table, reference) for table in tables)
    first_name, *other_names = (
        [reference] if is_single_column else [part.strip() for part in reference.split(",")]
    )
    search_all = "." in first_name or not find_event_time(main)
    candidates = tables if search_all and not _has_column(main, first_name) else [main]
    table, column = find_column(candidates, first_name, "--time")
    if other_names or column.has_years:
        names = [
            column.name,
            *(find_column([table], each, "--time")[1].name for each in other_names),
        ]
        if table is main and options.label in names:
            raise BadInput(
                f"--time cannot be set to the target column {options.label}",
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
            if clock in _reserved_columns(table, options):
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

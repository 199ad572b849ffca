"""Prepares each table on its own: every row counts once, and has its event time."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from tondo.features.errors import BadInput
from tondo.training.drafting.options.arguments import InitOptions
from tondo.training.drafting.prepare.duplicates import without_duplicates
from tondo.training.drafting.prepare.event_time import TimeChoice, resolve_times
from tondo.training.drafting.prepare.file_ids import resolve_file_ids
from tondo.training.drafting.profile.event_times import find_validity
from tondo.training.drafting.steps import functions
from tondo.training.drafting.steps.running import run_step
from tondo.training.drafting.tables import Table

_NEGATIVE_LABELS = frozenset({"no", "n", "false", "f", "0", "0.0"})


@dataclass(frozen=True, slots=True)
class PreparedTables:
    """The tables with their event times. ``distinct`` has them before anything was added."""

    tables: Sequence[Table]
    distinct: Sequence[Table]
    time: TimeChoice


def prepare_tables(tables: Sequence[Table], options: InitOptions) -> PreparedTables:
    """Prepares the tables. Raises BadInput if the data is ambiguous."""
    tables = [
        table.with_columns(
            replace(column, is_kept=True)
            for column in table.columns.values()
            if column.origin in options.keep
        )
        for table in tables
    ]
    distinct = [without_duplicates(table, options) for table in resolve_file_ids(tables, options)]
    tables = [
        _with_blanks_as_no(table, options)
        if table.name == options.main
        else _with_period_starts(table)
        for table in distinct
    ]
    tables, time = resolve_times(tables, options)
    return PreparedTables(tables, distinct, time)


def _with_period_starts(table: Table) -> Table:
    """Fills blank start dates with 1900-01-01 if that turns the rows into validity periods."""
    keys = [name for name, column in table.columns.items() if column.has_key_type]
    times = [name for name, column in table.columns.items() if column.dtype == "time"]
    for name in (name for name in times if times[1:] and table.columns[name].values.null_count):
        change = f"fills blank {name} values with 1900-01-01, meaning no lower bound"
        filled = run_step(table, functions.fill_start, change, column=name)
        if any(
            period and period.start == name for period in (find_validity(filled, [k]) for k in keys)
        ):
            return filled
    return table


def _with_blanks_as_no(table: Table, options: InitOptions) -> Table:
    """Converts a label with one value and blanks to a boolean, if the user agrees.

    Raises BadInput if the user declines, or if --blank-is-no is set for any other kind of label.
    """
    label, is_requested = options.label, options.blank_is_no
    if not label:
        return table
    column = table.columns[label]
    blanks = table.rows - column.non_null_count
    if column.distinct_count != 1 or not blanks:
        if is_requested:
            raise BadInput(
                "--blank-is-no requires a label with one distinct value and some blanks, but "
                f"{label} has {column.distinct_count:,} distinct values and {blanks:,} blanks",
                "Remove --blank-is-no. Rows with a blank label are then excluded from training.",
            )
        return table
    value = column.values.drop_null()[0].as_py()
    problem = (
        f"{label} is {value!r} in {column.non_null_count:,} rows and blank in the other {blanks:,}"
    )
    if str(value).strip().casefold() in _NEGATIVE_LABELS:
        raise BadInput(problem, "Fill in the positive label in the rows where it applies.")
    if not (is_requested or options.ask_yes_no(f"{problem}. Does blank mean no?")):
        raise BadInput(problem, "If blank means no, add --blank-is-no.")
    change = f"converts {label} to true for {value!r} and false for blanks"
    return run_step(table, functions.mark_filled, change, column=label, mark=str(value))

"""Builds a table's event time from columns such as year and month."""

from __future__ import annotations

import itertools
import re
from collections.abc import Sequence

import numpy as np

from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.system.clock import SystemClock
from tondo.features.values.distinct import sorted_distinct
from tondo.training.drafting.options.arguments import InitOptions
from tondo.training.drafting.prepare.time_parts import (
    UNIT_COMBINATIONS,
    TimeParts,
    build_time_parts,
    find_time_parts,
    split_unit_and_topic,
    with_time_column,
)
from tondo.training.drafting.profile.key_names import is_id_name
from tondo.training.drafting.profile.measures import count_keys
from tondo.training.drafting.steps.running import unused_name
from tondo.training.drafting.tables import Table

_ATTRIBUTE_NAME_PATTERN = re.compile(
    r"buil[td]|blt|birth|born|dob|model|found|establish|construct|manufact|remod|renov|vintage"
    r"|graduat|expir|since"
)
_EVENT_NAME_PATTERN = re.compile(
    r"|sold|sales?|order|purchase|transaction|invoice|booking|arrival|visit|event|report(ing)?"
    r"|obs(ervation)?|survey|period|fiscal"
)
_MIN_DISTINCT_TIMES = 3
"""Training, validation and test each need at least one distinct time."""
_MIN_YEARS, _MAX_KEYS = 10, 8


def with_explicit_time_parts(
    table: Table, names: Sequence[str], *, is_main: bool
) -> tuple[Table, str]:
    """Builds an event time from the columns passed to ``--time``.

    Returns the table and the new column's name. Raises BadInput if the columns do not form a usable
    time.
    """
    units = [split_unit_and_topic(table.headers.get(name, name))[0] for name in names]
    if table.columns[names[0]].has_years:
        units[0] = "year"
    units = [
        unit or default_unit
        for unit, default_unit in zip(units, itertools.cycle(UNIT_COMBINATIONS[0]))
    ]
    if sorted(units) not in map(sorted, UNIT_COMBINATIONS):
        raise BadInput(
            f"columns {', '.join(names)} cannot be combined into a timestamp",
            "List the year first, then a quarter, a week, or month, day, hour and minute, as in "
            "--time year,month,day.",
        )
    parts = build_time_parts(table, dict(zip(units, names, strict=True)))
    if parts.values.non_null_count < 0.8 * table.rows:
        row = int(np.flatnonzero(np.isnan(parts.values.floats))[0])
        example = ", ".join(f"{n} is {table.columns[n].values[row].as_py()!r}" for n in names)
        raise BadInput(
            f"cannot build a timestamp from {parts} for many rows of {table.name} (for example, "
            f"{example})",
            "Use four-digit years and month names or numbers (1-12), or choose other columns.",
        )
    if is_main and parts.values.distinct_count < _MIN_DISTINCT_TIMES:
        raise BadInput(
            f"{table.name} has fewer than {_MIN_DISTINCT_TIMES} distinct timestamps in {parts}",
            "Each split needs at least one distinct timestamp. Add rows, or use --time none.",
        )
    return _add_event_time(table, parts)


def with_time_from_parts(table: Table, options: InitOptions) -> tuple[Table, str]:
    """Builds the event time of a table that has no timestamp. Returns the table and the column.

    If the parts may be attributes, asks the user, and without an answer returns no column. Raises
    BadInput if a forecast needs the answer.
    """
    is_main = table.name == options.main
    candidates = _find_candidate_parts(table, options.label if is_main else "")
    for parts in candidates:
        if _is_clearly_event_time(table, parts):
            undo = f"If that is wrong, add --time {'' if is_main else f'{table.name}='}none."
            message = f"The event time of {table.name} is built from {parts}"
            return _add_event_time(table.with_findings(Finding("inferred", message, undo)), parts)
    if not candidates or (parts := candidates[0]).values.distinct_count < _MIN_DISTINCT_TIMES:
        return table, ""
    # With one row for each movie, its year is an attribute.
    first_column = next(iter(table.columns.values()))
    if not is_main and first_column.is_unique and is_id_name(first_column.name):
        return table, ""
    answer = options.ask_yes_no(f"Use {parts} as the event time of {table.name}?")
    if answer:
        return _add_event_time(table, parts)
    problem = f"event time of {table.name} may be in {parts}"
    hint = f"If so, add {parts.cli_option('' if is_main else table.name)}."
    if is_main and options.ahead:
        raise BadInput(f"--ahead requires an event time; the {problem}", hint)
    # A lone year of something that is no event, such as yearVeh, is rarely the row's time.
    is_likely = len(parts.columns) > 1 or _EVENT_NAME_PATTERN.fullmatch(parts.topic)
    effect = "its rows are split at random" if is_main else "its later rows are used too"
    finding = Finding("uncertain-time", f"The {problem}, but {effect}", hint, table.name)
    if is_main and not is_likely:
        finding = Finding("inferred", f"The {problem}, but {effect}", hint, table.name)
    return table.with_findings(finding) if answer is None else table, ""


def _add_event_time(table: Table, parts: TimeParts) -> tuple[Table, str]:
    name = unused_name("event_time", {*table.columns, *table.left_out})
    return with_time_column(table, name, parts), name


def _find_candidate_parts(table: Table, label: str) -> list[TimeParts]:
    """Returns candidate date parts, most precise first, except attributes like birth year."""
    candidates = [
        parts
        for parts in find_time_parts(table, [name for name in table.columns if name != label])
        if parts.values.distinct_count > 1 and not _ATTRIBUTE_NAME_PATTERN.search(parts.topic)
    ]
    return sorted(candidates, key=lambda parts: (-len(parts.columns), -parts.values.distinct_count))


def _is_clearly_event_time(table: Table, parts: TimeParts) -> bool:
    """Checks whether the date parts are clearly the event time.

    A year alone may be a car's model year, unless the same entities are measured every year.
    """
    times = parts.values
    is_usable = (
        times.distinct_count >= _MIN_DISTINCT_TIMES and times.times.max() <= SystemClock().now()
    )
    if not (is_usable and table.is_complete and _EVENT_NAME_PATTERN.fullmatch(parts.topic)):
        return False
    year, *other_parts = parts.columns.values()
    # A single imputed mean does not imply decimal years, and a "time" of 1987.3 may be seconds.
    has_fractions = len(sorted_distinct(table.columns[year].floats % 1)) > _MIN_DISTINCT_TIMES and (
        "year" in parts.columns or year != "time"
    )
    return bool(other_parts or parts.topic or has_fractions) or _is_panel(table, year)


def _is_panel(table: Table, year: str) -> bool:
    """Checks whether a table is panel data, where each series has a row for most years."""
    years = table.columns[year]
    if years.is_unique:
        steps = np.diff(np.sort(years.floats))
        return table.rows >= _MIN_YEARS and bool((steps == steps.min()).mean() > 0.9)
    names = [
        n for n, c in table.columns.items() if c.has_key_type and n != year and c.distinct_count > 1
    ]
    names = [n for n in names if table.columns[n].distinct_count <= table.rows / 2][:_MAX_KEYS]
    for key in (*itertools.combinations(names, 1), *itertools.combinations(names, 2)):
        is_dense = table.rows >= 0.6 * years.distinct_count * count_keys(table, key)
        if is_dense and count_keys(table, [*key, year]) >= 0.98 * table.rows:
            return True
    return False

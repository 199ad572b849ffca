"""Decides how each linked table is read: as attributes, versions, totals or events."""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from tondo.features.durations import DAY
from tondo.features.findings import Finding
from tondo.training.drafting.link.paths import JoinPaths
from tondo.training.drafting.prepare.event_time import TimeChoice
from tondo.training.drafting.profile.event_times import (
    find_validity,
    is_end_of_validity,
    linked_event_time,
)
from tondo.training.drafting.profile.key_names import is_entity_name, table_stems
from tondo.training.drafting.profile.measures import count_keys, is_unique
from tondo.training.drafting.screen.histories import (
    OpenRows,
    screen_events,
    screen_open_rows,
)
from tondo.training.drafting.screen.lifetime_totals import LifetimeTotals
from tondo.training.drafting.screen.lookups import (
    is_primary_key,
    screen_single_rows,
    screen_summary,
    screen_versions,
)
from tondo.training.drafting.screen.results import History, Lookup
from tondo.training.drafting.screen.sampled_join import NEGLIGIBLE_FRACTION, SampledJoin
from tondo.training.drafting.screen.screening import Screening, UnusableTable
from tondo.training.drafting.steps.marked_rows import without_marked_rows
from tondo.training.drafting.steps.running import unused_name
from tondo.training.drafting.tables import Table
from tondo.training.drafting.target.main_table import MainTable


def screen_linked_tables(
    main: MainTable,
    paths: JoinPaths,
    times: TimeChoice,
    totals: LifetimeTotals,
    screening: Screening,
) -> tuple[list[Lookup], list[History], dict[str, str]]:
    """Returns what can be read from the linked tables, and why some cannot be used at all.

    Raises BadInput if all rows of a table would be used although it may have an event time.
    """
    readings, unusable = [], {}
    for name, joins in paths.joins.items():
        reasons = {}
        table = _without_marked_rows(SampledJoin(main, paths.tables[name], joins[0], screening))
        for keys in joins:
            try:
                readings.append(
                    _screen_join(SampledJoin(main, table, keys, screening), paths, times, totals)
                )
            except UnusableTable as reason:
                reasons[" and ".join(keys.columns)] = str(reason)
        if len(reasons) == len(joins):
            unusable[name] = next(iter(reasons.values()))
        for key, text in () if name in unusable else reasons.items():
            screening.findings.append(
                Finding("not-read", f"{name} is not joined on {key}, because {text}.")
            )
    for name, parent in paths.merged.items() if main.time else ():
        if parent not in unusable and not is_unique(
            paths.tables[name], paths.steps[name][0].other_columns
        ):
            times.require_unambiguous(paths.tables[name], is_main=False)
    timed = {reading.table.name: reading for reading in readings if reading.time}
    lookups = [
        _with_untimed_source(
            SampledJoin(main, each.table, each.join, screening), each, timed.get(each.table.name)
        )
        for each in readings
        if isinstance(each, Lookup)
    ]
    return lookups, [each for each in readings if isinstance(each, History)], unusable


def _without_marked_rows(join: SampledJoin) -> Table:
    """Drops deleted rows. An entity's own row stays, since its lack would reveal its fate."""
    table, keys, time = join.table, join.keys.other_columns, linked_event_time(join.table)
    if is_unique(table, keys) or find_validity(table, keys):
        return table
    return without_marked_rows(
        table,
        lambda end: end.name == time or OpenRows(join, table.columns[time], end).predict_label(),
    )


def _screen_join(
    join: SampledJoin, paths: JoinPaths, times: TimeChoice, totals: LifetimeTotals
) -> Lookup | History:
    table, keys, main = join.table, join.keys.other_columns, join.main
    time, joins = linked_event_time(table), paths.joins[table.name]
    if not (join.rows >= 0).any():
        raise UnusableTable(
            f"it does not match the {' and '.join(join.keys.columns)} of any labeled row"
        )
    if period := find_validity(table, keys):
        return screen_versions(join, period, totals)
    has_single_rows = is_unique(table, keys) or _has_stray_duplicates(join, time)
    if main.time and not time and (join.is_by_row or not has_single_rows):
        times.require_unambiguous(table, is_main=False)
    # A customer's dates, such as that of the last visit, do not say when the row was written.
    if (
        main.time
        and time
        and not (is_primary_key(table, keys) or any(map(is_entity_name, table_stems(table.name))))
    ):
        screen_open_rows(join, time)
    if has_single_rows:
        return screen_single_rows(join, time, totals, joins)
    if is_end_of_validity(time):
        raise UnusableTable(
            f"it has an end time ({time}) but no start time. Add a column such as valid_from"
        )
    if time and not _has_parts_of_rows(join, time):
        if not main.time:
            message = f"{main.table.name} has no event time, so all rows of {table.name} are used"
            hint = "If some were recorded after the outcome, the score is too high: add a time."
            join.screening.findings.append(Finding("hindsight", message, hint, table.name))
        return screen_events(join, time, joins)
    if time:
        join.reject_later_state()
    number = [*dict.fromkeys(each.other_columns for each in joins)].index(keys)
    name = f"{table.name}_summary{f'_{number + 1}' if number else ''}"
    return screen_summary(join, time, totals, unused_name(name, paths.tables))


def _has_parts_of_rows(join: SampledJoin, time: str) -> bool:
    """Checks whether linked rows are from the moment of their main row, like an order's lines."""
    if not join.is_simultaneous(time):
        return False
    events = join.prior_events(join.table.columns[time])
    has_same_time = events.count(0, 1).sum() > 0.5 * events.count(end=np.inf).sum()
    # With dates only, nearly every row must have some.
    return bool(has_same_time or (events.count(-DAY + 1, 1) > 0).mean() > 0.9)


def _has_stray_duplicates(join: SampledJoin, time: str) -> bool:
    """Warns if a list that should have one row per key repeats some."""
    table, keys = join.table, join.keys.other_columns
    column = table.columns[keys[0]]
    if (
        len(keys) > 1
        or not is_primary_key(table, keys)
        or column.distinct_count < (0.9 if time else 0.5) * column.non_null_count
    ):
        return False
    if time and count_keys(table, [*keys, time]) > column.distinct_count:
        return False  # they are versions
    count = column.non_null_count - column.distinct_count
    message = (
        f"{count:,} rows of {table.name} have a duplicate {keys[0]}, and the model reads only one"
    )
    hint = f"Remove the incorrect rows, or add --within {table.name}.{keys[0]}=COLUMN."
    join.screening.findings.append(Finding("conflicting-rows", message, hint, table.name))
    return True


def _with_untimed_source(
    join: SampledJoin, lookup: Lookup, timed: Lookup | History | None
) -> Lookup:
    """Switches a lookup to a copy of its table without a time, if that time would hide its rows.

    A view on a timestamped source sees only strictly earlier rows, and so not the rental that a
    payment belongs to.
    """
    if lookup.time or timed is None:
        return lookup
    events = replace(join, table=timed.table).prior_events(timed.table.columns[timed.time])
    if ((join.rows >= 0) & (events.count() == 0)).sum() <= NEGLIGIBLE_FRACTION * (
        join.rows >= 0
    ).sum():
        return lookup
    table = lookup.table
    change = (
        f"is a copy of {table.name} without an event time, because {timed.time} is often not "
        f"before {join.main.time}"
    )
    return replace(
        lookup, table=replace(table, name=f"{table.name}_details", changes=(change, *table.changes))
    )

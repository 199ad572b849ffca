"""Decides which of the main table's columns are known at prediction time."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.starter.service.draft.event_times import (
    fraction_later,
    is_period_of,
    late_time_reason,
)
from tondo.app.starter.service.draft.ids import is_row_id
from tondo.app.starter.service.draft.key_names import is_row_number_name
from tondo.app.starter.service.draft.leaks import GroupLeakDetector, has_same_nulls
from tondo.app.starter.service.draft.lifetime_totals import LifetimeTotalDetector
from tondo.app.starter.service.draft.measures import is_unique, take_rows, to_floats
from tondo.app.starter.service.draft.related import LinkedViews
from tondo.app.starter.service.draft.routes import JoinPaths
from tondo.app.starter.service.draft.screening import Screening
from tondo.app.starter.service.draft.tables import DraftColumn, Table
from tondo.app.starter.service.draft.views import LookupView

_MAX_GROUPINGS = 5
_MAX_LATE_FRACTION = 0.05
"""A time column is omitted if it follows the event time in more than this fraction of rows."""


def usable_columns(
    table: Table,
    names: Sequence[str],
    time: str,
    ids: Mapping[str, tuple[str, ...]],
    screening: Screening,
    *,
    has_same_row: bool,
) -> list[str]:
    """Returns the informative columns that do not leak the outcome on their own.

    ``ids`` maps each id to its whole key, which may include a tenant.
    ``has_same_row`` is true if the model uses the predicted row's own columns as inputs.
    """
    outcome = screening.evidence.outcome
    repeated_ids = [name for name in names if name in ids and not is_unique(table, ids[name])]
    groups = {
        name: GroupLeakDetector(outcome, [table.columns[key_part] for key_part in ids[name]])
        for name in (repeated_ids[:_MAX_GROUPINGS] if has_same_row else ())
    }
    usable_names = []
    for name in names:
        column = table.columns[name]
        if not screening.is_kept(table.name, name):
            if is_row_number_name(name) and is_row_id(column):
                screening.exclude(table.name, name, "it is unique in nearly every row")
                continue
            reason = (
                _find_leak_reason(column, name in ids, groups, screening) if has_same_row else ""
            )
            if reason and screening.exclude_unless_kept(table.name, name, reason):
                continue
            if not reason and (reason := _omission_reason(table, column, time)):
                screening.exclude(table.name, name, reason)
                continue
            if has_same_row and name not in ids and not reason:
                values = take_rows(column, screening.evidence.rows)
                screening.warn(table.name, name, screening.evidence.warning(values))
        usable_names.append(name)
    return usable_names


def drop_lifetime_totals(
    table: Table,
    names: Sequence[str],
    ids: Mapping[str, tuple[str, ...]],
    routes: JoinPaths,
    totals: LifetimeTotalDetector,
    screening: Screening,
) -> list[str]:
    """Removes lifetime totals from ``names``. Exports often include such totals in each row."""
    repeated_keys = [
        ids[name] for name in table.columns if name in ids and not is_unique(table, ids[name])
    ]
    join_keys = [join.columns for joins in routes.joins.values() for join in joins]
    keys = dict.fromkeys([*repeated_keys[:_MAX_GROUPINGS], *join_keys])

    def is_total(name: str) -> bool:
        reason = next(filter(None, (totals.reason(key, table.columns[name]) for key in keys)), "")
        return bool(reason) and screening.exclude_unless_kept(table.name, name, reason)

    return [name for name in names if name in ids or not is_total(name)]


def _find_leak_reason(
    column: DraftColumn,
    is_id: bool,
    groups: dict[str, GroupLeakDetector],
    screening: Screening,
) -> str:
    evidence = screening.evidence
    if reason := evidence.leak_reason(take_rows(column, evidence.rows), is_id=is_row_id(column)):
        return reason
    if has_same_nulls(column, evidence.outcome.column):
        return f"it is empty in nearly the same rows as {evidence.outcome.column.name}"
    keys = (
        key
        for key, outcomes in groups.items()
        if not is_id and outcomes.matches_group_labels(column)
    )
    return next((screening.label_aggregate_reason([key]) for key in keys), "")


def _omission_reason(table: Table, column: DraftColumn, time: str) -> str:
    if time and column.dtype == "time":
        if is_period_of(column, table.columns[time]):
            return f"it is only a rounded form of {time}"
        if (fraction := fraction_later(column, table.columns[time], or_equal=True)) > 0.5:
            return f"it is at or after {time} in {fraction:.0%} of the rows where both are set"
        if fraction_later(column, table.columns[time]) > _MAX_LATE_FRACTION:
            return late_time_reason(column.name, time)
    if not column.non_null_count:
        return "it has no values"
    if "<" in column.dtype:
        has_one_length = len(pc.list_value_length(column.values).unique()) == 1
        reason = "init only uses list lengths, and all its lists have the same length"
        return (
            f"{reason}. To use the items, store each in a separate column" if has_one_length else ""
        )
    if column.distinct_count < 2 and column.non_null_count < table.rows:
        return (
            f"it is constant in {column.non_null_count:,} rows and is empty in the other "
            f"{table.rows - column.non_null_count:,}. If that matters, add --keep {column.name}"
        )
    if column.distinct_count < 2:
        return "it has the same value in all rows"
    if is_row_id(column) or (
        column.dtype == "str" and column.distinct_count > column.non_null_count // 2
    ):
        if column.distinct_count >= 0.98 * table.rows:
            return "it is unique in nearly every row"
        if column.non_null_count < _MAX_LATE_FRACTION * table.rows:
            return f"it is empty in all but {column.non_null_count:,} of {table.rows:,} rows"
        return (
            f"it has too many distinct values: {column.distinct_count:,} in "
            f"{column.non_null_count:,} cells"
        )
    return ""


def drop_joint_leaks(
    table: Table,
    time: str,
    names: Sequence[str],
    ids: Collection[str],
    linked_views: LinkedViews,
    screening: Screening,
) -> tuple[list[str], list[LookupView]]:
    """Removes the columns and facts that jointly determine the outcome."""
    evidence = screening.evidence
    origins = {name: (-1, name) for name in names if name not in ids}
    columns = {name: take_rows(table.columns[name], evidence.rows) for name in origins}
    table_names = dict.fromkeys(origins, table.name)
    trusted_columns: set[str] = set()
    for (index, name), column in linked_views.looked_up.items():
        facts = linked_views.facts[index]
        label = f"{index}:{name}"
        origins[label], columns[label], table_names[label] = (index, name), column, facts.table.name
        if not is_unique(table, facts.columns):  # such as a list price, which many rows share
            trusted_columns.add(label)
    event_times = to_floats(take_rows(table.columns[time], evidence.rows)) if time else 0.0
    for label, column in columns.items():
        if column.dtype == "time":  # the model reads its age
            ages = pa.array(event_times - to_floats(column), from_pandas=True)
            columns[label] = DraftColumn(column.name, "float", ages)
    dropped_columns: set[tuple[int, str]] = set()
    while members := evidence.find_determining_columns(columns):
        display_names = [
            screening.label(table_names[member], origins[member][1]) for member in members
        ]
        joined_names = " and ".join(dict.fromkeys(display_names))
        verb = "together determine" if len(set(display_names)) > 1 else "determines"
        reason = f"{joined_names} {verb} {evidence.outcome.column.name}"
        suspects = evidence.choose_suspects(
            {member: columns[member] for member in members}, trusted_columns
        )
        if len(columns) == 1 and not dropped_columns:
            suspects = []  # without its only input there would be no model, so it gets a note
        leaks = [
            m
            for m in suspects
            if screening.exclude_unless_kept(table_names[m], origins[m][1], reason)
        ]
        if not leaks:
            screening.note(f"Check: {reason}, so the score will be close to perfect.")
        # The other totals of a leaking column go with it.
        leaks = [
            n
            for n in columns
            if screening.label(table_names[n], origins[n][1]) in screening.suspects
        ]
        dropped_columns |= {origins[member] for member in leaks}
        for member in leaks or members:
            del columns[member]
    members = evidence.find_near_perfect_predictors(columns)
    labels = list(dict.fromkeys(screening.label(table_names[m], origins[m][1]) for m in members))
    if len(labels) > 1:
        screening.note(
            f"Check: {' and '.join(labels)} together predict {evidence.outcome.column.name} almost "
            "perfectly. If a column is derived from the label, remove it from definitions.py."
        )
    remaining_facts = [
        replace(
            facts,
            features=[name for name in facts.features if (index, name) not in dropped_columns],
        )
        for index, facts in enumerate(linked_views.facts)
    ]
    return [name for name in names if (-1, name) not in dropped_columns], remaining_facts

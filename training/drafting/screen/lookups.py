"""Screens the linked tables of which a prediction reads one row."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

import numpy as np
import pyarrow as pa

from tondo.features.durations import DAY
from tondo.features.findings import Finding
from tondo.features.system.clock import SystemClock
from tondo.training.drafting.link.merging import TOO_LARGE_REASON
from tondo.training.drafting.profile.event_times import (
    ValidityPeriod,
    indicator_columns,
    is_creation_time,
    is_latest_value_name,
    is_update_time,
    late_time_reason,
    linked_event_time,
)
from tondo.training.drafting.profile.ids import is_category, is_identifier, value_columns
from tondo.training.drafting.profile.key_names import is_primary_key_name
from tondo.training.drafting.profile.measures import (
    count_groups,
    is_numeric,
    is_unique,
    matching_rows,
    shared_codes,
    take_rows,
)
from tondo.training.drafting.profile.periods import MEAN_MONTH
from tondo.training.drafting.screen.giveaway import gives_away, prediction_errors
from tondo.training.drafting.screen.lifetime_totals import LifetimeTotals
from tondo.training.drafting.screen.results import Lookup
from tondo.training.drafting.screen.sampled_join import (
    NEAR_PERFECT_FIT,
    NEGLIGIBLE_FRACTION,
    SampledJoin,
)
from tondo.training.drafting.screen.screening import UnusableTable
from tondo.training.drafting.steps import functions
from tondo.training.drafting.steps.running import JoinKeys, aggregate_by_key, run_step
from tondo.training.drafting.tables import DraftColumn, Ints, Table

_MAX_FACTORS = 12


def screen_single_rows(
    join: SampledJoin, time: str, totals: LifetimeTotals, joins: Sequence[JoinKeys]
) -> Lookup:
    """Screens a table with one row per key: entity attributes, or an event like a delivery."""
    table, rows, screening = join.table, join.rows, join.screening
    time = _creation_time(join, time)
    if join.is_simultaneous(time):
        join.reject_later_state()
    elif join.is_by_row and join.main.time and not time:
        for column, reason in join.running_values():
            screening.is_leak(column, reason)
    late_times = [c for c in _time_columns(table) if join.is_often_later(c, rows)]
    for column in (each for each in late_times if is_update_time(each.name)):
        screening.findings.append(
            Finding(
                "hindsight",
                f"{table.name} has only current values, and its {column.name} is often later than "
                f"{join.main.time}",
                "If the values have changed since, the score is too high.",
                table.name,
            )
        )
    if is_update_time(time) or all(column.name != time for column in late_times):
        return _lookup(join, "", rows, _late_reasons(join, late_times), totals)
    reasons = _late_reasons(join, [column for column in late_times if column.name != time])
    if join.is_by_row:
        join, time = join.at_period_end(time, joins)
    rows = join.prior_events(join.table.columns[time]).latest()
    join.require_prior_rows(rows >= 0, time)
    return _lookup(join, time, rows, reasons, totals)


def _time_columns(table: Table) -> Iterator[DraftColumn]:
    """Yields the times, and the years of events that only some rows have had, such as a death."""
    for column in table.columns.values():
        if column.dtype == "time":
            yield column
        elif "year" in column.name and column.values.null_count and column.has_years:
            # A year earlier, because next year's models are already sold.
            yield replace(column, values=pa.array((column.floats - 1971) * 12 * MEAN_MONTH))


def _creation_time(join: SampledJoin, time: str) -> str:
    """Returns the column that says when a row was created, trying ``time`` first.

    With a time that was set later, the mere lack of a row would reveal a future event.
    """
    table = join.table
    while time and join.is_often_later(table.columns[time], join.rows):
        # An entity exists before the rows that refer to it.
        is_entity = not join.is_by_row and is_primary_key(table, join.keys.other_columns)
        if not (is_latest_value_name(time) or (is_entity and not is_creation_time(time))):
            break
        table = replace(table, columns={n: c for n, c in table.columns.items() if n != time})
        time = linked_event_time(table)
    return time


def is_primary_key(table: Table, keys: Sequence[str]) -> bool:
    """Checks whether ``keys`` is named like the table's primary key, such as customers.id."""
    return len(keys) <= 2 and is_primary_key_name(keys[-1], table.name)  # the first may be a tenant


def _late_reasons(join: SampledJoin, late_times: Sequence[DraftColumn]) -> dict[str, str]:
    """Returns the reasons to leave out times from the future, and the columns that follow them."""
    reasons = {column.name: late_time_reason(column.name, join.main.time) for column in late_times}
    for column in late_times:
        for name in indicator_columns(join.table, np.isnan(column.floats)):
            reasons.setdefault(
                name, f"it reveals whether {column.name} is set, which often happens later"
            )
        if is_latest_value_name(column.name) and "_" in (event := column.name.rpartition("_")[0]):
            for name in (name for name in join.table.columns if name.startswith(event)):
                reasons.setdefault(name, f"it changes with {column.name}")
    return reasons


def screen_versions(join: SampledJoin, period: ValidityPeriod, totals: LifetimeTotals) -> Lookup:
    """Screens a table with successive versions of each entity."""
    table = join.table
    rows = join.prior_events(table.columns[period.start]).latest()
    join.require_prior_rows(rows >= 0, period.start)
    times = [column for column in table.columns.values() if column.dtype == "time"]
    reasons = {
        c.name: late_time_reason(c.name, join.main.time)
        for c in times
        if join.is_often_later(c, rows)
    }
    reasons |= dict.fromkeys(period.revealing, "it is only known when the period has ended")
    now = np.minimum(join.prediction_times, SystemClock().now())
    # The last day may be included.
    has_expired_rows = (take_rows(table.columns[period.end], rows).floats + DAY <= now).any()
    lookup = _lookup(join, period.start, rows, reasons, totals)
    return replace(lookup, end=period.end) if has_expired_rows else lookup


def screen_summary(join: SampledJoin, time: str, totals: LifetimeTotals, name: str) -> Lookup:
    """Screens the totals of each key's rows. With ``time``, later rows do not count."""
    table, main, keys = join.table, join.main, join.keys
    if not table.is_complete:
        raise UnusableTable(TOO_LARGE_REASON)
    _screen_label_factors(join)
    if time:
        on = dict(zip(keys.other_columns, keys.columns, strict=True))
        table = run_step(
            table,
            functions.drop_later,
            "",
            main.table,
            name=main.table.name,
            on=on,
            time=time,
            other_time=main.time,
        )
    columns = [c for c in value_columns(join.table) if not join.screening.is_suspect(c)]
    summary = aggregate_by_key(table, keys.other_columns, columns)
    join = replace(join, table=replace(summary, name=name))
    return _lookup(join, "", join.rows, {}, totals, is_summary=True)


def _screen_label_factors(join: SampledJoin) -> None:
    """Excludes two columns whose summed product is the label, such as price and quantity."""
    evidence = join.screening.evidence
    main_codes, codes = shared_codes(join.sampled_keys, join.table.select(join.keys.other_columns))
    label = evidence.outcomes[:, 0]
    spread = (label - label.mean()) ** 2
    factors = [*filter(is_numeric, value_columns(join.table))][:_MAX_FACTORS]
    for a, b in itertools.combinations(factors if evidence.outcome.answer == "value" else (), 2):
        sums = np.bincount(
            codes + 1, np.nan_to_num(a.floats * b.floats), count_groups(main_codes) + 1
        ).astype(np.float64)
        errors = prediction_errors(sums[main_codes + 1], label, np.sign(main_codes + 1))
        if gives_away(np.where(main_codes < 0, np.nan, errors), spread, NEAR_PERFECT_FIT):
            reason = f"the sum of {a.name} times {b.name} determines {evidence.outcome.column.name}"
            for factor in (a, b):
                join.screening.is_leak(factor, reason)


def _lookup(
    join: SampledJoin,
    time: str,
    rows: Ints,
    reasons: Mapping[str, str],
    totals: LifetimeTotals,
    *,
    is_summary: bool = False,
) -> Lookup:
    """Returns the lookup of the columns that are no leaks, and have none of the ``reasons``."""
    table, keys, screening, has_match = join.table, join.keys, join.screening, rows >= 0
    join.reject_consequences(has_match)
    if not (time or is_summary) and screening.evidence.implies_outcome(~has_match):
        label = join.main.outcome.column.name  # as when former customers are deleted
        screening.reject_table(table.name, f"nearly all rows without a match have the same {label}")
    all_rows = matching_rows(join.main.table.select(keys.columns), table.select(keys.other_columns))
    has_one_row = is_unique(table, keys.other_columns)
    values = []
    for name, column in table.columns.items():
        sample = take_rows(column, rows)
        if name in (*keys.other_columns, time) or not sample.non_null_count:
            continue
        main_column = None if column.is_kept else join.main.table.columns.get(name)
        if main_column and take_rows(main_column, screening.evidence.rows).values == sample.values:
            screening.exclude(column, f"{join.main.table.name} has the same values")
        elif name in reasons and not column.is_kept:
            screening.exclude(column, reasons[name])
        elif (column.is_kept or is_summary or _is_descriptive(join, column, sample)) and not (
            screening.reveals_label(sample, join.leak_threshold(is_earlier=not join.is_by_row))
            or (
                has_one_row
                and screening.is_leak(
                    column, totals.reason(keys.columns, take_rows(column, all_rows))
                )
            )
        ):
            values.append(column)
    values = [column for column in values if column.distinct_count > 1 or column.values.null_count]
    if not values and has_match.mean() > 1 - NEGLIGIBLE_FRACTION:
        raise UnusableTable("it contains only keys, names, constants and excluded columns")
    return Lookup(keys, table, time, values, rows)


def _is_descriptive(join: SampledJoin, column: DraftColumn, sample: DraftColumn) -> bool:
    """Checks whether a column describes an entity rather than just identifying it."""
    if column.dtype == "time":  # the model reads its age, which a row's own time does not have
        ages = np.nan_to_num(join.prediction_times - sample.floats)
        return bool(join.main.time and ages.any()) and not is_update_time(column.name)
    is_name = column.dtype == "str" and column.distinct_count > max(10, column.non_null_count // 2)
    return not (is_name or column.is_list) and (not is_identifier(column) or is_category(column))

"""Selects features from each linked table without leaking future data."""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

import numpy as np
import pyarrow.compute as pc

from tondo.app.starter.service.draft.completions import InProgressRows, completion_time_columns
from tondo.app.starter.service.draft.early_rows import recent_row_note
from tondo.app.starter.service.draft.event_times import (
    ValidityPeriod,
    find_validity,
    fraction_later,
    is_creation_time,
    is_end_of_validity,
    is_latest_value_name,
    is_update_time,
    is_validity_time,
    late_time_reason,
    latest_flag_columns,
    null_indicator_columns,
)
from tondo.app.starter.service.draft.ids import is_category
from tondo.app.starter.service.draft.key_names import is_primary_key_name
from tondo.app.starter.service.draft.key_values import screen_key_values
from tondo.app.starter.service.draft.leaks import GroupLeakDetector
from tondo.app.starter.service.draft.lifetime_totals import LifetimeTotalDetector
from tondo.app.starter.service.draft.measures import (
    Ints,
    Mask,
    correlation,
    count_groups,
    is_numeric,
    is_unique,
    key_codes,
    matching_rows,
    shared_codes,
    take_rows,
    to_floats,
)
from tondo.app.starter.service.draft.preparing import (
    JoinKeys,
    aggregate_by_key,
    category_values,
    drop_later_rows,
    select_columns,
    summary_source_column,
    unused_name,
    with_period_end,
)
from tondo.app.starter.service.draft.prior_events import PriorEvents
from tondo.app.starter.service.draft.regular_times import regular_time_note
from tondo.app.starter.service.draft.routes import TOO_LARGE_REASON, JoinPaths, linked_event_time
from tondo.app.starter.service.draft.screening import Screening
from tondo.app.starter.service.draft.snapshots import (
    aligned_period,
    changes_with_outcome,
    has_date_only_rows,
)
from tondo.app.starter.service.draft.tables import DraftColumn, Table
from tondo.app.starter.service.draft.time_option import TimeChoice
from tondo.app.starter.service.draft.time_parts import is_calendar_part
from tondo.app.starter.service.draft.version_conflicts import expiry_note, version_conflict_notes
from tondo.app.starter.service.draft.views import (
    HistoryView,
    LookupView,
    candidate_windows,
    default_window,
)
from tondo.features.durations import DAY
from tondo.features.system.clock import SystemClock
from tondo.training.checks.leaks import LEAK_THRESHOLD

_NEGLIGIBLE_FRACTION, _NEAR_TOTAL_FRACTION = 0.02, 0.98
_MAX_AGGREGATED_COLUMNS, _MAX_ENTITIES = 12, 4
_MIN_EXPECTED_ROWS = 20
"""The expected class count above which a near-total absence is not due to chance."""
_NEAR_PERFECT_FIT = 0.999
_TOTAL_NAME_PATTERN = re.compile(
    r"lifetime|cumul|total|to_date|so_far"
    r"|(^|_)(c?ltv|clv|ytd|sum|count|cnt|num|n|avg|average|mean|spent|spend|revenue|balance)(_|$)"
)


class _UnusableTable(Exception):
    """Raised when a table cannot be used through a join. The message gives the reason."""


class LinkedViews:
    """Builds views for linked tables and records why any table is unusable.

    ``looked_up`` contains each lookup feature's values for the sampled training rows. Raises
    BadInput if a table with a possible event time column would be used without an event time.
    """

    def __init__(
        self,
        main: Table,
        time_choice: TimeChoice,
        routes: JoinPaths,
        screening: Screening,
        totals: LifetimeTotalDetector,
    ) -> None:
        time, self._time_choice, self._totals = time_choice.column, time_choice, totals
        self.histories: list[HistoryView] = []
        self.facts: list[LookupView] = []
        self.looked_up: dict[tuple[int, str], DraftColumn] = {}
        self._main, self._time_column, self._routes, self._screening = main, time, routes, screening
        self._evidence = screening.evidence
        self._summaries: dict[tuple[str, tuple[str, ...]], Table] = {}
        rows = self._evidence.rows
        self._prediction_times = (
            to_floats(take_rows(main.columns[time], rows)) if time else np.full(len(rows), np.inf)
        )
        for name, joins in routes.joins.items():
            reasons = {}
            for join in joins:
                try:
                    self._add_table(routes.tables[name], join)
                except _UnusableTable as reason:
                    reasons[join] = str(reason)
            if reasons.keys() == set(joins):
                routes.unused[name] = reasons[joins[0]]
                continue
            for join, skip_reason in reasons.items():
                keys = " and ".join(join.columns)
                screening.note(f"Table {name} is not joined on {keys}, because {skip_reason}.")
        for name in routes.added_up:
            if routes.merged[name] not in routes.unused:
                self._require_unambiguous_time(name)

    def resolve_lookup_sources(self, lookup_views: Sequence[LookupView]) -> Iterator[LookupView]:
        """Yields the lookup views, switching to an untimed copy of the table where needed.

        A view on a timestamped source sees only strictly earlier rows. That would hide a row with
        the same timestamp, such as the rental that a payment belongs to.
        """
        views: list[HistoryView | LookupView] = [*self.histories, *lookup_views]
        timed_views = {view.table.name: view for view in views if view.time}
        copies: dict[str, Table] = {}
        for lookup_view in lookup_views:
            table, join = lookup_view.table, JoinKeys(lookup_view.columns, lookup_view.keys)
            if lookup_view.time or table.name not in timed_views:
                yield lookup_view
                continue
            source, time = timed_views[table.name].table, timed_views[table.name].time
            has_match = self._match_rows(table, join) >= 0
            is_hidden = has_match & (self._prior_events(source, join, time).count() == 0)
            if is_hidden.sum() <= _NEGLIGIBLE_FRACTION * has_match.sum():
                yield lookup_view
            elif table.is_complete:
                copies[table.name] = copies.get(table.name) or self._copy_without_event_time(
                    table, time
                )
                yield replace(lookup_view, table=copies[table.name])
            else:
                reason = f"{time} is not before {self._time_column}, and {TOO_LARGE_REASON}"
                for name in lookup_view.features:
                    self._screening.exclude(table.name, name, reason)

    def _copy_without_event_time(self, table: Table, time: str) -> Table:
        routes = self._routes
        name = unused_name(f"{table.name}_details", routes.tables)
        routes.tables[name] = replace(table, name=name)
        for column in table.columns:
            origin = table.name, column
            routes.origins[name, column] = routes.origins.get(origin, origin)
        routes.changes[name] = [
            f"is a copy of {table.name} without an event time, because {time} is often not "
            f"before {self._time_column}",
            *routes.changes.get(table.name, ()),
        ]
        return routes.tables[name]

    def _add_table(self, table: Table, join: JoinKeys) -> None:
        time = linked_event_time(table)
        if not is_unique(table, join.other_columns):
            screen_key_values(table, join.other_columns, self._screening)
        if validity := find_validity(table, join.other_columns):
            self._add_versions(table, join, validity)
            return
        if self._time_column and time and not _is_primary_key(table, join.other_columns):
            self._screen_open_rows(table, join, time)
        if is_unique(table, join.other_columns):
            self._add_one_row_per_key(table, join, time)
        elif duplicates := _count_duplicate_keys(table, join.other_columns, time):
            self._screening.note(
                f"{table.name} should have one row for each {join.other_columns[0]}, but "
                f"{duplicates:,} rows have a duplicate key. The model reads only one row per key: "
                "remove the incorrect rows from the file."
            )
            self._add_one_row_per_key(table, join, time)
        elif is_end_of_validity(time):
            raise _UnusableTable(
                f"it has an end time ({time}) but no start time. Add a column such as valid_from"
            )
        elif time:
            self._add_events(table, join, time)
        else:
            self._add_summary(table, join)
            self._require_unambiguous_time(table.name)

    def _screen_open_rows(self, table: Table, join: JoinKeys, time: str) -> None:
        """Excludes columns that appear to be filled in only when an event completes."""
        keys = select_columns(table, join.other_columns)
        for end in completion_time_columns(table, time):
            rows = InProgressRows(
                self._sampled_keys(join), self._prediction_times, table, keys, (time, end)
            )
            for column in select_columns(table, self._routes.values(table.name)):
                if reason := rows.leak_reason(column, self._evidence.outcomes):
                    self._screening.exclude_unless_kept(table.name, column.name, reason)

    def _require_unambiguous_time(self, name: str) -> None:
        if self._time_column:
            self._time_choice.require_unambiguous(self._routes.tables[name], is_main=False)

    def _sampled_keys(self, join: JoinKeys) -> list[DraftColumn]:
        """Returns the join key columns for the sampled training rows."""
        return [
            take_rows(key, self._evidence.rows) for key in select_columns(self._main, join.columns)
        ]

    def _prior_events(self, table: Table, join: JoinKeys, time: str) -> PriorEvents:
        events = select_columns(table, join.other_columns)
        return PriorEvents(
            self._sampled_keys(join), self._prediction_times, events, table.columns[time]
        )

    def _match_rows(self, table: Table, join: JoinKeys) -> Ints:
        """Returns the matching row index in ``table`` for each sampled training row, or -1."""
        return matching_rows(self._sampled_keys(join), select_columns(table, join.other_columns))

    def _late_fraction(self, times: DraftColumn) -> float:
        """Returns the fraction of joined timestamps that are later than the prediction time."""
        if not self._time_column:
            return 0.0
        return fraction_later(
            times, take_rows(self._main.columns[self._time_column], self._evidence.rows)
        )

    def _add_one_row_per_key(self, table: Table, join: JoinKeys, time: str) -> None:
        """Adds a table with one row per key: entity attributes, or an event like a delivery."""
        rows = self._match_rows(table, join)
        is_main_key = is_unique(self._main, join.columns)
        if is_main_key and not time:  # it may be a later event
            self._require_unambiguous_time(table.name)
        default_time, time = time, self._find_creation_time(table, join, time)
        if is_main_key and self._is_simultaneous(table, join, time):
            self._reject_post_event_rows(table, join, time)
        elif is_main_key and self._time_column and not time:
            for name, reason in self._find_leaky_totals(table, join):
                reason = f"{reason}, so it seems to be recorded after the outcome"
                self._screening.exclude_unless_kept(table.name, name, reason)
        time_columns = [c for c in table.columns.values() if c.dtype == "time" and c.non_null_count]
        late_fractions = {c.name: self._late_fraction(take_rows(c, rows)) for c in time_columns}
        if not time or late_fractions[time] <= _NEGLIGIBLE_FRACTION or is_update_time(time):
            for name in (n for n in late_fractions if is_update_time(n) or n == default_time):
                if late_fractions[name] > _NEGLIGIBLE_FRACTION:
                    self._screening.note(
                        f"Check: {table.name} has only current values, and its {name} is later "
                        f"than {self._time_column} in {late_fractions[name]:.0%} of the "
                        "rows. If values "
                        "have changed since, the score is too high."
                    )
            time = ""
        else:
            del late_fractions[time]
            if is_main_key:
                table, time = self._shift_to_period_end(table, join, time)
            rows = self._prior_events(table, join, time).latest()
            self._require_prior_rows(rows >= 0, table, join, time)
            if not is_main_key:
                self._reject_terminal_events(rows >= 0, table, time)
        reasons = {
            n: late_time_reason(n, self._time_column)
            for n in late_fractions
            if late_fractions[n] > _NEGLIGIBLE_FRACTION
        }
        for late_column in [*reasons]:
            flags = null_indicator_columns(table, table.columns[late_column])
            for name in (name for name in flags if name not in (time, *join.other_columns)):
                reason = (
                    f"it reveals whether {late_column} is set, which often happens after "
                    f"{self._time_column}"
                )
                reasons.setdefault(name, reason)
            if is_latest_value_name(late_column):
                event = late_column.rpartition("_")[0]
                for name in (n for n in table.columns if "_" in event and n.startswith(event)):
                    reasons.setdefault(name, f"it changes with {late_column}")
        self._add_lookup_view(table, join, time, rows, reasons)
        if not time:
            self._warn_about_totals(self.facts[-1])

    def _find_creation_time(self, table: Table, join: JoinKeys, time: str) -> str:
        """Returns the column that records when a row was created, trying ``time`` first."""
        if not (self._time_column and time and self._is_set_after_creation(table, join, time)):
            return time
        other_columns = {name: column for name, column in table.columns.items() if name != time}
        return self._find_creation_time(
            table, join, linked_event_time(replace(table, columns=other_columns))
        )

    def _is_set_after_creation(self, table: Table, join: JoinKeys, time: str) -> bool:
        """Checks whether a timestamp was set after its row was created.

        Using such a column as the event time would leak that a future event exists.
        """
        main, column = self._main, table.columns[time]
        is_late = (
            self._late_fraction(take_rows(column, self._match_rows(table, join)))
            > _NEGLIGIBLE_FRACTION
        )
        if is_late and is_latest_value_name(time):
            return True
        if is_unique(main, join.columns):
            return False
        # An entity exists before the rows that refer to it.
        if is_late and _is_primary_key(table, join.other_columns) and not is_creation_time(time):
            return True
        keys, foreign_keys = (
            select_columns(table, join.other_columns),
            select_columns(main, join.columns),
        )
        rows = PriorEvents(keys, to_floats(column), foreign_keys, main.columns[self._time_column])
        nearby_counts = rows.count(-DAY, DAY)
        is_last = (nearby_counts > 0) & (rows.count(DAY, np.inf) == 0)
        has_several_days = rows.count(end=np.inf) > nearby_counts
        return bool(is_last[has_several_days].sum() > 0.8 * has_several_days.sum())

    def _reject_terminal_events(self, has_happened: Mask, table: Table, time: str) -> None:
        """Rejects a table if some class almost never occurs after the table's timestamp.

        Such a timestamp leaks the label. An example is the date of a customer's last return.
        """
        outcome = self._evidence.outcome
        if outcome.answer == "value":
            return
        classes = self._evidence.outcomes
        if outcome.answer == "probability":
            classes = np.column_stack([classes[:, 0], 1 - classes[:, 0]])
        expected_counts = classes.mean(axis=0) * has_happened.sum()
        if (
            (expected_counts >= _MIN_EXPECTED_ROWS)
            & (classes[has_happened].sum(axis=0) <= _NEGLIGIBLE_FRACTION * expected_counts)
        ).any():
            self._reject_unless_kept(
                table,
                f"one class of {outcome.column.name} rarely occurs after its {time}, so that "
                "timestamp seems to depend on the outcome",
            )

    def _is_simultaneous(self, table: Table, join: JoinKeys, time: str) -> bool:
        """Checks whether most rows have the same timestamp or date as their parent row."""
        if not (self._time_column and time):
            return False
        has_dates = aligned_period(table.columns[time], table.format.zone or "UTC")
        prior_events = self._prior_events(table, join, time)
        simultaneous_counts = prior_events.count(-DAY + 1 if has_dates else 0, 1)
        return bool(simultaneous_counts.sum() > 0.5 * prior_events.count(end=np.inf).sum())

    def _find_leaky_totals(self, table: Table, join: JoinKeys) -> Iterator[tuple[str, str]]:
        """Yields (column, reason) for each running total that already includes the label.

        Each row of the table must belong to one row of the main table.
        """
        main, routes, keys = self._main, self._routes, select_columns(table, join.other_columns)
        parent_rows = matching_rows(keys, select_columns(main, join.columns))
        times = to_floats(take_rows(main.columns[self._time_column], parent_rows))
        entities = [c for n, c in table.columns.items() if routes.is_id(table.name, n)]
        entities += [
            take_rows(c, parent_rows) for n, c in main.columns.items() if routes.is_id(main.name, n)
        ]
        entities = [each for each in entities if each.distinct_count <= each.non_null_count / 3][
            :_MAX_ENTITIES
        ]
        # A match has a row for each team, so both the first and the last row are tried.
        reversed_indices = np.arange(table.rows)[::-1]
        reversed_matches = matching_rows(
            self._sampled_keys(join), [take_rows(key, reversed_indices) for key in keys]
        )
        boundary_rows = [self._match_rows(table, join)]
        if not is_unique(table, join.other_columns):
            boundary_rows.append(
                np.where(reversed_matches < 0, -1, reversed_indices[reversed_matches])
            )
        for column in filter(is_numeric, select_columns(table, routes.values(table.name))):
            for entity, rows in itertools.product(entities, boundary_rows):
                if changes_with_outcome(column, entity, times, rows, self._evidence):
                    yield (
                        column.name,
                        (
                            f"the change in {column.name} since the previous row with the same "
                            f"{entity.name} correlates with {self._evidence.outcome.column.name}"
                        ),
                    )
                    break

    def _reject_post_event_rows(self, table: Table, join: JoinKeys, time: str) -> None:
        """Rejects rows that have an event's timestamp but describe the state after the event."""
        for name, reason in self._find_leaky_totals(table, join):
            if self._screening.is_kept(table.name, name):
                continue
            reason = f"its rows seem to be written after their {self._time_column}: {reason}"
            self._reject_unless_kept(table, reason)
            return
        self._screening.note(
            f"Check: rows of {table.name} are assumed to be known at {self._time_column}, "
            "because their "
            f"{time} is not later. If they describe the state after the event, the score is "
            "too high."
        )

    def _warn_about_totals(self, facts: LookupView) -> None:
        """Warns about totals computed at export time, which may include the row being scored."""
        table, screening = facts.table, self._screening
        totals = [
            screening.label(table.name, name)
            for name in facts.features
            if is_numeric(table.columns[name]) and not screening.is_kept(table.name, name)
            if _TOTAL_NAME_PATTERN.search(screening.label(table.name, name).rpartition(".")[2])
        ]
        if totals:
            screening.note(
                f"Check: {table.name} has only current values, and these columns look like totals: "
                f"{', '.join(totals)}. If they include the outcome or later rows of "
                f"{self._main.name}, the score is too high: remove them from definitions.py."
            )

    def _add_versions(self, table: Table, join: JoinKeys, validity: ValidityPeriod) -> None:
        rows = self._prior_events(table, join, validity.start).latest()
        self._require_prior_rows(rows >= 0, table, join, validity.start)
        leaky_columns = [name for name in validity.revealing if name not in join.other_columns]
        reasons = dict.fromkeys(leaky_columns, "it is only known when the period has ended")
        for name, column in table.columns.items():
            if name in reasons and column.dtype != "time":
                reasons[name] = (
                    "it reveals whether the period has ended. If it is known in advance, add "
                    f"--keep {self._screening.label(table.name, name)}"
                )
            if (
                column.dtype == "time"
                and self._late_fraction(take_rows(column, rows)) > _NEGLIGIBLE_FRACTION
            ):
                reasons.setdefault(name, late_time_reason(name, self._time_column))
        self._add_lookup_view(table, join, validity.start, rows, reasons)
        for note in version_conflict_notes(table, join.other_columns, validity):
            self._screening.note(note)
        ends = to_floats(take_rows(table.columns[validity.end], rows))
        timestamps = self._prediction_times if self._time_column else SystemClock().now()
        self._screening.note(expiry_note(table.name, validity.end, timestamps - ends))
        self._warn_about_missing_time(table)

    def _add_summary(self, table: Table, join: JoinKeys, time: str = "") -> None:
        """Adds per-key totals. With ``time``, skips rows that are later than their parent row."""
        if not table.is_complete:
            raise _UnusableTable(TOO_LARGE_REASON)
        keys = join.other_columns
        names = self._drop_label_factors(table, join, self._routes.values(table.name))
        included_rows = table
        if time:
            parent_join = JoinKeys(keys, join.columns)
            included_rows = drop_later_rows(table, time, self._main, self._time_column, parent_join)
        totals = aggregate_by_key(included_rows, keys, names)
        cached_summary = self._summaries.get((table.name, keys))  # for another link to the same key
        totals = cached_summary or replace(
            totals, name=unused_name(totals.name, self._routes.tables)
        )
        self._summaries[table.name, keys] = totals
        self._routes.tables[totals.name] = totals
        for name in totals.columns:
            origin = table.name, summary_source_column(name, table)
            self._routes.origins[totals.name, name] = self._routes.origins.get(origin, origin)
        self._add_lookup_view(totals, join, "", self._match_rows(totals, join), {}, source=table)
        self._routes.merged[table.name] = totals.name
        change = f"aggregates the rows of {table.name} by {' and '.join(keys)}"
        self._routes.changes[totals.name] = [change]

    def _drop_label_factors(self, table: Table, join: JoinKeys, names: Sequence[str]) -> list[str]:
        """Drops two columns whose summed product is the label, such as price and quantity."""
        evidence = self._evidence
        if evidence.outcome.answer != "value":
            return list(names)
        main_codes, codes = shared_codes(
            self._sampled_keys(join), select_columns(table, join.other_columns)
        )
        factors = [c for c in select_columns(table, names) if is_numeric(c)][
            :_MAX_AGGREGATED_COLUMNS
        ]
        values = {column.name: np.nan_to_num(to_floats(column)) for column in factors}
        for a, b in itertools.combinations(values, 2):
            totals = np.bincount(codes + 1, values[a] * values[b], count_groups(main_codes) + 1)
            fit = correlation(
                np.where(main_codes < 0, np.nan, totals[main_codes + 1]), evidence.outcomes[:, 0]
            )
            if fit > _NEAR_PERFECT_FIT:
                reason = f"the sum of {a} times {b} determines {evidence.outcome.column.name}"
                leaks = [
                    factor
                    for factor in (a, b)
                    if self._screening.exclude_unless_kept(table.name, factor, reason)
                ]
                return [name for name in names if name not in leaks]
        return list(names)

    def _add_lookup_view(
        self,
        table: Table,
        join: JoinKeys,
        time: str,
        rows: Ints,
        reasons: Mapping[str, str],
        source: Table | None = None,
    ) -> None:
        """Adds a lookup view with the table's leak-free columns.

        Args:
            rows: The matching row index in ``table`` for each sampled training row.
            reasons: Maps each column to exclude to the reason for excluding it.
            source: The original table, if ``table`` is an aggregate.
        """
        screening, has_match = self._screening, rows >= 0
        if not has_match.any():
            raise _UnusableTable(_no_match_reason(join))
        self._check_presence_leak(has_match, source or table)
        if not (time or source) and self._evidence.implies_outcome(~has_match):
            name = self._evidence.outcome.column.name  # as when former customers are deleted
            self._reject_unless_kept(
                table, f"nearly all rows with no match in this table have the same {name}"
            )
        names = [
            n
            for n, c in table.columns.items()
            if c.non_null_count and n not in (*join.other_columns, time)
        ]
        for name in [*names]:
            if not take_rows(table.columns[name], rows).non_null_count:
                reason = f"it is empty for all rows of {self._main.name}"
            elif table.columns[name].dtype == "time" and not self._time_column:
                reason = f"{self._main.name} has no event time to compare it with"
            else:
                continue
            names.remove(name)
            if not (source or is_update_time(name)):
                screening.exclude(table.name, name, reason)
        forced_columns = {name for name in names if screening.is_kept(table.name, name)}
        id_columns = {
            n
            for n in names
            if not (source or n in forced_columns) and self._routes.is_id(table.name, n)
        }
        for name in (name for name in reasons if name not in forced_columns):
            screening.exclude(table.name, name, reasons[name])
        candidates = [
            name
            for name in names
            if name not in forced_columns and name not in reasons
            if screening.label(table.name, name) not in screening.suspects
            if self._is_descriptive(table.columns[name], is_id=name in id_columns)
        ]
        safe_columns = forced_columns | set(self._drop_leaky_columns(table, join, rows, candidates))
        # If one total of a column is a leak, its other totals are left out with it.
        safe_columns -= {
            n
            for n in safe_columns - forced_columns
            if screening.label(table.name, n) in screening.suspects
        }
        values = {
            name: take_rows(table.columns[name], rows) for name in names if name in safe_columns
        }
        if not values and has_match.mean() > _NEAR_TOTAL_FRACTION:
            raise _UnusableTable("it contains only keys, names, constants and excluded columns")
        categories = [name for name in values if name in id_columns and values[name].dtype == "int"]
        self.looked_up |= {
            (len(self.facts), n): c for n, c in values.items() if n not in id_columns
        }
        self.facts.append(
            LookupView(join.other_columns, join.columns, table, time, [*values], categories)
        )
        if not time:
            name = screening.origin(table.name, join.other_columns[0])[0]
            screening.note(self._evidence.presence_warning(name, has_match))
        if has_match.mean() < _NEAR_TOTAL_FRACTION and not source and table.is_complete:
            screening.note(
                f"{table.name} has a row for {has_match.mean():.0%} of the labeled rows of "
                f"{self._main.name}; for the others, its features are empty."
            )

    def _is_descriptive(self, column: DraftColumn, *, is_id: bool) -> bool:
        """Checks whether a column describes an entity rather than just identifying it."""
        if "<" in column.dtype:
            return False
        if column.dtype == "time":  # its age, which needs a time to count from
            return bool(self._time_column) and not is_update_time(column.name)
        if column.dtype == "str" and column.distinct_count > max(10, column.non_null_count // 2):
            return False
        is_constant = column.distinct_count < 2 and not column.values.null_count
        return not is_constant and (not is_id or is_category(column))

    def _drop_leaky_columns(
        self, table: Table, join: JoinKeys, rows: Ints, names: Sequence[str]
    ) -> Iterator[str]:
        keys = select_columns(self._main, join.columns)
        groups = GroupLeakDetector(self._evidence.outcome, keys)
        all_rows = matching_rows(keys, select_columns(table, join.other_columns))
        threshold = self._leak_threshold(is_earlier=not is_unique(self._main, join.columns))
        for column in select_columns(table, names):
            values = take_rows(column, rows)
            reason = self._evidence.leak_reason(values, limit=threshold)
            if (
                not reason
                and groups.has_enough_variation
                and groups.matches_group_labels(take_rows(column, all_rows))
            ):
                reason = self._screening.label_aggregate_reason(join.columns)
            if not reason and is_unique(table, join.other_columns):
                reason = self._totals.reason(join.columns, take_rows(column, all_rows))
            if not reason:
                label = self._screening.label(table.name, column.name)
                self._screening.warn(
                    table.name, column.name, self._evidence.warning(replace(values, name=label))
                )
                if self._time_column and is_unique(table, join.other_columns):
                    joined_column = replace(take_rows(column, all_rows), name=label)
                    self._screening.warn(
                        table.name,
                        column.name,
                        self._totals.end_row_detector(join.columns).warning(joined_column),
                    )
            if not (
                reason and self._screening.exclude_unless_kept(table.name, column.name, reason)
            ):
                yield column.name

    def _leak_threshold(self, *, is_earlier: bool) -> float:
        """Returns the score above which a feature is considered a leak.

        The threshold is higher for earlier values in regression, since a list price or a previous
        reading can legitimately explain nearly all of the label's variance.
        """
        is_quantity = self._evidence.outcome.answer == "value"
        return _NEAR_PERFECT_FIT if is_earlier and is_quantity else LEAK_THRESHOLD

    def _add_events(self, table: Table, join: JoinKeys, time: str) -> None:
        prior_events, keys = self._prior_events(table, join, time), join.other_columns
        is_main_key = bool(self._time_column) and is_unique(self._main, join.columns)
        has_same_time = prior_events.count(0, 1).sum() > 0.5 * prior_events.count(end=np.inf).sum()
        # With dates only, same-day rows count as line items only if nearly every row has some.
        has_same_day_rows = (prior_events.count(-DAY + 1, 1) > 0).mean() > 0.9
        if is_main_key and (
            has_same_time or (has_same_day_rows and self._is_simultaneous(table, join, time))
        ):
            # Rows of the same moment are parts of the row itself, such as the lines of an order.
            self._reject_post_event_rows(table, join, time)
            self._add_summary(table, join, time)
            return
        table, time = self._shift_to_period_end(table, join, time)
        prior_events = self._prior_events(table, join, time)
        self._require_prior_rows(prior_events.count() > 0, table, join, time)
        if not self._time_column:
            self._check_presence_leak(prior_events.count() > 0, table)
        threshold = self._leak_threshold(is_earlier=bool(self._time_column))
        if (score := self._evidence.variance_explained_by(prior_events.count())) > threshold:
            self._reject_unless_kept(
                table, f"its row count per key explains {score:.0%} of the outcome"
            )
        selected_columns = self._select_aggregates(
            table, latest_flag_columns(table, keys, time), prior_events, threshold
        )
        if self._time_column:
            self._screening.note(
                recent_row_note(table.name, selected_columns, prior_events, self._evidence)
            )
        self.histories.append(
            HistoryView(
                keys,
                join.columns,
                table,
                time,
                windows=self._choose_windows(table, join, time),
                numbers=[column.name for column in selected_columns if column.dtype != "str"],
                categories={
                    c.name: category_values(c) for c in selected_columns if c.dtype == "str"
                },
            )
        )
        self._warn_about_missing_time(table)

    def _select_aggregates(
        self, table: Table, flags: Sequence[str], prior_events: PriorEvents, threshold: float
    ) -> list[DraftColumn]:
        """Selects the most informative event columns to aggregate, excluding leaks."""
        scores = {}
        for column in select_columns(table, self._routes.values(table.name)):
            if self._screening.label(table.name, column.name) in self._screening.suspects:
                continue
            if is_calendar_part(column.name) and not self._screening.is_kept(
                table.name, column.name
            ):
                hint = f"If it is a quantity, add --keep {table.name}.{column.name}"
                self._screening.exclude(table.name, column.name, f"it is part of a date. {hint}")
                continue
            reason = "it marks the newest row, which reveals that no later row exists"
            if column.name in flags and self._screening.exclude_unless_kept(
                table.name, column.name, reason
            ):
                continue
            value_arrays = [
                to_floats(_indicator_column(column, text)) for text in category_values(column)
            ]
            value_arrays += [to_floats(column)] if column.dtype != "str" else []
            if not value_arrays:
                self._screening.exclude(
                    table.name, column.name, "it has too many distinct values to count"
                )
                continue
            features = [
                *map(prior_events.mean, value_arrays),
                to_floats(take_rows(column, prior_events.latest())),
            ]
            score = max(map(self._evidence.variance_explained_by, features))
            reason = f"{column.name} alone explains {score:.0%} of the outcome"
            if not (
                score > threshold
                and self._screening.exclude_unless_kept(table.name, column.name, reason)
            ):
                scores[column.name] = score
        top_columns = sorted(scores, key=lambda name: -scores[name])[:_MAX_AGGREGATED_COLUMNS]
        top_columns += [name for name in scores if self._screening.is_kept(table.name, name)]
        for name in (name for name in scores if name not in top_columns):
            reason = f"only the {_MAX_AGGREGATED_COLUMNS} most informative columns are aggregated"
            self._screening.exclude(table.name, name, reason)
        return [table.columns[name] for name in scores if name in top_columns]

    def _choose_windows(self, table: Table, join: JoinKeys, time: str) -> list[int]:
        if not self._time_column:
            return []
        times = table.columns[time]
        default = default_window(times, count_groups(key_codes(table, join.other_columns)))
        return list(dict.fromkeys([default, *candidate_windows(times)[:3]]))

    def _has_same_day_leak(self, prior_events: PriorEvents, times: DraftColumn) -> bool:
        """Checks whether date-only rows leak an outcome from later the same day."""
        has_only_dates = len(np.unique(times.times % DAY)) <= 2  # two with daylight saving time
        if not (self._time_column and has_only_dates):
            return False
        same_day_counts, previous_day_counts = (
            prior_events.count(-DAY + 1),
            prior_events.count(-2 * DAY + 1, -DAY + 1),
        )
        chance_level = 10 / len(same_day_counts)
        return (
            self._evidence.variance_explained_by(same_day_counts)
            > 3 * self._evidence.variance_explained_by(previous_day_counts) + chance_level
        )

    def _shift_to_period_end(self, table: Table, join: JoinKeys, time: str) -> tuple[Table, str]:
        """Returns the table and its time column, moving date-only rows to their period's end.

        The totals of a day or a month are usually stamped with its start.
        """
        if (
            not self._time_column
            or is_validity_time(time)
            or self._screening.is_kept(table.name, "")
        ):
            return table, time
        zone, prior_events = table.format.zone or "UTC", self._prior_events(table, join, time)
        period = aligned_period(table.columns[time], zone)
        if not period and self._has_same_day_leak(prior_events, table.columns[time]):
            period = "day"
        is_mixed = not period and has_date_only_rows(table.columns[time], zone)
        if is_mixed:
            period = "day"
        prediction_times = self._main.columns[self._time_column]
        self._screening.note(
            regular_time_note(table.name, table.columns[time], prediction_times, period)
        )
        if not period:
            return table, time
        name = unused_name(f"{time}_end", table.columns)
        shifted_table = with_period_end(table, name, time, "date" if is_mixed else period, zone)
        if all(  # a source has one event time for all its links
            (
                self._prior_events(table, other_join, time).count()
                <= self._prior_events(shifted_table, other_join, name).count(end=1)
            ).all()
            for other_join in self._routes.joins[table.name]
        ):
            return table, time  # no prediction is made during a period
        reason = (
            f"{time} is too coarse to compare with {self._time_column} within the same {period}"
        )
        hint = f"If its rows are known when the {period} starts, add --keep {table.name}"
        if not table.is_complete:
            raise _UnusableTable(f"{reason}. {hint}")
        self._routes.changes.setdefault(table.name, []).append(
            f"adds column {name} (the end of the {period}), because {reason}"
        )
        row = f"A row of {table.name}{' without a time of day' if is_mixed else ''}"
        self._screening.note(f"{row} is used only after its {period} has ended. {hint}.")
        return shifted_table, name

    def _require_prior_rows(
        self, has_prior_rows: Mask, table: Table, join: JoinKeys, time: str
    ) -> None:
        if not (self._match_rows(table, join) >= 0).any():
            raise _UnusableTable(_no_match_reason(join))
        if (
            has_prior_rows.sum()
            <= _NEGLIGIBLE_FRACTION * (self._match_rows(table, join) >= 0).sum()
        ):
            quantifier = "almost none" if has_prior_rows.any() else "none"
            raise _UnusableTable(
                f"{quantifier} of its rows exist at prediction time: {table.name}.{time} is not "
                f"before {self._main.name}.{self._time_column} for the same "
                f"{' and '.join(join.columns)}"
            )

    def _check_presence_leak(self, has_match: Mask, table: Table) -> None:
        """Rejects a table whose rows exist because of the outcome, such as refunds."""
        score = self._evidence.variance_explained_by(has_match.astype(np.float64))
        if score > LEAK_THRESHOLD:
            self._reject_unless_kept(
                table, f"the presence of a matching row explains {score:.0%} of the outcome"
            )
        elif self._evidence.implies_outcome(has_match):
            name = self._evidence.outcome.column.name
            self._reject_unless_kept(table, f"it only has rows for one value of {name}")

    def _reject_unless_kept(self, table: Table, reason: str) -> None:
        if not self._screening.should_keep_table(table.name, reason):
            raise _UnusableTable(f"{reason}. If it is known in advance, add --keep {table.name}")

    def _warn_about_missing_time(self, table: Table) -> None:
        if not self._time_column:
            self._screening.note(
                f"Check: {self._main.name} has no event time, so all rows of {table.name} are "
                "used. If some were recorded after the outcome, the score is too high: remove "
                "them, or add a column with each row's prediction time."
            )


def _is_primary_key(table: Table, keys: Sequence[str]) -> bool:
    """Checks whether ``keys`` is named like the table's primary key, such as customers.id."""
    return len(keys) <= 2 and is_primary_key_name(keys[-1], table.name)  # the first may be a tenant


def _count_duplicate_keys(table: Table, keys: Sequence[str], time: str) -> int:
    """Counts duplicate keys in a lookup table. Returns 0 for other kinds of table."""
    column = table.columns[keys[0]]
    is_lookup_table = _is_primary_key(table, keys) and not time
    if (
        len(keys) > 1
        or column.distinct_count < (0.5 if is_lookup_table else 0.9) * column.non_null_count
    ):
        return 0
    if not _is_primary_key(table, keys):
        scalar_columns = [name for name, each in table.columns.items() if "<" not in each.dtype]
        if (
            count_groups(key_codes(table, scalar_columns)) > column.distinct_count
        ):  # the repeats differ
            return 0
    has_versions = time and count_groups(key_codes(table, [*keys, time])) > column.distinct_count
    return 0 if has_versions else column.non_null_count - column.distinct_count


def _no_match_reason(join: JoinKeys) -> str:
    return f"it does not match the {' and '.join(join.columns)} of any labeled row"


def _indicator_column(column: DraftColumn, text: str) -> DraftColumn:
    return DraftColumn(column.name, "bool", pc.equal(column.values, text))

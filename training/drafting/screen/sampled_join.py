"""Joins a linked table to a sample of the training rows, in memory."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

import numpy as np

from tondo.features.durations import DAY
from tondo.training.checks.leaks import LEAK_THRESHOLD
from tondo.training.drafting.profile.event_times import is_validity_time
from tondo.training.drafting.profile.ids import is_identifier, value_columns
from tondo.training.drafting.profile.measures import is_unique, matching_rows, take_rows
from tondo.training.drafting.profile.periods import aligned_period
from tondo.training.drafting.profile.prior_events import PriorEvents
from tondo.training.drafting.screen.running_values import RunningValues
from tondo.training.drafting.screen.screening import Screening, UnusableTable
from tondo.training.drafting.steps import functions
from tondo.training.drafting.steps.running import JoinKeys, run_step, unused_name
from tondo.training.drafting.tables import DraftColumn, Floats, Ints, Mask, Table
from tondo.training.drafting.target.main_table import MainTable

NEGLIGIBLE_FRACTION, NEAR_PERFECT_FIT = 0.02, 0.999
_MIN_ENTITY_COUNT = 20
_MAX_ENTITIES = 4


@dataclass(frozen=True)
class SampledJoin:
    """One way to join a linked table. Its results have one value for each sampled row."""

    main: MainTable
    table: Table
    keys: JoinKeys
    screening: Screening

    @cached_property
    def sampled_keys(self) -> list[DraftColumn]:
        """The main table's key columns."""
        rows = self.screening.evidence.rows
        return [take_rows(key, rows) for key in self.main.table.select(self.keys.columns)]

    @cached_property
    def prediction_times(self) -> Floats:
        """The rows' times (µs), which are infinite if the main table has none."""
        rows, main = self.screening.evidence.rows, self.main
        return (
            main.table.columns[main.time].floats[rows] if main.time else np.full(len(rows), np.inf)
        )

    @cached_property
    def rows(self) -> Ints:
        """The index of a matching row in the linked table, or -1."""
        return matching_rows(self.sampled_keys, self.table.select(self.keys.other_columns))

    @cached_property
    def is_by_row(self) -> bool:
        """Whether each linked row belongs to one row of the main table."""
        return is_unique(self.main.table, self.keys.columns)

    def prior_events(self, times: DraftColumn) -> PriorEvents:
        """Returns the linked rows before each prediction, by one of their time columns."""
        keys = self.table.select(self.keys.other_columns)
        return PriorEvents(self.sampled_keys, self.prediction_times, keys, times)

    def is_often_later(self, times: DraftColumn, rows: Ints) -> bool:
        """Checks whether the times in these linked rows are often after the prediction."""
        delays = take_rows(times, rows).floats - self.prediction_times
        return bool((delays > 0).sum() > NEGLIGIBLE_FRACTION * (~np.isnan(delays)).sum())

    def is_simultaneous(self, time: str) -> bool:
        """Checks whether most linked rows have the timestamp or date of their own main row."""
        if not (self.main.time and time and self.is_by_row):
            return False
        events = self.prior_events(self.table.columns[time])
        start = -DAY + 1 if aligned_period(self.table.columns[time], self.table.zone) else 0
        return bool(events.count(start, 1).sum() > 0.5 * events.count(end=np.inf).sum())

    def leak_threshold(self, *, is_earlier: bool) -> float:
        """Returns the score above which a feature is a leak.

        A list price or a previous reading can honestly explain nearly all of a quantity.
        """
        return (
            NEAR_PERFECT_FIT
            if is_earlier and self.main.outcome.answer == "value"
            else LEAK_THRESHOLD
        )

    def require_prior_rows(self, has_prior_rows: Mask, time: str) -> None:
        """Raises UnusableTable if nearly all linked rows are later than their predictions."""
        if has_prior_rows.sum() <= NEGLIGIBLE_FRACTION * (self.rows >= 0).sum():
            raise UnusableTable(
                f"{'almost none' if has_prior_rows.any() else 'none'} of its rows exist at "
                f"prediction time: {self.table.name}.{time} is not before {self.main.time} for the "
                f"same {' and '.join(self.keys.columns)}"
            )

    def reject_consequences(self, has_match: Mask) -> None:
        """Rejects a table whose rows exist because of the outcome, such as refunds."""
        evidence, name = (
            self.screening.evidence,
            self.table.columns[self.keys.other_columns[0]].origin[0],
        )
        label = self.main.outcome.column.name
        if (score := evidence.score(has_match.astype(np.float64))) > LEAK_THRESHOLD:
            self.screening.reject_table(name, f"having a row in it explains {score:.0%} of {label}")
        elif evidence.implies_outcome(has_match):
            self.screening.reject_table(name, f"it only has rows for one value of {label}")

    def running_values(self) -> Iterator[tuple[DraftColumn, str]]:
        """Yields each total that already includes the label of its main row, with the reason."""
        main, table = self.main, self.table
        parents = matching_rows(
            table.select(self.keys.other_columns), main.table.select(self.keys.columns)
        )
        times = take_rows(main.table.columns[main.time], parents).floats
        labels = replace(main.outcome, column=take_rows(main.outcome.column, parents)).numbers()
        ids = [*filter(is_identifier, table.columns.values())]
        names = [
            c.name
            for c in main.other_columns
            if c.has_key_type and c.distinct_count >= _MIN_ENTITY_COUNT
        ]
        ids += [
            take_rows(main.table.columns[n], parents) for n in dict.fromkeys([*main.ids, *names])
        ]
        # A match has a row for each team, and its label is about one of them.
        is_first = np.zeros((table.rows, 1), np.bool_)
        is_first[np.unique(parents, return_index=True)[1]] = True
        for entity in [c for c in ids if 3 * c.distinct_count <= c.non_null_count][:_MAX_ENTITIES]:
            history = RunningValues(entity.codes, times, np.where(is_first, labels, np.nan))
            for column in filter(history.includes_label, value_columns(table)):
                label = main.outcome.column.name
                yield (
                    column,
                    f"{column.name} seems to include its own row's {label}, for each {entity.name}",
                )

    def reject_later_state(self) -> None:
        """Rejects rows that have an event's timestamp but describe the state after it."""
        for _, reason in (each for each in self.running_values() if not each[0].is_kept):
            message = f"its rows seem to be written after their {self.main.time}: {reason}"
            self.screening.reject_table(self.table.name, message)

    def at_period_end(self, time: str, joins: Sequence[JoinKeys]) -> tuple[SampledJoin, str]:
        """Returns the join and its time column, with dated rows moved to their period's end.

        The totals of a day or a month are usually stamped with its start. ``joins`` are all joins
        of the table, since a source has one event time for all of them.
        """
        table = self.table
        is_exact = (
            not self.main.time or is_validity_time(time) or self.screening.is_table_kept(table.name)
        )
        if is_exact or not (period := aligned_period(table.columns[time], table.zone)):
            return self, time
        name = unused_name(f"{time}_end", table.columns)
        hint = f"If its rows are known when the {period} starts, add --keep {table.name}"
        change = (
            f"adds column {name}, so that a row counts only after its {period} has ended. {hint}"
        )
        shifted = run_step(
            table,
            functions.add_period_end,
            change,
            column=name,
            start=time,
            period=period,
            zone=table.zone,
        )
        if all(
            (
                join.prior_events(table.columns[time]).count()
                <= join.prior_events(shifted.columns[name]).count(end=1)
            ).all()
            for join in (replace(self, keys=keys) for keys in joins)
        ):
            return self, time  # no prediction is made during a period
        if not table.is_complete:
            raise UnusableTable(f"{time} is too coarse to compare with {self.main.time}. {hint}")
        return replace(self, table=shifted), name

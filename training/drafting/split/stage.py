"""Chooses between a split by time, by entity and by row."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.values.distinct import sorted_distinct
from tondo.training.drafting.options.arguments import InitOptions
from tondo.training.drafting.profile.measures import (
    count_keys,
    group_agreement,
    is_unique,
)
from tondo.training.drafting.profile.periods import format_duration_words
from tondo.training.drafting.split.delays import estimate_delay
from tondo.training.drafting.split.periods import has_room_for_gap, labeled_times
from tondo.training.drafting.split.random_keys import (
    are_chance_duplicates,
    find_identifying_columns,
)
from tondo.training.drafting.steps import functions
from tondo.training.drafting.steps.running import run_step, unused_name
from tondo.training.drafting.tables import Table
from tondo.training.drafting.target.main_table import MainTable

_MIN_SUBJECTS, _MIN_DISTINCT_TIMES = 20, 20
_MAX_TIME_EFFECT = 0.15


@dataclass(frozen=True, slots=True)
class Split:
    """How the rows are split.

    Attributes:
        table: The main table, with a row number if the split needs one.
        summary: The split in words.
        by: The columns that group rows in a random split. Empty for a split by time.
        delay: How long (µs) it takes to know a label, or None if earlier labels must not be read.
        gap: The gap between the periods of a split by time (µs).
    """

    table: Table
    summary: str
    by: Sequence[str] = ()
    delay: int | None = None
    gap: int = 0
    findings: Sequence[Finding] = ()


def choose_split(main: MainTable, options: InitOptions) -> Split:
    """Returns the split that tests a model as it will be used."""
    table, subject = main.table, main.subject
    if subject and not main.time:
        return _group_split(table, subject.key)
    if subject and subject.has_one_outcome and not is_unique(table, subject.key):
        # A split by time keeps an order's lines together too.
        is_simultaneous = count_keys(table, [*subject.key, main.time]) == count_keys(
            table, subject.key
        )
        if (
            options.key
            or not is_simultaneous
            or table.columns[main.time].distinct_count < _MIN_DISTINCT_TIMES
        ):
            return _group_split(table, subject.key)
    # Training, validation and testing each need a time of their own.
    if (
        main.time
        and len(sorted_distinct(labeled_times(table.columns[main.time], main.outcome))) >= 3
    ):
        return _time_split(main, options)
    if main.series:
        raise BadInput(
            f"{table.name} has labels for fewer than 3 times", "Add rows, or remove --ahead."
        )
    by = find_identifying_columns(table, main.outcome.column)
    if not by or (table.is_complete and are_chance_duplicates(table, by)):
        by = [unused_name("row_number", table.columns)]
        table = run_step(
            table,
            functions.add_row_number,
            f"adds the column {by[0]} for splitting rows",
            column=by[0],
        )
    return Split(table, "at random; --key COLUMN would test on new subjects", by)


def _group_split(table: Table, key: Sequence[str], *findings: Finding) -> Split:
    summary = f"at random, by {' and '.join(key)}, so it tests on new ones (--key)"
    return Split(table, summary, key, findings=findings)


def _time_split(main: MainTable, options: InitOptions) -> Split:
    table, label, times = main.table, main.outcome.column.name, main.table.columns[main.time]

    delay, evidence = (
        estimate_delay(main) if options.label_delay is None else (options.label_delay, "")
    )
    summary, findings = "by time; the newest rows are the test set", []
    reason = f"{label} takes {format_duration_words(delay)} to be known" + (
        evidence and f", since {evidence}"
    )
    if not delay or has_room_for_gap(times, main.outcome, delay):
        hint = "If that is wrong, add --label-delay DURATION."
        findings = [Finding("inferred", reason, hint, label)] if evidence else []
        return Split(table, summary, delay=delay, gap=delay, findings=findings)
    reason += ", but the data covers too little time for such gaps in the split"
    keys = [key for key in main.recurring_keys() if count_keys(table, key) >= _MIN_SUBJECTS]
    # If the labels of one time are alike, the training rows would reveal those of the test rows.
    if (
        keys
        and not main.series
        and group_agreement(times.codes, main.outcome.numbers()) < _MAX_TIME_EFFECT
    ):
        return _group_split(table, keys[0], Finding("inferred", f"{reason}.", subject=label))
    hint = "The score may be too high: add earlier rows, or correct the delay with --label-delay."
    return Split(table, summary, findings=[Finding("test-overlap", reason, hint, label)])

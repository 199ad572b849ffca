"""Reports the label, rows and split of a project whose label is computed from events."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace

from tondo.app.starter.service.draft.coverage import coverage_notes
from tondo.app.starter.service.draft.events.choices import EventChoices
from tondo.app.starter.service.draft.horizons import format_duration_words
from tondo.app.starter.service.draft.measures import to_floats
from tondo.app.starter.service.draft.outcomes import Outcome
from tondo.app.starter.service.draft.row_counts import incomplete_row_notes
from tondo.app.starter.service.draft.tables import Table
from tondo.features.durations import DAY, MINUTE
from tondo.features.system.clock import SystemClock

_RARE_FRACTION = 0.01
_ARRIVAL_PATTERN = re.compile(
    r"load|ingest|insert|import|receiv|arriv|record|report|sync|process|availab|post|creat|etl"
)


def label_notes(choices: EventChoices) -> Iterator[str]:
    """Describes the label, the rows and the split."""
    label, sample, options = choices.label, choices.sample, choices.label.options
    yield f"{label.name}: {label.description}"
    yield f"The event time of {label.table.name} is {label.time}. Use --time to change it."
    rows = "one per event"
    if options.step:
        step, recency = (
            label.format_length(length) for length in (options.step, options.active_within)
        )
        event = "such an event" if label.filters_rows else "any event"
        rows = f"every {step}, one per {' and '.join(label.key)} with {event} in the last {recency}"
    yield f"Rows: {rows}. Use --every and --key to change that."
    mean, is_binary = float(sample.outcome.numbers().mean()), options.answer == "probability"
    summary = f"is true in {mean:.1%} of them" if is_binary else f"is {mean:,.2f} on average"
    rounded_count = float(f"{sample.row_count:.2g}")
    yield f"About {rounded_count:,.0f} rows have a complete label, which {summary}."
    if is_binary and min(mean, 1 - mean) < _RARE_FRACTION:
        direction = "shorter" if (mean < 0.5) == (options.kind == "churn") else "longer"
        yield f"Check: one outcome is rare. A {direction} --next would make it more common."
    yield (
        f"Split: {format_duration_words(sample.train)} for training, then "
        f"{format_duration_words(sample.held_out)} each for validation and testing, with gaps for "
        "the labels to complete. It moves forward as you load new events."
    )
    yield from label.notes()


def data_notes(choices: EventChoices) -> Iterator[str]:
    """Reports events that do not count, periods without events, and an outdated export."""
    label, draft = choices.label, choices.draft
    for table, time in draft.sources().values():
        key = label.key if table.name == label.table.name else ()
        yield from incomplete_row_notes(table, [*key, time], "Not counted")
        yield from _arrival_notes(table, time)
    # Every event with a key contributes to the labels.
    outcome = Outcome(label.table.columns[label.key[0]], "classes")
    yield from dict.fromkeys(
        coverage_notes(replace(draft, main=label.table, outcome=outcome, inputs=()))
    )
    if (age := SystemClock().now() - label.history[1]) > max(label.options.horizon, 2 * DAY):
        yield (
            f"Check: {label.table.name} ends {age // DAY:,} days ago. Training and backtests are "
            "not affected, but live predictions see everyone as inactive until you load new events."
        )


def _arrival_notes(table: Table, time: str) -> Iterator[str]:
    """Points out a column that may say when each event became known."""
    for name, column in table.columns.items():
        if not time or name == time or column.dtype != "time" or not _ARRIVAL_PATTERN.search(name):
            continue
        delays = to_floats(column) - to_floats(table.columns[time])
        if (delays > MINUTE).any() and not (delays < 0).any():
            yield (
                f"Check: {name} in {table.name} is later than {time}. If events become known only "
                f'then, add available_at="{name}" to the source and wait= to the label, or '
                "training and backtests will see them too early."
            )

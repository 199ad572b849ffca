"""Describes the rows of a label that is computed from events, and checks their table."""

from __future__ import annotations

import re
from collections.abc import Iterator

import numpy as np

from tondo.features.durations import DAY, MINUTE
from tondo.features.findings import Finding
from tondo.features.system.clock import SystemClock
from tondo.training.drafting.events.conditions import event_kind_findings
from tondo.training.drafting.events.label import EventLabel
from tondo.training.drafting.events.sample import LabeledSample
from tondo.training.drafting.profile.measures import key_codes

_RARE_FRACTION = 0.01
_ARRIVAL_PATTERN = re.compile(
    r"load|ingest|insert|import|receiv|arriv|record|report|sync|process|availab|post|creat|etl"
)


def event_findings(label: EventLabel, sample: LabeledSample) -> Iterator[Finding]:
    """Yields what init has decided about the events, and what may be wrong with them."""
    options, table = label.options, label.table
    yield from (Finding("inferred", text) for text in label.notes())
    yield from event_kind_findings(table, label.is_counted)
    mean = float(sample.outcome.numbers().mean())
    if options.answer == "probability" and min(mean, 1 - mean) < _RARE_FRACTION:
        direction = "shorter" if (mean < 0.5) == (options.kind == "churn") else "longer"
        message = f"{label.name} is true in {mean:.1%} of the rows"
        yield Finding(
            "uncertain-label", message, f"A {direction} --next would balance it.", label.name
        )
    if count := int((key_codes(table, label.key) < 0).sum()):
        yield Finding(
            "row-selection",
            f"{count:,} rows of {table.name} have no {' or '.join(label.key)}, and belong to no "
            "one.",
        )
    if (age := SystemClock().now() - label.history[1]) > max(options.horizon, 2 * DAY):
        message = (
            f"{table.name} ends {age // DAY:,} days ago, so live predictions see everyone as "
            "inactive"
        )
        yield Finding("inferred", message, "Load new events before you serve the model.")
    for name, column in table.columns.items():
        is_candidate = column.dtype == "time" and _ARRIVAL_PATTERN.search(name)
        delays = column.floats - table.columns[label.time].floats if is_candidate else np.zeros(0)
        if (delays > MINUTE).any() and not (delays < 0).any():
            hint = (
                f'If events become known only then, add available_at="{name}" to the source and '
                "wait= to the label."
            )
            yield Finding(
                "hindsight", f"{name} in {table.name} is later than {label.time}", hint, name
            )


def describe_rows(label: EventLabel, sample: LabeledSample) -> str:
    """Says which rows are predicted, and what their label is on average."""
    options, rows = label.options, "one per event"
    if options.step:
        step, recency = (
            label.format_length(each) for each in (options.step, options.active_within)
        )
        rows = f"every {step}, one per {' and '.join(label.key)} active in the last {recency}"
    mean = float(sample.outcome.numbers().mean())
    average = f"true in {mean:.1%}" if options.answer == "probability" else f"mean {mean:,.2f}"
    return f"{rows} (--every, --key); about {float(f'{sample.row_count:.2g}'):,.0f}, {average}"

"""Checks a label column: what it means, when it is known, and which rows it lacks."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from tondo.features.durations import DAY
from tondo.features.findings import Finding
from tondo.training.drafting.draft import Draft
from tondo.training.drafting.options.arguments import InitOptions
from tondo.training.drafting.profile.measures import (
    correlation,
    is_numeric,
    key_codes,
    take_rows,
)
from tondo.training.drafting.profile.periods import plausible_time_mask
from tondo.training.drafting.profile.prior_events import PriorEvents

LabelContext = tuple[Draft, InitOptions]
_MIN_CORRELATION = 0.15
_MAX_CODES = 30
_MIN_EXPECTED_ROWS = 20
_MIN_MISSING_FRACTION = 0.02


def _output_type(context: LabelContext) -> Iterator[Finding]:
    """Says whether a few whole numbers are read as classes or as a quantity."""
    outcome, column = context[0].outcome, context[0].outcome.column
    are_few = 2 < column.distinct_count <= min(_MAX_CODES, column.non_null_count / 2)
    if column.dtype == "int" and not context[1].answer and (are_few or outcome.answer == "classes"):
        reading, other = (
            ("classes", "value") if outcome.answer == "classes" else ("a quantity", "classes")
        )
        message = f"The {column.distinct_count} values of {column.name} are read as {reading}"
        yield Finding("inferred", message, f"If that is wrong, add --answer {other}.", column.name)


def _unknown_delay(context: LabelContext) -> Iterator[Finding]:
    """Asks when an outcome is known. Unlike a rating or a price, it usually comes later."""
    (draft, options), label = context, context[0].outcome.column.name
    is_assumed = (
        draft.features.label_keys
        and not (options.ahead or draft.split.delay)
        and options.label_delay is None
    )
    if is_assumed and draft.outcome.answer == "probability" and _last_label_matters(draft):
        message = (
            f"Earlier values of {label} are features, as if each was known at its {draft.time}"
        )
        yield Finding(
            "uncertain-label", message, "If it takes longer, say so, as in --label-delay 7d.", label
        )


def _last_label_matters(draft: Draft) -> bool:
    """Checks whether a label that is used too early could change the score noticeably."""
    times, labels = draft.main.columns[draft.time], draft.outcome.column
    return any(
        correlation(take_rows(labels, events.latest()).floats, labels.floats) > _MIN_CORRELATION
        for key in map(draft.main.select, draft.features.label_keys)
        for events in [PriorEvents(key, times.floats, key, times)]
    )


def _pending_labels(context: LabelContext) -> Iterator[Finding]:
    """Warns if all the newest rows have one label, which may stand for "not known yet"."""
    draft, label = context[0], context[0].outcome.column
    if not draft.time or draft.outcome.answer == "value" or context[1].ahead:
        return
    times = np.where(label.codes < 0, np.nan, draft.main.columns[draft.time].floats)
    newest_row = int(np.nanargmax(times))
    is_other = (label.codes != label.codes[newest_row]) & ~np.isnan(times)
    count = int((times > times[is_other].max(initial=-np.inf)).sum())
    if count * is_other.sum() >= _MIN_EXPECTED_ROWS * max(1, label.non_null_count - count):
        message = (
            f"{label.name} is {label.values[newest_row].as_py()!r} in all of the newest {count:,} "
            "rows"
        )
        yield Finding(
            "immature-labels",
            message,
            "If their outcome is not known yet, clear those cells.",
            label.name,
        )


def _missing_zeros(context: LabelContext) -> Iterator[Finding]:
    """Warns if series of counts lack periods and never have a zero, as sales by day often do."""
    draft, label, horizon = context[0], context[0].outcome.column, context[0].features.horizon
    if not (horizon and horizon.step and is_numeric(label) and draft.main.is_complete):
        return
    low, median = np.nanquantile(label.floats, [0, 0.5])
    series, times = (
        key_codes(draft.main, draft.features.views[0].join.columns),
        draft.main.columns[draft.time].floats,
    )
    rows = np.flatnonzero((series >= 0) & plausible_time_mask(times))
    positions = np.rint((times[rows] - times[rows].min()) / horizon.step).astype(np.int64)
    # Times of the week that never have a row, such as Sundays or nights, are not forecast either.
    weeks, slots = np.divmod(positions, 1 if 7 * DAY % horizon.step else 7 * DAY // horizon.step)
    used_slots, ranks = np.unique(slots, return_inverse=True)
    cells = np.unique(np.column_stack([series[rows], weeks * len(used_slots) + ranks]), axis=0)
    steps = np.diff(cells[:, 1])[np.diff(cells[:, 0]) == 0]
    missing = int(steps.sum() - len(steps))
    if 0 < low < median / 2 and missing > _MIN_MISSING_FRACTION * len(cells):
        yield Finding(
            "missing-labels",
            f"{draft.main.name} has no row for {missing:,} of the {missing + len(cells):,} periods "
            "of its series",
            f"If that means that {label.name} is zero, add those rows, or forecasts will be too "
            "high.",
            label.name,
        )


LABEL_CHECKS = (_output_type, _unknown_delay, _pending_labels, _missing_zeros)

"""Splits rows with delayed labels, so that no label reaches into the next period."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime
from itertools import pairwise

import numpy as np
import pyarrow as pa

from tondo.features.batch.queries import Ints, Mask
from tondo.features.batch.timeline import format_time
from tondo.features.definitions.periods import format_period
from tondo.features.durations import DAY, HOUR, MINUTE, SECOND, duration
from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.offline.retrieval.splits import is_in_split
from tondo.features.values.timestamps import to_epoch_micros
from tondo.training.canvas import CanvasModel
from tondo.training.definition.spine_checks import random_split_hint
from tondo.training.errors import NoRows
from tondo.training.gates.import_leakage import CUTOFF_KEY
from tondo.training.gates.learned_rows import row_identity_keys
from tondo.training.rows.labeled_spine import LabeledSpine, read_times
from tondo.training.rows.spine import KNOWN_AT
from tondo.training.splits import RandomSplit, RollingSplit, TimeSplit

_GAP_QUANTILE = 0.95
"""The share of varying delays that a gap covers. A few slow labels must not use up the history."""


def label_gap(model: CanvasModel, rows: pa.Table) -> int:
    """Returns the gap (µs) between the periods of a rolling split, given rows with ``KNOWN_AT``."""
    delay = _usual_delay(model, rows)
    return model.spine.delay if delay <= model.spine.delay else _round_up(delay)


def _usual_delay(model: CanvasModel, rows: pa.Table) -> int:
    if not model.spine.label_known_at or not rows.num_rows:
        return model.spine.delay
    delays = read_times(rows, KNOWN_AT) - read_times(rows, model.spine.time)
    return int(np.quantile(delays, _GAP_QUANTILE, method="higher"))


def drop_early_outcomes(model: CanvasModel, spine: LabeledSpine) -> LabeledSpine:
    """Omits the newest rows if labels take varying times, since only the quick ones are known.

    Quick outcomes are rarely typical: a return may settle in days, and a kept order in a month.
    """
    rows, delay = spine.rows, _usual_delay(model, spine.rows)
    if delay <= model.spine.delay:
        return spine
    known_until = spine.complete_until
    if model.spine.complete_until is None:  # the clock says nothing about an old export
        known_until = int(read_times(rows, KNOWN_AT).max())
    is_early = read_times(rows, model.spine.time) > known_until - delay
    if not (count := int(is_early.sum())):
        return spine
    note = Finding(
        "row-selection",
        f"Omitted {count:,} labeled row(s) after {format_time(known_until - delay)}: labels take "
        f"up to {duration(_round_up(delay))}, so only the quick outcomes of that time are known",
        "If all are, set complete_until= on the spine to a later time.",
    )
    return replace(spine, rows=rows.filter(~is_early), notes=(*spine.notes, note))


def overlapping_rows(split: TimeSplit, times: Ints, known_at: Ints) -> Mask:
    """Returns a mask of the rows whose label is known only after the next period has started."""
    mask = np.zeros(len(times), np.bool_)
    for (start, end), (next_start, _) in pairwise(split.bounds().values()):
        mask |= (times >= start) & (times < end) & (known_at > next_start)
    return mask


def split_with_gaps(model: CanvasModel, spine: LabeledSpine) -> tuple[CanvasModel, LabeledSpine]:
    """Returns the model with fixed periods, and the rows to join, with notes about the gaps.

    Raises BadInput if a period is left without rows, or if a random split separates rows that
    share outcomes.
    """
    gap = label_gap(model, spine.rows) if isinstance(model.split, RollingSplit) else 0
    spine = drop_early_outcomes(model, spine)
    rows, split = spine.rows, model.split
    if not rows.num_rows:
        raise NoRows(
            f"{model.family}: no row of {model.spine.place} has a complete label"
            + _needed_history(model, model.spine.delay),
            " ".join(map(str, spine.messages))
            or "Check for an empty table, a null label, or a where= filter that matches no rows.",
        )
    if isinstance(split, RandomSplit):
        _check_random_split(model, rows)
        note = Finding(
            "row-selection",
            "A random split tests on the same dates that the model was trained on",
            "To measure how well it predicts the future, use a RollingSplit.",
        )
        return model, replace(spine, notes=(*spine.notes, note))
    times = read_times(rows, model.spine.time)
    if isinstance(split, RollingSplit):
        split = split.at(int(times.max()) + 1 if split.until is None else split.until, gap)
    is_overlapping = overlapping_rows(split, times, read_times(rows, KNOWN_AT))
    is_used = np.zeros(len(times), np.bool_)
    for name, (start, end) in split.bounds().items():
        is_inside = (times >= start) & (times < end)
        if not is_inside.any():
            raise _empty_period_error(model, spine, name, (start, end), gap)
        if is_overlapping[is_inside].all():
            raise _overlapping_period_error(model, name, rows.filter(is_inside))
        is_used |= is_inside & ~is_overlapping
    if model.refits_all:
        is_used = times >= split.bounds()["train"][0]
        if isinstance(model.split, RollingSplit):
            is_used &= times < split.bounds()["test"][1]
    notes = (
        *spine.notes,
        *(
            Finding("row-selection", note)
            for note in _gap_notes(split, times, gap, int(is_overlapping.sum()))
        ),
    )
    first_test_time = int(times[times >= split.bounds()["test"][0]].min())
    remarks = (*spine.remarks, *_import_remarks(model, rows, first_test_time))
    spine = replace(spine, rows=rows.filter(is_used), notes=notes, remarks=remarks)
    return replace(model, split=split), spine


def split_gaps(model: CanvasModel) -> list[tuple[int, int]]:
    """Returns the periods (UTC µs) between fixed splits, whose labels would overlap the next."""
    periods = model.split.bounds().values() if isinstance(model.split, TimeSplit) else ()
    return [
        (min(end, start - model.spine.delay), start) for (_, end), (start, _) in pairwise(periods)
    ]


def _import_remarks(model: CanvasModel, rows: pa.Table, first_test_time: int) -> Iterator[Finding]:
    if CUTOFF_KEY not in model.parameters:
        return
    cutoff = to_epoch_micros(datetime.fromisoformat(model.parameters[CUTOFF_KEY]))
    if 0 < first_test_time - cutoff < (gap := label_gap(model, rows)):
        yield Finding(
            "test-overlap",
            "If --learned-until is the time of the imported model's last row, its labels "
            f"reach into the test period, because they take {duration(gap)}",
            "Pass the time at which its last label was complete.",
        )


def _gap_notes(split: TimeSplit, times: Ints, gap: int, overlap_count: int) -> Iterator[str]:
    if gap:
        gaps = ((end, start) for (_, end), (start, _) in pairwise(split.bounds().values()))
        count = sum(int(((times >= start) & (times < end)).sum()) for start, end in gaps)
        yield (
            f"Gaps of {duration(gap)} separate the train, validate and test periods, so that no "
            f"label reaches into the next period. They contain {count:,} row(s)."
        )
    if overlap_count:
        yield (
            f"Omitted {overlap_count:,} row(s) of the train and validate periods, whose labels "
            "were known only after the next period had started."
        )


def _needed_history(model: CanvasModel, gap: int) -> str:
    """Returns a clause that adds up the history that a rolling split needs, or else ""."""
    split, delay = model.split, model.spine.delay
    if not isinstance(split, RollingSplit):
        return ""
    minimum = int(split.validate) + int(split.test) + 2 * gap + delay
    return (
        f"; the split needs more than {duration(minimum)} of history (validate "
        f"{duration(split.validate)} + test {duration(split.test)} + two gaps of {duration(gap)}"
        + (f" + {duration(delay)} for the last label" if delay else "")
        + f"), and {duration(minimum + int(split.train))} for the whole train period"
    )


def _empty_period_error(
    model: CanvasModel, spine: LabeledSpine, name: str, period: tuple[int, int], gap: int
) -> BadInput:
    times, (start, end) = read_times(spine.rows, model.spine.time), period
    first, last = int(times.min()), int(times.max())
    if isinstance(model.split, RollingSplit) and model.split.until is None and end <= first:
        history = duration(_round_up(last - first + model.spine.delay))
        return BadInput(
            f"{model.family}: the rows and their labels cover only {history}"
            + _needed_history(model, gap),
            f"Load at least {duration(_round_up(first - end + 1))} more history, or shorten "
            "validate=, test= or the time that a label takes.",
        )
    hint = f"Choose periods between {format_time(first)} and {format_time(last)}."
    if model.spine.every is not None and first < end and start <= last:
        hint = f"Make each period at least as long as every={format_period(model.spine.every)}."
    return BadInput(
        f"{model.family}: the {name} period, from {format_time(start)} to {format_time(end)}, has "
        "no rows with a complete label" + (_needed_history(model, gap) if end <= first else ""),
        " ".join((hint, *map(str, spine.messages))),
    )


def _overlapping_period_error(model: CanvasModel, name: str, rows: pa.Table) -> BadInput:
    known_at = read_times(rows, KNOWN_AT)
    return BadInput(
        f"{model.family}: no row of the {name} period and its label are known before the next "
        f"period starts; the first is known at {format_time(int(known_at.min()))}",
        f"Make the {name} period longer, and check the source's available_at=."
        if isinstance(model.split, RollingSplit)
        else f"Start the next period after {format_time(int(known_at.max()))}, or use a "
        "RollingSplit, which inserts the gaps.",
    )


def _check_random_split(model: CanvasModel, rows: pa.Table) -> None:
    """Raises BadInput if rows in different splits have the same key and overlapping windows."""
    time_column, bounds = model.spine.time, model.split.bounds().values()
    for label in model.spine.window_labels().values():
        if {*model.split.columns} <= {*label.keys}:
            continue
        parts = np.argmax([is_in_split(rows, time_column, each) for each in bounds], axis=0)
        times, entities = read_times(rows, time_column), np.zeros(len(rows), np.int64)
        if label.keys:
            keys = row_identity_keys(rows, [*label.keys]).combine_chunks()
            entities = np.asarray(keys.dictionary_encode().indices)
        order = np.lexsort((times, entities))
        starts, ends = label.windows(times[order])
        is_separated = (np.diff(entities[order]) == 0) & (np.diff(parts[order]) != 0)
        if count := int((is_separated & (starts[1:] < ends[:-1])).sum()):
            raise BadInput(
                f"{model.family}: the random split separates {count:,} pair(s) of rows that have "
                "the same key and overlapping label windows, so the model would be tested on "
                "outcomes that it was trained on",
                random_split_hint(model.spine),
            )


def _round_up(length: int) -> int:
    """Rounds a length (µs) up to a unit that it has at least two of."""
    unit = next((unit for unit in (DAY, HOUR, MINUTE) if length >= 2 * unit), SECOND)
    return -(-length // int(unit)) * int(unit)

"""Selects the rows that each fold of a backtest learns from.

A fold gets what a training run at its date would have got: the model's split is applied to the rows
that were known by then, with their labels. Nothing about it may depend on any other row.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import BadInput
from tondo.training.backtest.dates import Calendar, format_date, read_times
from tondo.training.canvas import CanvasModel
from tondo.training.package.arrays import Ints
from tondo.training.rows.label_gaps import drop_early_outcomes, split_with_gaps
from tondo.training.rows.labeled_spine import LabeledSpine
from tondo.training.rows.learnable_rows import check_rows
from tondo.training.rows.spine import KNOWN_AT, LABEL, invalid_label_error
from tondo.training.rows.weights import WEIGHT
from tondo.training.splits import RandomSplit, RollingSplit, Split, TimeSplit

CoverageCheck = Callable[[Ints, int], npt.NDArray[np.bool_]]
"""Given row times and a date, marks the rows whose label windows had no holes at that date."""
MIN_HISTORY_FRACTION = 0.5
"""With fewer training rows than this share of the last fold's, a model is a weak reference."""
_MIN_DEFAULT_FOLDS = 4
_INDEX = "__index"
_USUAL_QUANTILE, _RECENT_TIMES = 0.95, 200


@dataclass(frozen=True, slots=True, eq=False)
class Fold:
    """A period, and the model to train at its start, or the ``problem`` that prevents it.

    ``row_bits`` is a packed mask of the rows of all three splits, starting at ``first_row``.
    """

    start: int
    end: int
    model: CanvasModel
    first_row: int = 0
    row_bits: npt.NDArray[np.uint8] = field(default_factory=lambda: np.zeros(0, np.uint8))
    train_count: int = 0
    problem: BadInput | None = None

    def row_indexes(self) -> Ints:
        """Returns the indexes of the fold's rows, in order."""
        return self.first_row + np.flatnonzero(np.unpackbits(self.row_bits))


@dataclass(frozen=True, slots=True, eq=False)
class FoldPlan:
    """The folds, and the spine rows that they train on or score, in order of time.

    Rows from ``labeled_until`` on are not scored, since the data or its complete labels end there.
    Up to ``immature_until``, the reason is their labels. ``known_at`` has each row's ``KNOWN_AT``.
    """

    folds: Sequence[Fold]
    rows: pa.Table
    known_at: Ints
    labeled_until: int
    immature_until: int


def plan_folds(
    model: CanvasModel, spine: LabeledSpine, calendar: Calendar, was_covered: CoverageCheck
) -> FoldPlan:
    """Plans a fold for every period. Raises BadInput if none can be trained."""
    rows = _sort_rows(spine.rows, model.spine.time)
    labels = rows[LABEL]
    if model.answer_kind == "probability" and not np.isin(labels.to_numpy(), (0, 1)).all():
        raise invalid_label_error(model, sorted(pc.unique(labels).to_pylist()))
    times, known_at = read_times(rows, model.spine.time), read_times(rows, KNOWN_AT)
    labeled_until = _end_of_labeled_rows(model, times, known_at, spine.complete_until)
    columns = [model.spine.time, KNOWN_AT, LABEL, *model.split.columns, *model.spine.entity_columns]
    columns += [] if model.spine.weight is None else [WEIGHT]
    index = rows.select([*dict.fromkeys(columns)]).append_column(_INDEX, [np.arange(len(rows))])
    folds = []
    for start, end in calendar.periods(labeled_until):
        date = _training_date(model, start)
        is_known = (times < date) & (known_at <= model.spine.latest_known(date))
        known_rows = index.filter(is_known & was_covered(times, date))
        try:
            _check_date(start, len(known_rows), int(known_at.min()), spine.complete_until)
            folds.append(_plan_fold(model, known_rows, start, end))
        except BadInput as error:
            folds.append(Fold(start, end, model, problem=error.with_traceback(None)))
    _require_trainable_fold(folds, labeled_until)
    if calendar.start is None:
        folds = _skip_short_history(folds)
    first, last = map(int, times.searchsorted([folds[0].start, folds[-1].end]))
    first = min(first, *(fold.first_row for fold in folds if not fold.problem))
    return FoldPlan(
        folds=[replace(fold, first_row=fold.first_row - first) for fold in folds],
        rows=(rows if model.spine.has_delay else rows.drop_columns(KNOWN_AT))[first:last],
        known_at=known_at[first:last],
        labeled_until=labeled_until,
        immature_until=spine.complete_until
        if spine.immature
        else max(labeled_until, int(times[-1]) + 1),
    )


def _training_date(model: CanvasModel, start: int) -> int:
    """Returns when a period's model is trained. A forecast for its first row is made earlier."""
    horizon = model.spine.horizon
    return int(horizon.made_at(np.array([start]), horizon.steps[-1])[0]) if horizon else start


def select_rows(rows: pa.Table, indexes: Ints) -> pa.Table:
    """Selects rows by ascending index. Unlike ``take``, it never copies the whole table."""
    span = rows[indexes[0] : indexes[-1] + 1]
    if len(span) == len(indexes):
        return span
    mask = np.zeros(len(span), np.bool_)
    mask[indexes - indexes[0]] = True
    return span.filter(mask)


def _sort_rows(rows: pa.Table, time_column: str) -> pa.Table:
    """Sorts by time, then by content: later loads change the lake's order, and so subsampling."""
    keys: dict[str, Any] = {time_column: None}
    for name, column in zip(rows.column_names, rows.columns, strict=True):
        if pa.types.is_nested(column.type) or pa.types.is_dictionary(column.type):
            keys[name] = pa.array(map(repr, column.to_pylist()), pa.large_string())
        else:
            keys[name] = column.combine_chunks()
    return rows.take(pc.sort_indices(pa.table(keys), [(name, "ascending") for name in keys]))


def _end_of_labeled_rows(model: CanvasModel, times: Ints, known_at: Ints, until: int) -> int:
    """Returns the time at which the first row is expected that has no label yet."""
    last = int(times[-1])
    if model.spine.label_known_at or not model.spine.has_delay:
        # Of the newest rows, only those with a quick outcome have a label.
        delays = known_at - times
        delay = _usual_maximum(delays[len(times) // 2 :])
        if model.spine.label_known_at:  # the recent delays are themselves cut short
            delay = max(delay, _usual_maximum(delays))
        last = min(last, (until if model.spine.complete_until else int(known_at.max())) - delay)
    steps = np.diff(times)
    return last + max(_usual_maximum(steps[steps > 0][-_RECENT_TIMES:]), 1)


def _usual_maximum(lengths: Ints) -> int:
    return int(np.quantile(lengths, _USUAL_QUANTILE, method="lower")) if len(lengths) else 0


def _check_date(date: int, known_count: int, first_known: int, complete_until: int) -> None:
    if not known_count:
        raise BadInput(
            f"no row was known with its label before {format_date(first_known)}",
            "Choose later dates, and check the label's delay and the source's available_at=.",
        )
    if date > complete_until:  # a run at that date would have had more labels
        raise BadInput(f"the data ends at {format_date(complete_until)}", "Choose earlier dates.")


def _plan_fold(model: CanvasModel, rows: pa.Table, start: int, end: int) -> Fold:
    spine = LabeledSpine(rows, {}, 0, start)
    times = read_times(drop_early_outcomes(model, spine).rows, model.spine.time)
    model = replace(model, split=_move_split(model.split, int(times[-1]) + 1))
    if model.spine.has_delay:
        model, spine = split_with_gaps(model, spine)
        rows = spine.rows
    elif isinstance(model.split, RollingSplit):
        model = replace(model, split=model.split.at(int(times[-1]) + 1))
    train_count = len(rows)
    if isinstance(model.split, TimeSplit):
        bounds = model.split.bounds()["train"]
        first, last = read_times(rows, model.spine.time).searchsorted(bounds)
        rows = rows[first:]
        train_count = len(rows) if model.refits_all else int(last - first)
    check_rows(model, rows if model.spine.has_delay else rows.drop_columns(KNOWN_AT))
    indexes = rows[_INDEX].to_numpy()
    row_bits = np.packbits(np.bincount(indexes - indexes[0]))
    return Fold(start, end, model, int(indexes[0]), row_bits, train_count)


def _move_split(split: Split, until: int) -> Split:
    """Makes a split end with the newest known row. Fixed periods keep their lengths and gaps."""
    if isinstance(split, RandomSplit):
        return split
    if isinstance(split, RollingSplit):
        return replace(split, until=None)
    shift = until - split.bounds()["test"][1]
    return TimeSplit(*((start + shift, end + shift) for start, end in split.bounds().values()))


def _require_trainable_fold(folds: Sequence[Fold], labeled_until: int) -> None:
    fold = next((fold for fold in reversed(folds) if fold.start < labeled_until), folds[0])
    if fold.problem is None or not all(each.problem for each in folds):
        return
    family, hint = fold.model.family, fold.problem.hint
    if isinstance(fold.model.split, TimeSplit):
        hint += " A backtest moves the periods of a TimeSplit, so only their lengths matter."
    raise BadInput(
        f"{family} cannot be trained at any date of the backtest; at {format_date(fold.start)}, "
        f"{fold.problem.what.removeprefix(f'{family}: ')}",
        hint,
    )


def _skip_short_history(folds: list[Fold]) -> list[Fold]:
    """Chooses the default start. A first model with little data would exaggerate the gain."""
    trainable = [index for index, fold in enumerate(folds) if not fold.problem]
    minimum = MIN_HISTORY_FRACTION * folds[trainable[-1]].train_count
    first = next(index for index in trainable if folds[index].train_count >= minimum)
    return folds[min(first, trainable[-_MIN_DEFAULT_FOLDS:][0]) :]

"""Determines for each row whether its prediction and its decision changed, and by how much."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.training.comparison.batch import (
    RANKED_KINDS,
    Answers,
    ComparedBatch,
    ComparisonSettings,
    Mask,
)
from tondo.training.comparison.results import ReplayDecisions
from tondo.training.package.arrays import Floats, Ints

_DEFAULT_THRESHOLD, _DEFAULT_TOP = 0.5, 3


@dataclass(frozen=True, slots=True, eq=False)
class RowChanges:
    """Both sides' scores with aligned ``outputs``, and their differences.

    ``size`` is 0 where a prediction is missing or the difference is within the tolerance.
    ``requests`` numbers the requests of a ranking.
    """

    outputs: tuple[str, ...]
    before: Floats
    after: Floats
    has_before: Mask
    has_after: Mask
    size: Floats
    changed: Mask
    requests: Ints | None

    @property
    def has_both(self) -> Mask:
        """The rows that both sides predict."""
        return self.has_before & self.has_after


def measure_changes(batch: ComparedBatch, tolerance: float) -> RowChanges:
    """Compares the predictions of a batch. Outputs are matched by name."""
    old, new = batch.before.answer, batch.after.answer
    if new.kind == "classes":
        outputs = tuple(dict.fromkeys((*old.names, *new.names)))
    else:
        outputs = tuple(name for name in old.names if name in new.names)
    before, after = _align(batch.before, outputs), _align(batch.after, outputs)
    has_before, has_after = (
        np.asarray(np.isfinite(s.matrix).all(axis=1)) for s in (batch.before, batch.after)
    )
    with np.errstate(invalid="ignore", over="ignore"):
        distance = np.abs(after - before)
        size = np.linalg.norm(distance, axis=1) if new.width else distance.max(axis=1)
    size = np.where(has_before & has_after & (size > tolerance), size, 0.0)
    changed = (size > 0) | (has_before != has_after)
    if new.kind != "classes" and set(old.names) != set(new.names):
        changed = has_before | has_after
    requests = np.cumsum(request_starts(batch.log)) - 1 if new.kind in RANKED_KINDS else None
    return RowChanges(outputs, before, after, has_before, has_after, size, changed, requests)


def _align(side: Answers, outputs: tuple[str, ...]) -> Floats:
    """Reorders a side's scores. A class that it does not know has the probability 0."""
    if side.answer.names == outputs:
        return side.matrix
    indexes = {name: index for index, name in enumerate(side.answer.names)}
    padded = np.pad(side.matrix, ((0, 0), (0, 1)))
    return padded[:, [indexes.get(name, -1) for name in outputs]]


def request_starts(log: pa.Table) -> Mask:
    """Marks each request's first row. Clients may reuse an id, so row numbers count too."""
    ids, rows = log.column("request_id"), log.column("row").to_numpy()
    has_new_id = np.asarray(pc.not_equal(ids[1:], ids[:-1]), bool)
    return np.append(True, has_new_id | (rows[1:] <= rows[:-1]))


@dataclass(frozen=True, slots=True, eq=False)
class RowDecisions:
    """Each row's decisions, as indexes into ``names``, or as zero-based ranks without names."""

    before: Ints
    after: Ints
    changed: Mask
    names: Sequence[str] = ()

    def describe(self, row: int) -> tuple[str, str]:
        """Returns a row's decision before and after."""
        before, after = (
            self.names[code] if self.names else f"rank {code + 1}"
            for code in (self.before[row], self.after[row])
        )
        return before, after


class DecisionCounter:
    """Derives decisions from predictions, and counts those that changed, by direction."""

    def __init__(self, settings: ComparisonSettings) -> None:
        self._threshold = settings.threshold
        self._top = settings.top or _DEFAULT_TOP
        self._kind = ""
        self._compared = 0
        self._transitions: Counter[tuple[str, str]] = Counter()

    def add(self, batch: ComparedBatch, changes: RowChanges) -> RowDecisions | None:
        """Counts and returns a batch's decisions, or None if its output type implies none."""
        self._kind = batch.after.answer.kind
        if self._kind == "probability" and self._threshold is None:
            self._threshold = _DEFAULT_THRESHOLD
        if changes.requests is not None:
            return self._add_rankings(changes, changes.requests)
        if self._kind == "classes":
            names = changes.outputs
            before, after = (_top_class(side, names) for side in (batch.before, batch.after))
        elif self._threshold is not None:
            names = ("no", "yes")
            before, after = (
                (scores[:, 0] >= self._threshold).astype(np.int64)
                for scores in (changes.before, changes.after)
            )
        else:
            return None
        changed = changes.has_both & (before != after)
        self._compared += int(changes.has_both.sum())
        pairs, counts = np.unique(before[changed] * len(names) + after[changed], return_counts=True)
        for pair, count in zip(pairs.tolist(), counts.tolist(), strict=True):
            self._transitions[names[pair // len(names)], names[pair % len(names)]] += count
        return RowDecisions(before, after, changed, names)

    def _add_rankings(self, changes: RowChanges, requests: Ints) -> RowDecisions:
        def any_row(mask: Mask) -> Mask:
            return np.bincount(requests, mask) > 0

        top = self._top
        before, after = (_ranks(s[:, 0], requests) for s in (changes.before, changes.after))
        # A single item has no order that could change.
        is_compared = ~any_row(~changes.has_both) & (np.bincount(requests) > 1)
        moved = is_compared[requests] & (before != after) & (np.minimum(before, after) < top)
        new_first, new_items = any_row(moved & (after == 0)), any_row(moved & (before >= top))
        reordered = any_row(moved) & ~new_first & ~new_items
        self._compared += int(is_compared.sum())
        for name, mask in (
            ("different first item", new_first),
            (f"same first item, different top {top}", new_items & ~new_first),
            (f"same first item, top {top} reordered", reordered),
        ):
            self._transitions["", name] += int(mask.sum())
        return RowDecisions(before, after, moved)

    def result(self) -> ReplayDecisions | None:
        """Returns the counts, or None if the predictions imply no decision."""
        if self._kind in RANKED_KINDS:
            items = "first item" if self._top == 1 else f"top {self._top} items, in order"
            rule = f"a request's {items}"
        elif self._kind == "classes":
            rule = "the most probable class"
        elif self._threshold is not None:
            rule = f"“yes” if the prediction is at least {self._threshold:.15g}"
        else:
            return None
        transitions = sorted(self._transitions.items(), key=lambda item: (-item[1], item[0]))
        return {
            "rule": rule,
            "threshold": self._threshold,
            "unit": "request" if self._kind in RANKED_KINDS else "row",
            "compared": self._compared,
            "changed": self._transitions.total(),
            "transitions": [
                {"before": before, "after": after, "count": count}
                for (before, after), count in transitions
                if count
            ],
        }


def _top_class(side: Answers, outputs: Sequence[str]) -> Ints:
    """Breaks ties in the side's own order of classes, as serving does."""
    indexes = np.array([outputs.index(name) for name in side.answer.names])
    return np.asarray(indexes[side.matrix.argmax(axis=1)])


def _ranks(scores: Floats, requests: Ints) -> Ints:
    """Ranks the rows within each request. Ties keep the request's order."""
    # Complex numbers sort by their real part first. Since the requests are in order already,
    # this is several times as fast as lexsort.
    keys = requests - 1j * np.nan_to_num(scores)
    sizes, ranks = np.bincount(requests), np.empty(len(scores), np.int64)
    positions = np.arange(len(scores)) - np.repeat(np.cumsum(sizes) - sizes, sizes)
    ranks[np.argsort(keys, kind="stable")] = positions
    return ranks

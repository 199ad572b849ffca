"""Measures whether the candidate is better or worse on the rows whose outcome is known."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.training.comparison.auc import MAX_ROWS_PER_CLASS, PairedAuc
from tondo.training.comparison.batch import ComparedBatch, ComparisonSettings
from tondo.training.comparison.changes import RowChanges, RowDecisions
from tondo.training.comparison.intervals import (
    GROUPS,
    Formula,
    choose_groupings,
    compare_sums,
    ratio,
    sum_by_group,
)
from tondo.training.comparison.losses import Terms, ranking_terms, row_terms
from tondo.training.comparison.results import ReplayMetric, ReplayOutcomes
from tondo.training.definition.kinds import OUTPUT_KINDS
from tondo.training.package.arrays import Floats, Ints

_UNKNOWN_CLASS = "\0"
_UNMEASURABLE_KINDS = ("retrieval", "embedding")


@dataclass(frozen=True, slots=True, eq=False)
class RowLosses:
    """Both sides' losses for the given rows of a batch, and the rows' group for each key."""

    metric: str
    rows: Ints
    before: Floats
    after: Floats
    groups: Sequence[Ints]


def metric_formula(metric: str) -> Formula:
    """Returns the function that computes a metric from its numerator and denominator."""
    return (lambda sums: np.sqrt(np.maximum(ratio(sums), 0))) if metric == "rmse" else ratio


class OutcomeCounter:
    """Sums each metric's terms by side and jackknife group."""

    def __init__(self, settings: ComparisonSettings) -> None:
        self._settings = settings
        self._kind = ""
        self._rows = self._trained_on = self._units = 0
        keys = len(settings.entity_columns) + 1
        self._group_sizes: Floats = np.zeros((keys, GROUPS))
        # Both hold a numerator and a denominator: (sides, keys, groups, 2).
        self._sums: dict[str, Floats] = {}
        self._f1_sums_by_class: dict[str, Floats] = {}
        self._auc = PairedAuc(keys)

    def add(
        self, batch: ComparedBatch, changes: RowChanges, decisions: RowDecisions | None
    ) -> RowLosses | None:
        """Adds a batch's outcomes. Returns their losses, unless there are none per row."""
        self._kind = batch.after.answer.kind
        if batch.outcomes is None or self._kind in _UNMEASURABLE_KINDS:
            return None
        rows, label = self._labeled_rows(batch, batch.outcomes, changes)
        if not len(rows):
            return None
        self._rows += len(rows)
        scores = changes.before[rows], changes.after[rows]
        if changes.requests is not None:
            requests = changes.requests[rows]
            first_rows = rows[np.diff(requests, prepend=-1) > 0]
            sides = [ranking_terms(label, s[:, 0], requests, self._settings.metric) for s in scores]
            self._add_terms(sides, self._assign_groups(batch, first_rows))
            return None
        groups = self._assign_groups(batch, rows)
        choices = [] if decisions is None else [decisions.before[rows], decisions.after[rows]]
        sides = [
            row_terms(self._kind, changes.outputs, label, side, choices[index] if choices else None)
            for index, side in enumerate(scores)
        ]
        self._add_terms(sides, groups)
        if self._kind == "probability":
            self._auc.add(label, scores[0][:, 0], scores[1][:, 0], groups)
        elif self._kind == "classes":
            self._add_f1(changes.outputs, label, choices, groups)
        loss = self._settings.metric if self._settings.metric in sides[0] else next(iter(sides[0]))
        return RowLosses(loss, rows, sides[0][loss][0], sides[1][loss][0], groups)

    def _labeled_rows(
        self, batch: ComparedBatch, outcomes: pa.ChunkedArray, changes: RowChanges
    ) -> tuple[Ints, Floats]:
        """Returns the rows on which both sides can be judged fairly, and their labels."""
        rows = np.flatnonzero(np.asarray(outcomes.is_valid()) & changes.has_both)
        if not len(rows):
            return rows, np.empty(0)
        labels = outcomes.take(rows)
        if self._kind == "classes":
            labels = pc.index_in(labels.cast(pa.string()), pa.array(changes.outputs)).fill_null(-1)
        if pa.types.is_nested(labels.type):
            targets = self._settings.targets or batch.after.answer.names
            label = np.asarray(pc.list_flatten(labels), np.float64).reshape(len(rows), len(targets))
            label = label[:, [targets.index(name) for name in changes.outputs]]
        else:
            label = np.asarray(labels, np.float64)
        is_usable = np.isfinite(label).reshape(len(rows), -1).all(axis=1)
        if batch.trained_on is not None:
            self._trained_on += int((is_usable & batch.trained_on[rows]).sum())
            is_usable &= ~batch.trained_on[rows]
        return rows[is_usable], label[is_usable]

    def _assign_groups(self, batch: ComparedBatch, rows: Ints) -> list[Ints]:
        """Groups rows independently, and then by each key. A row without the key stands alone."""
        positions = np.arange(self._units, self._units + len(rows))
        independent = assign_buckets(pa.table({"position": positions}), GROUPS)
        self._units += len(rows)
        groups = [independent]
        for name in self._settings.entity_columns:
            if name not in batch.fields.column_names:
                groups.append(independent)
                continue
            keys = batch.fields.select([name]).take(rows)
            if pa.types.is_large_string(keys[0].type) or pa.types.is_dictionary(keys[0].type):
                keys = keys.cast(pa.schema({name: pa.string()}))
            groups.append(np.where(keys[0].is_valid(), assign_buckets(keys, GROUPS), independent))
        return groups

    def _add_terms(self, sides: Sequence[Terms], groups: Sequence[Ints]) -> None:
        sizes = sum_by_group(groups, None)
        self._group_sizes += sizes
        for side, terms in enumerate(sides):
            for metric, (values, weights) in terms.items():
                sums = self._sums.setdefault(metric, np.zeros((2, *sizes.shape, 2)))[side]
                sums[..., 0] += sum_by_group(groups, values)
                sums[..., 1] += sizes if weights is None else sum_by_group(groups, weights)

    def _add_f1(
        self, names: Sequence[str], label: Floats, choices: Sequence[Ints], groups: Sequence[Ints]
    ) -> None:
        # Labels that neither side knows count as one more class, whose F1 is 0.
        label, names = np.where(label < 0, len(names), label), [*names, _UNKNOWN_CLASS]

        def count(classes: Ints, weights: Floats | None) -> Floats:
            cells = [classes * GROUPS + codes for codes in groups]
            sums = sum_by_group(cells, weights, len(names) * GROUPS)
            return sums.reshape(len(groups), len(names), GROUPS)

        actual = count(label.astype(np.int64), None)
        for side, choice in enumerate(choices):
            terms = count(choice, (choice == label) * 2.0), actual + count(choice, None)
            for name, sums in zip(names, np.stack(terms, axis=-1).swapaxes(0, 1), strict=True):
                self._f1_sums_by_class.setdefault(name, np.zeros((2, *sums.shape)))[side] += sums

    @property
    def groupings(self) -> list[int]:
        """The indexes of the groupings that intervals are computed from."""
        return choose_groupings(self._group_sizes)

    def result(self) -> tuple[ReplayOutcomes, list[str]]:
        """Returns the comparison, and notes on its limits."""
        metrics, notes = self._metrics(), []
        if self._kind in _UNMEASURABLE_KINDS:
            notes.append(f"The quality of {self._kind} models cannot be measured from the log.")
        if self._auc.is_sampled:
            notes.append(
                f"AUC is estimated from a random sample of up to {MAX_ROWS_PER_CLASS:,} rows of "
                "each class. The other metrics use all outcomes."
            )
        if metrics:
            notes += _put_deciding_metric_first(
                metrics, self._settings.metric or OUTPUT_KINDS[self._kind].metrics[0]
            )
        keys = self._settings.entity_columns
        entities = [keys[index - 1] for index in self.groupings if index]
        if metrics and keys and not entities:
            notes.append(
                "The outcomes belong to very few entities, so the intervals treat their requests "
                "as independent and may be too narrow."
            )
        outcomes: ReplayOutcomes = {
            "rows": self._rows,
            "trained_on": self._trained_on,
            "result": metrics[0]["result"] if metrics else "unknown",
            "entities": entities,
            "metrics": metrics,
        }
        return outcomes, notes

    def _metrics(self) -> list[ReplayMetric]:
        metrics = [self._auc.result(self.groupings)]
        for name, sums in self._sums.items():
            before, after = sums[:, self.groupings]
            metrics.append(compare_sums(name, before, after, metric_formula(name)))
        if self._f1_sums_by_class:
            sums = np.concatenate(list(self._f1_sums_by_class.values()), axis=-1)
            before, after = sums[:, self.groupings]
            metrics.append(compare_sums("f1", before, after, _macro_f1))
        return [metric for metric in metrics if metric is not None]


def _macro_f1(sums: Floats) -> Floats:
    hits, rows = sums[..., 0::2], sums[..., 1::2]
    return np.asarray((hits / np.maximum(rows, 1)).sum(axis=-1) / (rows > 0).sum(axis=-1))


def _put_deciding_metric_first(metrics: list[ReplayMetric], primary: str) -> list[str]:
    """Sorts the metrics in place. Returns a note if the primary metric is not the whole story."""
    metrics.sort(key=lambda row: row["metric"] != primary)
    if (first := metrics[0]["metric"]) != primary:
        return [f"The metric {primary} is not available for these outcomes, so {first} decides."]
    # AUC and accuracy do not notice if all probabilities shift.
    has_worse_loss = any((m["metric"], m["result"]) == ("logloss", "worse") for m in metrics)
    if not has_worse_loss or metrics[0]["result"] == "worse":
        return []
    if metrics[0]["result"] == "better":
        return [
            f"The candidate has a better {primary} but a worse log loss: check its calibration."
        ]
    metrics.sort(key=lambda row: row["metric"] != "logloss")
    return [f"The metric {primary} shows no clear difference, so the worse log loss decides."]

"""Accumulates a comparison. The result does not depend on where batches begin and end."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pyarrow as pa

from tondo.training.comparison.batch import (
    RANKED_KINDS,
    ComparedBatch,
    ComparisonSettings,
)
from tondo.training.comparison.changes import (
    DecisionCounter,
    RowChanges,
    measure_changes,
    request_starts,
)
from tondo.training.comparison.features import FeatureCounter
from tondo.training.comparison.largest import LargestChanges
from tondo.training.comparison.other_outputs import OutputCounter, describe_output
from tondo.training.comparison.outcomes import OutcomeCounter
from tondo.training.comparison.results import ReplayComparison
from tondo.training.comparison.segments import SegmentCounter
from tondo.training.comparison.sizes import SizeCounter
from tondo.training.comparison.tallies import encode_states
from tondo.training.comparison.timeline import Timeline
from tondo.training.package.answer import Answer


class Comparison:
    """Compares served predictions with a candidate's: ``add`` each batch, then call ``result``."""

    def __init__(self, settings: ComparisonSettings) -> None:
        self._settings = settings
        self._kind = ""
        self._rows = self._changed = self._appeared = self._failed = self._unanswered = 0
        self._output_notes: set[str] = set()
        self._last_request: ComparedBatch | None = None
        self._decisions = DecisionCounter(settings)
        self._outcomes = OutcomeCounter(settings)
        self._segments = SegmentCounter(settings)
        self._features = FeatureCounter()
        self._sizes = SizeCounter()
        self._timeline = Timeline()
        self._largest = LargestChanges()
        self._other_outputs: dict[str, OutputCounter] = {}

    def add(self, batch: ComparedBatch) -> None:
        """Adds a batch. Raises Incomparable if its predictions do not fit the settings."""
        self._settings.check(batch.before.answer, batch.after.answer)
        self._kind = batch.after.answer.metric_kind
        if len(batch) and self._kind in RANKED_KINDS:
            batch = self._hold_last_request(batch)
        self._count(batch)

    def _hold_last_request(self, batch: ComparedBatch) -> ComparedBatch:
        """Returns the complete requests. The last one may continue in the next batch."""
        if (held := self._last_request) is not None:
            rows = held.log[-1:], batch.log[:1]
            boundary = pa.concat_tables(row.select(["request_id", "row"]) for row in rows)
            if request_starts(boundary)[1] or _schemas(held) != _schemas(batch):
                self._count(held)
            else:
                batch = held.concat(batch)
        start = int(np.flatnonzero(request_starts(batch.log))[-1])
        self._last_request = batch.slice(start, len(batch))
        return batch.slice(0, start)

    def _count(self, batch: ComparedBatch) -> None:
        if not len(batch):
            return
        changes = measure_changes(batch, self._settings.tolerance)
        if batch.after.answer.kinds:
            batch, changes = self._keep_first_output(batch, changes)
        decisions = self._decisions.add(batch, changes)
        states = encode_states(changes.changed, decisions.changed if decisions else None)
        self._rows += len(batch)
        self._changed += int(np.count_nonzero(changes.changed))
        self._appeared += int(np.count_nonzero(changes.has_after & ~changes.has_before))
        self._failed += int(np.count_nonzero(changes.has_before & ~changes.has_after))
        self._unanswered += int(np.count_nonzero(~changes.has_before & ~changes.has_after))
        self._output_notes.update(_describe_outputs(batch.before.answer, batch.after.answer))
        self._segments.add(batch, states, self._outcomes.add(batch, changes, decisions))
        self._features.add(batch)
        self._sizes.add(changes)
        self._timeline.add(batch.log.column("at"), states)
        self._largest.add(batch, changes, decisions)

    def _keep_first_output(
        self, batch: ComparedBatch, changes: RowChanges
    ) -> tuple[ComparedBatch, RowChanges]:
        """Counts the other outputs apart, since no size or metric can pool different kinds."""
        first_name, *other_names = batch.after.answer.names
        for index, name in enumerate(other_names, 1):
            if name not in self._other_outputs:
                self._other_outputs[name] = OutputCounter(self._settings, name, index)
            self._other_outputs[name].add(batch)
        if other_names:
            self._output_notes.add(
                f"Sizes, decisions and metrics are those of {first_name}, the first output."
            )
        batch = batch.output(0, self._settings.targets)
        first = measure_changes(batch, self._settings.tolerance)
        size = np.where(changes.has_both, first.size, 0.0)
        return batch, replace(
            changes, outputs=(), before=first.before, after=first.after, size=size
        )

    def result(self) -> ReplayComparison:
        """Ends the comparison and explains its largest changes."""
        if self._last_request is not None:
            self._count(self._last_request)
            self._last_request = None
        outcomes, outcome_notes = self._outcomes.result()
        others = [counter.result() for counter in self._other_outputs.values()]
        output_notes = [*sorted(self._output_notes), *map(describe_output, others)]
        result: ReplayComparison = {
            "kind": self._kind,
            "rows": self._rows,
            "changed": self._changed,
            "appeared": self._appeared,
            "failed": self._failed,
            "unanswered": self._unanswered,
            "tolerance": self._settings.tolerance,
            "sizes": self._sizes.result(self._kind),
            "decisions": self._decisions.result(),
            "features": self._features.result(),
            "hotspots": self._segments.hotspots(),
            "segments": self._segments.segments(self._outcomes.groupings),
            "period": self._timeline.period,
            "periods": self._timeline.result(),
            "outcomes": outcomes,
            "largest": self._largest.result(),
            "notes": [*output_notes, *outcome_notes, *self._segments.notes()],
        }
        if others:
            result["other_outputs"] = others
        return result


def _schemas(batch: ComparedBatch) -> tuple[pa.Schema, pa.Schema]:
    return batch.fields.schema, batch.before.features.schema


def _describe_outputs(before: Answer, after: Answer) -> list[str]:
    """Returns notes on the classes, targets or quantiles that only one side has."""
    old, new = set(before.names), set(after.names)
    effect = "Every prediction counts as changed, and sizes and metrics use the common outputs."
    if after.kind == "classes":
        effect = "A class that a model lacks has the probability 0."
    return [
        f"Only the {side} predicts {', '.join(sorted(names))}. {effect}"
        for side, names in (("candidate", new - old), ("served version", old - new))
        if names
    ]

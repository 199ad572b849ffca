"""Compares each output after the first by itself, if they are of different kinds."""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from tondo.features.values.number_text import format_score
from tondo.training.comparison.batch import ComparedBatch, ComparisonSettings
from tondo.training.comparison.changes import DecisionCounter, measure_changes
from tondo.training.comparison.outcomes import OutcomeCounter
from tondo.training.comparison.results import ReplayOutput


class OutputCounter:
    """Counts the changes and outcomes of one output, with the default metric of its kind."""

    def __init__(self, settings: ComparisonSettings, name: str, index: int) -> None:
        self._settings = replace(settings, metric="", threshold=None)
        self._name, self._index = name, index
        self._changed, self._max = 0, 0.0
        self._decisions = DecisionCounter(self._settings)
        self._outcomes = OutcomeCounter(self._settings)

    def add(self, batch: ComparedBatch) -> None:
        """Adds a batch that has all outputs."""
        batch = batch.output(self._index, self._settings.targets)
        changes = measure_changes(batch, self._settings.tolerance)
        self._changed += int(np.count_nonzero(changes.changed))
        self._max = max(self._max, float(changes.size.max()))
        self._outcomes.add(batch, changes, self._decisions.add(batch, changes))

    def result(self) -> ReplayOutput:
        """Returns the counts, and the comparison of the outcomes."""
        outcomes, _ = self._outcomes.result()
        return {
            "name": self._name,
            "changed": self._changed,
            "max": self._max,
            "outcomes": outcomes,
        }


def describe_output(output: ReplayOutput) -> str:
    """Summarizes an output's changes in a sentence."""
    if not output["changed"]:
        return f"No prediction of {output['name']} changed."
    text = f"Predictions of {output['name']} that changed: {output['changed']:,}"
    text += f", by up to {format_score(output['max'])}."
    for metric in output["outcomes"]["metrics"][:1]:
        before, after = format_score(metric["before"]), format_score(metric["after"])
        text += f" Its {metric['metric']} goes from {before} to {after}."
    return text

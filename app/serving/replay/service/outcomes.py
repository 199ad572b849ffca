"""Finds the outcomes of replayed requests. Without any, a replay still reports what changes."""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Generator, Sequence
from dataclasses import replace
from functools import cache, partial

import pyarrow as pa

from tondo.app.data.features import request_ids
from tondo.app.errors import BadInput, Conflict, DefinitionError, NotFound
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.monitoring.quality import (
    REQUEST_ID_COLUMN,
    LoggedOutcomes,
    describe_outcomes,
    has_label_type,
    join_outcomes,
    label_mismatch,
    load_live_model,
    resolve_within,
)
from tondo.app.serving.replay.service.candidate import Candidate
from tondo.app.serving.replay.service.parts import LogPart
from tondo.training.canvas import CanvasModel
from tondo.training.comparison.batch import ComparisonSettings

_OUTCOME_ERRORS = (BadInput, Conflict, DefinitionError, NotFound)


class ReplayOutcomeReader:
    """Reads the outcomes of the requests for which both sides predict the model's label.

    ``has_other_label`` becomes true once outcomes are omitted because the labels differ.
    """

    def __init__(
        self, platform: MetadataAndLake, family: str, candidate: Candidate, within: int | None
    ) -> None:
        self._platform, self._candidate, self._within = platform, candidate, within
        self._counts, self._notes = Counter[str](), list[str]()
        self._model: CanvasModel | None = None
        self.has_other_label = False
        try:
            model = candidate.model or load_live_model(platform, family)
        except _OUTCOME_ERRORS as error:
            self._notes.append(f"Outcomes are unknown: {error.what}.")
            return
        resolve_within(model, within)
        if model.candidates:
            self._notes.append(
                "Outcomes were not compared, because the served version chose the logged items."
            )
        elif (version := candidate.version) and (
            problem := label_mismatch(
                platform, replace(model, family=version.family), version.version
            )
        ):
            self._notes.append(f"Outcomes were not compared: since {version.name}, {problem}.")
            self.has_other_label = True
        else:
            self._model = replace(model, family=family)
            if weight := model.spine.weight_text():
                self._notes.append(f"Each outcome counts once here, not by its weight {weight}.")

    def with_model_settings(self, settings: ComparisonSettings) -> ComparisonSettings:
        """Adds the model's metric, segments and targets."""
        if (model := self._model) is None:
            return settings
        targets = [*model.spine.labels()] if model.answer_kind == "values" else []
        return replace(
            settings,
            metric=str(model.metric),
            model_segments=model.segments,
            time_column=model.spine.time,
            targets=targets,
        )

    def read(self, parts: Sequence[LogPart]) -> Generator[LoggedOutcomes | None]:
        """Yields the outcomes of each of the parts, which share a plan, or None if it has none."""
        model, package = self._model, parts[0].package
        if model and has_label_type(model, package.manifest.answer):
            mismatch = cache(partial(label_mismatch, self._platform, model))
            requests = (_request_rows(model, part) for part in parts)
            results = join_outcomes(
                self._platform, model, package.plan, requests, within=self._within
            )
            try:
                for part, outcomes in zip(parts, results, strict=True):
                    if problem := mismatch(part.version):
                        self._notes.append(f"Version {part.version} has no outcomes: {problem}.")
                        self.has_other_label = True
                        yield None
                    else:
                        self._counts += outcomes.counts
                        yield outcomes
            except _OUTCOME_ERRORS as error:
                self._notes.append(f"Outcomes are unknown: {error.what}. {error.hint}")
        yield from itertools.repeat(None)

    def notes(self) -> list[str]:
        """Explains the outcomes that are missing or doubtful."""
        notes = [*dict.fromkeys(self._notes)]
        if self._model is not None:
            notes += describe_outcomes(self._model, self._counts)
            if self._candidate.package and self._candidate.trained_until is None:
                notes.append(
                    "The candidate was not split by time, so it may have been trained on some of "
                    "these outcomes."
                )
        return notes


def _request_rows(model: CanvasModel, part: LogPart) -> pa.Table:
    rows = part.requests()
    return (
        rows.append_column(REQUEST_ID_COLUMN, request_ids(part.log()))
        if model.spine.served
        else rows
    )

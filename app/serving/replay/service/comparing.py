"""Scores logged requests with a candidate, and feeds both predictions to the comparison."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from functools import partial

import numpy as np
import pyarrow as pa

from tondo.app.errors import usage
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.reports.numbers import format_share
from tondo.app.serving.replay.results import ReplayCheck
from tondo.app.serving.replay.service.candidate import Candidate
from tondo.app.serving.replay.service.candidate_features import CandidateFeatures
from tondo.app.serving.replay.service.feature_changes import model_inputs
from tondo.app.serving.replay.service.history_changes import HistoryChanges
from tondo.app.serving.replay.service.outcomes import ReplayOutcomeReader
from tondo.app.serving.replay.service.parts import LogPart, mapper_for
from tondo.app.serving.replay.service.reproduction import RECOMPUTED
from tondo.app.serving.replay.service.scoring import different_scores, different_values
from tondo.features.algebra.view import to_micros_array
from tondo.features.batch.queries import Mask, to_contiguous
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN
from tondo.training.comparison.accumulator import Comparison
from tondo.training.comparison.batch import ComparedBatch, ComparisonSettings
from tondo.training.comparison.package_answers import package_answers
from tondo.training.comparison.results import ReplayComparison
from tondo.training.comparison.segments import check_segment
from tondo.training.errors import Incomparable
from tondo.training.package import Package, Runtime
from tondo.training.package.answer import PREDICTION
from tondo.training.package.arrays import Floats
from tondo.training.package.scoring import score_table

_MAX_WITHOUT_HISTORY, _MAX_WITHOUT_STORE = 0.1, 0.5


class CandidateRun:
    """Compares a candidate with groups of parts. Raises Usage at once for unsuitable settings."""

    def __init__(
        self,
        platform: OfflineStores,
        candidate: Candidate,
        groups: Sequence[CandidateFeatures],
        settings: ComparisonSettings,
        outcomes: ReplayOutcomeReader,
    ) -> None:
        self._platform, self._candidate, self._outcomes = platform, candidate, outcomes
        self._now, self._skipped_rows, self._older_rows = platform.clock.now(), 0, 0
        self._rows_without_store = 0
        self._versions = {part.version for group in groups for part in group.parts}
        keys, columns = set[str](), {o.ref for group in groups for o in group.outputs.values()}
        for package in {part.package for group in groups for part in group.parts}:
            settings.check(package.manifest.answer, (candidate.package or package).manifest.answer)
            keys.update(package.plan.key_columns)
            columns.update(package.plan.request_columns, (o.ref for o in package.plan.outputs))
        for segment in settings.segments if groups else ():
            with usage(Incomparable):
                check_segment(segment, sorted(keys | columns))
        settings = replace(settings, entity_columns=sorted(keys))
        self._comparison = Comparison(outcomes.with_model_settings(settings))

    def add(
        self, group: CandidateFeatures, changes: HistoryChanges, on_part: Callable[[LogPart], None]
    ) -> None:
        """Compares a group whose parts have been reproduced."""
        parts = group.parts
        if not group.is_comparable or not any(map(self._is_relevant, parts)):
            self._older_rows += sum(part.rows for part in parts)
            return
        labels = self._outcomes.read(parts)

        def package_for(index: int) -> Package:
            return self._candidate.package or parts[index].package

        with mapper_for(group.plan) as run, closing(labels):
            group.compute(self._platform.lake(), changes, run)
            for package, indexes in itertools.groupby(range(len(parts)), package_for):
                with closing(package.open_runtime()) as runtime:
                    for index, batch in run(partial(self._score, group, package, runtime), indexes):
                        outcomes = next(labels)
                        if not self._is_relevant(parts[index]):
                            self._older_rows += parts[index].rows
                            continue
                        labeled = replace(batch, outcomes=outcomes.labels) if outcomes else batch
                        is_skipped = group.lacks_history(index, self._now)
                        self._skipped_rows += int(is_skipped.sum())
                        self._rows_without_store += int(
                            (group.lacked_store(index) & ~is_skipped).sum()
                        )
                        with usage(Incomparable):
                            self._comparison.add(_without_rows(labeled, is_skipped))
                        on_part(parts[index])

    def _is_relevant(self, part: LogPart) -> bool:
        replaces = self._candidate.replaces
        return replaces not in self._versions or part.version == replaces

    def result(self) -> tuple[ReplayComparison, list[str]]:
        """Returns the comparison, and notes on the rows and outcomes that it lacks."""
        notes = self._outcomes.notes()
        if self._skipped_rows:
            notes.append(
                f"{self._skipped_rows:,} predictions were not compared, because the history that "
                "the candidate's features need has changed or expired since."
            )
        if self._older_rows:
            notes.append(
                f"{self._older_rows:,} predictions were not compared, because they came from other "
                "versions than the one that the project changes."
            )
        if (replaces := self._candidate.replaces) is not None and replaces not in self._versions:
            notes.append(
                f"Version {replaces} made none of these predictions, so the changes include its "
                "difference from the versions that did."
            )
        if self._rows_without_store:
            notes.append(
                f"In {self._rows_without_store:,} predictions, the changed features could not be "
                "tested, because the store had failed or was too stale."
            )
        with usage(Incomparable):
            return self._comparison.result(), notes

    def failures(self, rows: int) -> Iterator[ReplayCheck]:
        """Yields a failed check if too few of the period's ``rows`` could show the change."""
        rows -= self._older_rows
        for count, limit, problem in (
            (self._skipped_rows, _MAX_WITHOUT_HISTORY, "lack the history to be compared"),
            (self._rows_without_store, _MAX_WITHOUT_STORE, "were made while the store failed"),
        ):
            if count > limit * rows:
                text = (
                    f"{format_share(count, rows)} of the predictions {problem}, so the rest may "
                    "not be typical. Choose another period with --since and --until."
                )
                yield {"check": "history", "passed": False, "text": text}

    def _score(
        self, group: CandidateFeatures, package: Package, runtime: Runtime, index: int
    ) -> tuple[int, ComparedBatch]:
        part, features, until = group.parts[index], group.read(index), self._candidate.trained_until
        log, answer = part.log(), part.package.manifest.answer
        logged_scores = answer.sort_quantiles(answer.scores(log[PREDICTION]))
        score = partial(score_table, self._candidate.name, package, runtime)
        if package.digest == part.package.digest:
            scores = _rescore_changed_rows(package, score, log, features, logged_scores)
        else:
            scores = score(features)
        if package.manifest.answer == answer:
            # A batch may round differently from a request, which is no effect of the candidate.
            is_same = ~different_scores(answer.scores(part.load(RECOMPUTED)[PREDICTION]), scores)
            scores = np.where(is_same, logged_scores.T, scores.T).T
        return index, ComparedBatch(
            log=log.select(["request_id", "row", "at"]),
            fields=part.requests().drop_columns([REQUEST_TIME_COLUMN]),
            before=package_answers(part.package, logged_scores, log),
            after=package_answers(package, scores, features),
            trained_on=None if until is None else to_micros_array(log["at"]) < until,
        )


def _rescore_changed_rows(
    package: Package,
    score: Callable[[pa.Table], Floats],
    log: pa.Table,
    features: pa.Table,
    logged_scores: Floats,
) -> Floats:
    scores, is_changed = logged_scores.copy(), np.zeros(log.num_rows, dtype=bool)
    for name in model_inputs(package):
        is_changed |= different_values(log[name], to_contiguous(features[name]))
    if is_changed.any():
        scores[is_changed] = score(features.filter(is_changed))
    return scores


def _without_rows(batch: ComparedBatch, is_skipped: Mask) -> ComparedBatch:
    if not is_skipped.any():
        return batch
    rows = np.flatnonzero(~is_skipped)
    before, after = (
        replace(side, scores=side.scores[rows], features=side.features.take(rows))
        for side in (batch.before, batch.after)
    )
    return ComparedBatch(
        log=batch.log.take(rows),
        fields=batch.fields.take(rows),
        before=before,
        after=after,
        outcomes=None if batch.outcomes is None else batch.outcomes.take(rows),
        trained_on=None if batch.trained_on is None else batch.trained_on[rows],
    )

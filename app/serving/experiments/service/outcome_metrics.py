"""Computes the experiment metrics that need the model's label."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
import numpy.typing as npt

from tondo.app.catalog.specs import MetricSpec
from tondo.app.errors import BadInput
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.monitoring.quality import (
    LoggedOutcomes,
    PendingOutcomes,
    concat_outcomes,
    describe_outcomes,
    known_outcomes,
    label_mismatch,
    log_outcomes,
    summarize_pending,
)
from tondo.app.serving.experiments.service.exposures import Exposures
from tondo.app.serving.experiments.service.measures import (
    LabeledRows,
    UnitValues,
    in_window,
    model_metric_values,
)
from tondo.app.serving.experiments.service.study import ExperimentStudy
from tondo.training.canvas import CanvasModel
from tondo.training.comparison.sequential import Ints


class OutcomeMetrics:
    """Measures an experiment's units on complete outcomes, which its metrics share.

    ``pending`` has the units that each measured metric still waits for.
    """

    def __init__(
        self, platform: MetadataAndLake, study: ExperimentStudy, exposures: Exposures
    ) -> None:
        self._platform, self._study, self._exposures = platform, study, exposures
        self._outcomes_by_delay: dict[int | None, LoggedOutcomes] = {}
        self.pending: dict[str, PendingOutcomes] = {}

    @property
    def _model(self) -> CanvasModel:
        assert self._study.model is not None
        return self._study.model

    def measure(self, metric: MetricSpec) -> list[UnitValues]:
        """Returns a metric's values per arm. Raises BadInput if the arms predict other labels."""
        exposures, arms = self._exposures, range(len(self._study.spec.arms))
        outcomes = self._outcomes(None if self._model.spine.has_delay else metric.within)
        final_at, is_pending = self._unit_maturity(metric, outcomes)
        if self._model.spine.has_delay and is_pending.any():
            due_times = final_at if self._model.spine.delay else np.zeros_like(final_at)
            self.pending[metric.name] = summarize_pending(due_times[is_pending])
        if metric.is_label:
            # Only the first prediction counts: whether there are others depends on the treatment.
            first = outcomes.take(exposures.first)
            units = np.flatnonzero(first.is_known & ~is_pending)
            return [UnitValues(units, first.labels.to_numpy()[units], final_at[units])] * len(arms)
        self._check_labels(metric)
        rows, recommends = list(self._labeled_rows(outcomes)), bool(self._model.candidates)
        values = (
            model_metric_values(exposures, metric, arm, final_at, rows, recommends) for arm in arms
        )
        return [arm_values.take(~is_pending[arm_values.unit]) for arm_values in values]

    def notes(self) -> list[str]:
        """Describes the predictions whose outcomes are overdue or could not be matched."""
        outcomes = self._outcomes_by_delay.get(None)
        return [] if outcomes is None else describe_outcomes(self._model, outcomes.counts)

    def _outcomes(self, within: int | None) -> LoggedOutcomes:
        if within not in self._outcomes_by_delay:
            plan, now = self._study.plan, self._study.now
            self._outcomes_by_delay[within] = concat_outcomes(
                [
                    log_outcomes(self._platform, self._model, plan, log, within=within, now=now)
                    for log in self._exposures.logs
                ]
            )
        return self._outcomes_by_delay[within]

    def _unit_maturity(
        self, metric: MetricSpec, outcomes: LoggedOutcomes
    ) -> tuple[Ints, npt.NDArray[np.bool_]]:
        """Returns when each unit's value is final, and whether it is still pending."""
        exposures, spine = self._exposures, self._model.spine
        rows = exposures.first if metric.is_label else np.flatnonzero(in_window(exposures, metric))
        final_at = exposures.first_exposure_times + metric.final_after(spine.delay)
        np.maximum.at(final_at, exposures.unit[rows], outcomes.complete_at[rows])
        is_pending = final_at > self._study.now
        is_pending[exposures.unit[rows[outcomes.is_pending[rows]]]] = True
        if spine.delay and not spine.label_known_at and outcomes.is_pending.any():
            # Where the data ends, units that never came back must not count before the others.
            is_pending |= final_at >= outcomes.complete_at[outcomes.is_pending].min()
        return final_at, is_pending

    def _check_labels(self, metric: MetricSpec) -> None:
        for version in self._exposures.column("version").unique().to_pylist():
            if mismatch := label_mismatch(self._platform, self._model, version):
                raise BadInput(
                    f"metric {metric.name} cannot be computed for version {version}: {mismatch}",
                    "Restore the label in the model file, or use the metric label or a table.",
                )

    def _labeled_rows(self, outcomes: LoggedOutcomes) -> Iterator[LabeledRows]:
        """Yields the rows with a known outcome, indexed across all logs."""
        offset = 0
        for log in self._exposures.logs:
            part = outcomes.take(np.arange(offset, offset + log.num_rows))
            for output, indices, rows in known_outcomes(self._platform, self._model, log, part):
                yield output, indices + offset, rows
            offset += log.num_rows

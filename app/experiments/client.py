"""The Python API for experiments."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.app.client.arguments import Moment, time_text
from tondo.app.client.calls import Calls
from tondo.app.client.display import as_result
from tondo.features.system.lazy import lazy_module

if TYPE_CHECKING:
    from tondo.app.experiments import operations
    from tondo.app.experiments.results import AdaptedExperiment, DecidedExperiment, ExperimentReport
else:
    operations = lazy_module("tondo.app.experiments.operations")


class ExperimentMethods(Calls):
    """The methods of ``Store`` and ``Remote`` for experiments."""

    def experiment(
        self, name: str, *, until: Moment | None = None, segment: str = ""
    ) -> ExperimentReport:
        """Compares the arms of an experiment, after checking that the assignment is sound.

        ``segment`` is a key or request field whose values are compared as well.
        """
        about = {"until": time_text(until) or "", "segment": segment}
        return as_result(self._do(operations.experiment_report, experiment=name, **about))

    def adapt(self, experiment: str) -> AdaptedExperiment:
        """Gives the arms of an experiment that do better a larger share."""
        return as_result(self._do(operations.adapt_experiment, experiment=experiment))

    def decide(self, experiment: str, arm: str, reason: str) -> DecidedExperiment:
        """Ends an experiment, and deploys the version of one of its arms."""
        request = {"arm": arm, "reason": reason}
        return as_result(
            self._do(operations.decide_experiment, experiment=experiment, request=request)
        )

"""The Python API for experiments."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.app.client.arguments import TimestampLike, format_time_arg
from tondo.app.client.calls import OperationClient
from tondo.app.client.display import as_result
from tondo.app.client.lazy_operations import lazy_operations

if TYPE_CHECKING:
    from tondo.app.experiments import operations
    from tondo.app.experiments.results import AdaptedExperiment, DecidedExperiment, ExperimentReport
else:
    operations = lazy_operations("tondo.app.experiments.operations")


class ExperimentMethods(OperationClient):
    """Experiment methods shared by ``Store`` and ``Remote``."""

    def experiment(
        self, name: str, *, until: TimestampLike | None = None, segment: str = ""
    ) -> ExperimentReport:
        """Compares an experiment's arms, after checking that the assignment is valid.

        Args:
            name: The experiment's name.
            until: Use only data before this time. Defaults to now.
            segment: A key or request field to break the results down by.
        """
        options = {"until": format_time_arg(until) or "", "segment": segment}
        return as_result(
            self._run_operation(operations.experiment_report, experiment=name, **options)
        )

    def adapt(self, experiment: str) -> AdaptedExperiment:
        """Shifts an experiment's traffic toward its better-performing arms."""
        return as_result(self._run_operation(operations.adapt_experiment, experiment=experiment))

    def decide(
        self, experiment: str, arm: str, reason: str, *, force: bool = False
    ) -> DecidedExperiment:
        """Ends an experiment and deploys the chosen arm's version.

        Args:
            experiment: The experiment's name.
            arm: The arm whose version should get all traffic.
            reason: The reason, recorded in the audit log.
            force: Deploy the version without its check.
        """
        request = {"arm": arm, "reason": reason, **({"force": True} if force else {})}
        return as_result(
            self._run_operation(
                operations.decide_experiment, experiment=experiment, request=request
            )
        )

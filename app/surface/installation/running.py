"""What runs: deployments, experiments, monitors and alerts."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from tondo.app import operations
from tondo.app.client.arguments import (
    Length,
    Moment,
    json_row,
    length_text,
    time_text,
)
from tondo.app.client.calls import Calls
from tondo.app.client.results import Listing, Result


class Running(Calls):
    """What runs: deployments, experiments, monitors and alerts."""

    def status(self) -> Listing:
        """What should run, what runs, and why they differ."""
        return Listing(self._do(operations.diagnostics.status))

    def home(self) -> Result:
        """What needs attention, service levels, traffic and stream lag."""
        return Result(self._do(operations.overview.home))

    def doctor(self) -> Listing:
        """Checks the installation and suggests fixes."""
        return Listing(self._do(operations.diagnostics.doctor))

    def slo(self, project: str = "") -> Listing:
        """What each deployment promises, what was measured, and the error budget left."""
        return Listing(self._do(operations.running.slo, project=project))

    def alerts(self) -> Listing:
        """The alerts of the last 30 days, the latest first."""
        return Listing(self._do(operations.running.alerts))

    def silence(self, resource: str, length: Length, reason: str = "") -> Result:
        """Delivers no alerts of ``Kind/name`` for a time such as ``2h``; ``0s`` ends that."""
        request = {"resource": resource, "for": length_text(length), "reason": reason}
        return Result(self._do(operations.running.silence, request=request))

    def test_alerts(self) -> None:
        """Sends a test alert to all receivers."""
        self._do(operations.running.test_alerts)

    def logs(self, request_id: str = "", since: Length = "1d") -> Listing:
        """What all processes have logged, the oldest first, or all that is known of a request."""
        return Listing(
            self._do(operations.diagnostics.read_logs, request=request_id, since=length_text(since))
        )

    def rollout(self, deployment: str, order: str = "", *, reason: str = "") -> Result:
        """Shows how a new version takes over, or pauses, resumes, promotes or aborts it.

        The order ``undo`` returns to the version before.
        """
        if not order:
            return Result(self._do(operations.running.rollout, deployment=deployment))
        request = {"order": order, "reason": reason}
        return Result(
            self._do(operations.running.order_rollout, deployment=deployment, request=request)
        )

    def check_rollout(self, deployment: str) -> Result:
        """Compares the outcomes of both versions, and rolls a worse one back."""
        title = f"rollout {deployment}"
        return Result(self._work(operations.running.check_rollout, title, deployment=deployment))

    def check_monitor(self, monitor: str, until: Moment | None = None) -> Result:
        """Compares recent data with the champion's training data."""
        request = {"until": time_text(until)}
        title = f"monitor {monitor}"
        return Result(
            self._work(operations.running.check_monitor, title, monitor=monitor, request=request)
        )

    def quality(
        self,
        family: str,
        *,
        since: Moment | None = None,
        until: Moment | None = None,
        every: Length | None = None,
        within: Length = "7d",
    ) -> Result:
        """Scores each version's logged predictions on outcomes that became known ``within`` a time.

        There is one row for each version and, with ``every``, for each step of time.
        """
        request = {"from": time_text(since), "until": time_text(until)}
        request |= {"every": length_text(every), "within": length_text(within)}
        title = f"quality {family}"
        return Result(self._work(operations.running.quality, title, family=family, request=request))

    def predict(
        self,
        model: str,
        entities: Mapping[str, Any],
        *,
        request: Mapping[str, Any] | None = None,
        explain: bool = False,
    ) -> Result:
        """Gets one prediction from the service, with the model's version and degradation."""
        body = {"entities": json_row("entities", entities), "request": json_row("request", request)}
        return self.ask_model(model, body, explain=explain)

    def ask_model(self, model: str, body: Mapping[str, Any], *, explain: bool = False) -> Result:
        """Sends a request to a served model, in the form of the prediction service."""
        return Result(
            self._do(operations.running.predict, model=model, request=body, explain=explain)
        )

    def explain(self, request_id: str, *, of: str = "") -> Result:
        """What each feature contributed to a served prediction, by default its likeliest class."""
        return Result(self._do(operations.running.explain_prediction, request=request_id, of=of))

    def experiment(self, name: str, *, until: Moment | None = None, segment: str = "") -> Result:
        """Compares the arms of an experiment, after checking that the assignment is sound.

        ``segment`` is a key or request field whose values are compared as well.
        """
        about = {"until": time_text(until) or "", "segment": segment}
        return Result(self._do(operations.running.experiment_report, experiment=name, **about))

    def adapt(self, experiment: str) -> Result:
        """Gives the arms of an experiment that do better a larger share."""
        return Result(self._do(operations.running.adapt_experiment, experiment=experiment))

    def decide(self, experiment: str, arm: str, reason: str) -> Result:
        """Ends an experiment, and deploys the version of one of its arms."""
        request = {"arm": arm, "reason": reason}
        return Result(
            self._do(operations.running.decide_experiment, experiment=experiment, request=request)
        )

    def example(self, model: str) -> Result:
        """A request to a served model, with keys and fields from its training set."""
        return Result(self._do(operations.running.example, model=model))

    def next(self) -> Result:
        """The next ``command`` on the way from data to a prediction; empty if there is none."""
        return Result(self._do(operations.diagnostics.next_step))

"""The Python API for rollouts and served models."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Literal, overload

from tondo.app.client.arguments import json_row
from tondo.app.client.calls import Calls
from tondo.app.client.display import as_result
from tondo.features.system.lazy import lazy_module

if TYPE_CHECKING:
    from tondo.app.deployments import operations
    from tondo.app.deployments.results import (
        PredictionExample,
        PredictionExplanation,
        RolloutOutcomes,
        RolloutStatus,
        UndoneRollout,
    )
    from tondo.serving.results import PredictionResponse
else:
    operations = lazy_module("tondo.app.deployments.operations")


class DeploymentMethods(Calls):
    """The methods of ``Store`` and ``Remote`` for rollouts and served models."""

    @overload
    def rollout(
        self, deployment: str, order: Literal["undo"], *, reason: str = ""
    ) -> UndoneRollout: ...

    @overload
    def rollout(
        self,
        deployment: str,
        order: Literal["", "pause", "resume", "promote", "abort"] = "",
        *,
        reason: str = "",
    ) -> RolloutStatus: ...

    @overload
    def rollout(
        self, deployment: str, order: str, *, reason: str = ""
    ) -> RolloutStatus | UndoneRollout: ...

    def rollout(
        self, deployment: str, order: str = "", *, reason: str = ""
    ) -> RolloutStatus | UndoneRollout:
        """Shows how a new version takes over, or pauses, resumes, promotes or aborts it.

        The order ``undo`` returns to the version before.
        """
        if not order:
            return as_result(self._do(operations.rollout, deployment=deployment))
        request = {"order": order, "reason": reason}
        return as_result(self._do(operations.order_rollout, deployment=deployment, request=request))

    def check_rollout(self, deployment: str) -> RolloutOutcomes:
        """Compares the outcomes of both versions, and rolls a worse one back."""
        title = f"rollout {deployment}"
        return as_result(self._work(operations.check_rollout, title, deployment=deployment))

    def predict(
        self,
        model: str,
        entities: Mapping[str, Any],
        *,
        request: Mapping[str, Any] | None = None,
        explain: bool = False,
    ) -> PredictionResponse:
        """Gets one prediction from the service, with the model's version and degradation."""
        body = {"entities": json_row("entities", entities), "request": json_row("request", request)}
        return self.ask_model(model, body, explain=explain)

    def ask_model(
        self, model: str, body: Mapping[str, Any], *, explain: bool = False
    ) -> PredictionResponse:
        """Sends a request to a served model, in the form of the prediction service."""
        return as_result(self._do(operations.predict, model=model, request=body, explain=explain))

    def explain(self, request_id: str, *, of: str = "") -> PredictionExplanation:
        """What each feature contributed to a served prediction, by default its likeliest class."""
        return as_result(self._do(operations.explain_prediction, request=request_id, of=of))

    def example(self, model: str) -> PredictionExample:
        """A request to a served model, with keys and fields from its training set."""
        return as_result(self._do(operations.example, model=model))

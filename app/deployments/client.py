"""The Python API for rollouts and served models."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from tondo.app.client.arguments import json_row
from tondo.app.client.calls import Calls
from tondo.app.client.results import Result
from tondo.features.system.lazy import lazy_module

if TYPE_CHECKING:
    from tondo.app.deployments import operations
else:
    operations = lazy_module("tondo.app.deployments.operations")


class DeploymentMethods(Calls):
    """The methods of ``Store`` and ``Remote`` for rollouts and served models."""

    def rollout(self, deployment: str, order: str = "", *, reason: str = "") -> Result:
        """Shows how a new version takes over, or pauses, resumes, promotes or aborts it.

        The order ``undo`` returns to the version before.
        """
        if not order:
            return Result(self._do(operations.rollout, deployment=deployment))
        request = {"order": order, "reason": reason}
        return Result(self._do(operations.order_rollout, deployment=deployment, request=request))

    def check_rollout(self, deployment: str) -> Result:
        """Compares the outcomes of both versions, and rolls a worse one back."""
        title = f"rollout {deployment}"
        return Result(self._work(operations.check_rollout, title, deployment=deployment))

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
        return Result(self._do(operations.predict, model=model, request=body, explain=explain))

    def explain(self, request_id: str, *, of: str = "") -> Result:
        """What each feature contributed to a served prediction, by default its likeliest class."""
        return Result(self._do(operations.explain_prediction, request=request_id, of=of))

    def example(self, model: str) -> Result:
        """A request to a served model, with keys and fields from its training set."""
        return Result(self._do(operations.example, model=model))

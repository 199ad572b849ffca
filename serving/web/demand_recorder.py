"""Records the HTTP requests that wake a model's dedicated replicas, or keep them running."""

from __future__ import annotations

from tondo.features.errors import TondoError
from tondo.serving.capacity.demand import Demand
from tondo.serving.handler import RequestHandler
from tondo.serving.inputs.call import Call, Response
from tondo.serving.inputs.policy import NO_POLICIES
from tondo.serving.web.shell import FastPathApp, Receive, Scope, Send

_MODEL_PATHS = ("/v1/models/", "/v2/models/")
"""The paths that HAProxy routes to dedicated replicas. Those with a tier's prefix never are."""


class DemandRecorder:
    """Wraps an application, and records authorized predictions of models that scale to zero."""

    def __init__(self, app: FastPathApp, handler: RequestHandler, demand: Demand) -> None:
        self._app, self._handler, self._demand = app, handler, demand
        self._policies = NO_POLICIES
        self._models: set[str] = set()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handles one ASGI connection."""
        if scope.get("method") == "POST" and (
            model := self._demanded_model(Call(scope["path"], dict(scope["headers"])))
        ):
            with self._demand.hold(model):
                await self._app(scope, receive, send)
        else:
            await self._app(scope, receive, send)

    def at_once(self, call: Call) -> Response | None:
        """Serves a short request inline, or returns None if it needs the ASGI path."""
        if model := self._demanded_model(call):
            self._demand.record(model)
        return self._app.at_once(call)

    def _demanded_model(self, call: Call) -> str | None:
        if (policies := self._handler.predictor.policies) is not self._policies:
            self._policies = policies
            self._models = {name for name, policy in policies.items() if policy.scales_to_zero}
        if not self._models or not call.path.startswith(_MODEL_PATHS):
            return None
        if (model := call.path.split("/")[3]) not in self._models:
            return None
        try:
            self._handler.check_key(call)
        except TondoError:
            return None
        return model

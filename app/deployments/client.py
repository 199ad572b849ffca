"""The Python API for rollouts and served models."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Literal, cast, overload

from tondo.app.client.arguments import DurationLike, family_name, format_durations_arg, to_json_row
from tondo.app.client.calls import OperationClient
from tondo.app.client.display import as_result
from tondo.app.client.lazy_operations import lazy_operations
from tondo.app.errors import BadInput, NotFound
from tondo.features.values.naming import short_name

if TYPE_CHECKING:
    from tondo.app.deployments import operations
    from tondo.app.deployments.results import (
        PredictionExample,
        PredictionExplanation,
        RolloutOutcomes,
        RolloutStatus,
        UndoneRollout,
    )
    from tondo.app.resources.client import ResourceMethods
    from tondo.serving.results import PredictionResponse
    from tondo.training.canvas import CanvasModel
else:
    operations = lazy_operations("tondo.app.deployments.operations")


class DeploymentMethods(OperationClient):
    """Rollout and prediction methods shared by ``Store`` and ``Remote``."""

    @overload
    def rollout(
        self,
        deployment: str,
        order: Literal["undo"],
        *,
        reason: str = "",
        from_version: int | None = None,
        to_version: int | None = None,
    ) -> UndoneRollout: ...

    @overload
    def rollout(
        self,
        deployment: str,
        order: Literal["", "pause", "resume", "promote", "abort"] = "",
        *,
        reason: str = "",
        force: bool = False,
    ) -> RolloutStatus: ...

    @overload
    def rollout(
        self,
        deployment: str,
        order: str,
        *,
        reason: str = "",
        from_version: int | None = None,
        to_version: int | None = None,
        force: bool = False,
    ) -> RolloutStatus | UndoneRollout: ...

    def rollout(
        self,
        deployment: str,
        order: str = "",
        *,
        reason: str = "",
        from_version: int | None = None,
        to_version: int | None = None,
        force: bool = False,
    ) -> RolloutStatus | UndoneRollout:
        """Returns a rollout's status, or controls the rollout.

        Args:
            deployment: The deployment's name. For ``undo``, it can also be an adapter's.
            order: ``pause``, ``resume``, ``promote``, ``abort``, or ``undo`` to return to the
                previous version, which is safe to repeat. Omit it to get the status.
            reason: The reason, for the audit log. Required for all actions except ``resume``.
            from_version: The version to undo. It is an error if a newer one has taken over.
            to_version: The earlier version that ``undo`` returns to.
            force: With ``promote``, start the rollout of a version that is held.
        """
        if not order:
            return as_result(self._run_operation(operations.rollout, deployment=deployment))
        versions = {"from": from_version, "to": to_version}
        body = {"reason": reason, **{key: v for key, v in versions.items() if v is not None}}
        if order == "undo" and self._is_adapter(deployment):
            undo = operations.undo_adapter
            return as_result(self._run_operation(undo, adapter=deployment, request=body))
        request = {"order": order, **body, **({"force": True} if force else {})}
        return as_result(
            self._run_operation(operations.order_rollout, deployment=deployment, request=request)
        )

    def _is_adapter(self, name: str) -> bool:
        """Whether an adapter has this name, and no deployment does."""
        return self._has_resource("Adapter", name) and not self._has_resource("Deployment", name)

    def _has_resource(self, kind: str, name: str) -> bool:
        client = cast("ResourceMethods", self)  # every client has both groups of methods
        # The list comes first, because a lookup that finds nothing is audited as a refusal.
        with suppress(NotFound, BadInput):  # an older platform does not know adapters
            listed_names = {short_name(row["metadata"]["name"]) for row in client.resources(kind)}
            return short_name(name) in listed_names and bool(client.resource(kind, name))
        return False

    def check_rollout(self, deployment: str) -> RolloutOutcomes:
        """Compares both versions on ground truth and rolls back the candidate if it is worse."""
        title = f"rollout {deployment}"
        return as_result(
            self._run_long_operation(operations.check_rollout, title, deployment=deployment)
        )

    def predict(
        self,
        model: str | CanvasModel,
        entities: Mapping[str, Any] | None = None,
        *,
        request: Mapping[str, Any] | None = None,
        k: int | None = None,
        horizons: Sequence[DurationLike] = (),
        explain: bool = False,
    ) -> PredictionResponse:
        """Returns one online prediction, with the model version and degradation level.

        Args:
            model: The name under which the model is served, by default its family's.
            entities: The entity keys, such as ``{"carrier": "UA"}``.
            request: The values of the request fields, if the model has any.
            k: The number of items to recommend, for a model with candidates. The result then
                has ``items``, best first, and their scores.
            horizons: How far ahead to forecast, such as ``["1d", "7d"]``. The result has a
                prediction for each, and its time in ``forecast_times``.
            explain: Whether to include where each feature value came from.
        """
        body = {
            "entities": to_json_row("entities", entities),
            "request": to_json_row("request", request),
            **({} if k is None else to_json_row("arguments", {"k": k})),
            **({"horizons": format_durations_arg(horizons)} if horizons else {}),
        }
        return self.predict_raw(model, body, explain=explain)

    def predict_raw(
        self, model: str | CanvasModel, body: Mapping[str, Any], *, explain: bool = False
    ) -> PredictionResponse:
        """Sends a raw request to a served model.

        Args:
            model: The name under which the model is served, by default its family's.
            body: The JSON body, in the prediction service's format.
            explain: Whether to include where each feature value came from.
        """
        return as_result(
            self._run_operation(
                operations.predict, model=family_name(model), request=body, explain=explain
            )
        )

    def explain(self, request_id: str, *, of: str = "") -> PredictionExplanation:
        """Returns each feature's contribution to a served prediction.

        Args:
            request_id: The response's ``request_id``. Append ``/N`` to select row N (zero-based).
            of: The class, target or quantile to explain. Defaults to the most likely class,
                or to the first output.
        """
        return as_result(
            self._run_operation(operations.explain_prediction, request=request_id, of=of)
        )

    def example(self, model: str | CanvasModel) -> PredictionExample:
        """Returns an example request for a served model, taken from its training set."""
        return as_result(self._run_operation(operations.example, model=family_name(model)))

"""The Python API for rollouts and served models."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Literal, cast, overload

from tondo.app.client.arguments import (
    DurationLike,
    format_durations_arg,
    has_frame,
    to_json_row,
)
from tondo.app.client.calls import Client
from tondo.app.client.display import as_result
from tondo.app.errors import BadInput, NotFound
from tondo.features.values.naming import short_name

if TYPE_CHECKING:
    from tondo.app.client.methods import UndoAdapterOptions
    from tondo.app.client.store import Store
    from tondo.app.serving.deployments.results import (
        RolloutStatus,
        UndoneRollout,
    )
    from tondo.serving.results import PredictionResponse
    from tondo.training.canvas import CanvasModel


class DeploymentMethods(Client):
    """Rollout and prediction methods of ``Store``."""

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
            return as_result(self._rollout_status(deployment))
        undo: UndoAdapterOptions = {
            "reason": reason,
            "from_version": from_version,
            "to_version": to_version,
        }
        if order == "undo" and self._is_adapter(deployment):
            return as_result(self._undo_adapter(deployment, **undo))
        return as_result(self._order_rollout(deployment, cast(Any, order), force=force, **undo))

    def _is_adapter(self, name: str) -> bool:
        """Whether an adapter has this name, and no deployment does."""
        return self._has_resource("Adapter", name) and not self._has_resource("Deployment", name)

    def _has_resource(self, kind: str, name: str) -> bool:
        # The list comes first, because a lookup that finds nothing is audited as a refusal.
        with suppress(NotFound, BadInput):
            listed_names = {
                short_name(row["metadata"]["name"]) for row in cast("Store", self).resources(kind)
            }
            return short_name(name) in listed_names and bool(self.resource(kind, name))
        return False

    def predict(
        self,
        model: str | CanvasModel,
        entities: Any = None,
        *,
        request: Any = None,
        k: int | None = None,
        horizons: Sequence[DurationLike] = (),
        explain: bool = False,
    ) -> PredictionResponse:
        """Returns one online prediction per row, with the model version and degradation level.

        Args:
            model: The name under which the model is served, by default its family's.
            entities: The entity keys, such as ``{"carrier": "UA"}``, or a frame with a column for
                each key and request field.
            request: The values of the request fields. With a frame, they apply to every row.
            k: The number of items to recommend, for a model with candidates. The result then
                has ``items``, best first, and their scores.
            horizons: How far ahead to forecast, such as ``["1d", "7d"]``. The result has a
                prediction for each, and its time in ``forecast_times``.
            explain: Whether to include where each feature value came from.
        """
        if k is None and not horizons and has_frame(entities, request):
            return self._predict_frame(model, entities, request, explain)
        body = {
            "entities": to_json_row("entities", entities),
            "request": to_json_row("request", request),
            **({} if k is None else to_json_row("arguments", {"k": k})),
            **({"horizons": format_durations_arg(horizons)} if horizons else {}),
        }
        return self.predict_raw(model, body, explain=explain)

    def _predict_frame(
        self, model: str | CanvasModel, entities: Any, request: Any, explain: bool
    ) -> PredictionResponse:
        from tondo.app.client.frame_requests import (
            FrameReader,
            collect_frames,
            merge_responses,
            split_rows,
        )

        entities, request = collect_frames(entities, request)
        reader = FrameReader(self._model_inputs(model))
        responses = [
            self.predict_raw(model, {"rows": rows}, explain=explain)
            for rows in split_rows(reader.rows(entities, request))
        ]
        if not responses:
            raise BadInput("the table has no rows", "Pass at least one row.")
        response = merge_responses(responses)
        origins = [(each, row) for each in responses for row in range(len(each["predictions"]))]
        response["request_ids"] = [
            f"{each['request_id']}/{row}" if row else each["request_id"] for each, row in origins
        ]
        response["versions"] = [each["model"]["version"] for each, _ in origins]
        if reason := reader.other_times_reason(entities, request, "store.predict_rows"):
            response["degradation"] = reader.as_stale(response["degradation"], reason)
        return as_result(response)

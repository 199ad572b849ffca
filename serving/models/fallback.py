"""Falls back to another served model, or to a constant, when a model fails."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

from tondo.features.errors import BadInput, DeadlinePassed, Unavailable
from tondo.features.system.deadline import current_deadline
from tondo.serving.errors import DidNotLoad, ServingError, UnknownModel
from tondo.serving.inputs.body import Request, Row, read_request
from tondo.serving.inputs.degradation import Degradation, has_no_features
from tondo.serving.inputs.plan import RequestShape
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import NotLoaded
from tondo.serving.models.model import Check, LoadedModel, ScoreResult, Version

CONSTANT = "constant"
NO_FALLBACK_ERRORS = (BadInput, DeadlinePassed, NotLoaded)
"""Errors that do not trigger a fallback."""
_log = logging.getLogger("tondo.serving")
FindModel = Callable[[str], LoadedModel]
Rows = Sequence[dict[str, object]]
Score = Callable[[str, Check | None, Callable[..., ScoreResult], Rows, int], ScoreResult]
"""Calls a function of the named model, unless its check has suspended it."""


class NoFeatures(ServingError, Unavailable):
    """No store answered and the features have no defaults, so the model could only guess."""


@dataclass(frozen=True, slots=True)
class FallbackAnswer:
    """The answer of a fallback. ``model`` is None for the constant."""

    version: Version
    scored: ScoreResult
    model: LoadedModel | None = None
    rows: Rows = ()
    q: int = 0


def predict_with_fallback(
    find: FindModel,
    score: Score,
    policy: ServingPolicy | None,
    body: object,
    error: Exception,
    now: int,
) -> FallbackAnswer | None:
    """The fallback's answer for a model that raised ``error``, or None if there is none.

    No fallback answers an invalid request or one whose deadline has passed. The fallback of a
    fallback is not used. Raises BadInput if the body is invalid, and NotLoaded if the fallback is
    not in memory.
    """
    if policy is None or isinstance(error, NO_FALLBACK_ERRORS):
        return None
    request, reason = read_request(body), _reason(policy, error)
    result = (
        _try_fallback_model(find, score, policy, request, reason, now) if policy.fallback else None
    )
    if result is None and policy.constant is not None:
        return _constant(policy, policy.constant, len(request.rows), reason)
    return result


def fallback_constant(policy: ServingPolicy | None, error: Exception) -> ScoreResult | None:
    """The constant for one row. Other models cannot use features that the client supplied."""
    if policy is None or policy.constant is None or isinstance(error, NO_FALLBACK_ERRORS):
        return None
    return _constant(policy, policy.constant, 1, _reason(policy, error)).scored


def _try_fallback_model(
    find: FindModel, score: Score, policy: ServingPolicy, request: Request, reason: str, now: int
) -> FallbackAnswer | None:
    try:
        model = find(policy.fallback)
        rows = model.plan.rows(restrict_request(request, model.plan))
        q = model.plan.time(request, now)
        current_deadline().check()
        scored = score(policy.fallback, model.check, model.score, rows, q)
    except NO_FALLBACK_ERRORS:
        raise
    except Unavailable:
        return None
    except Exception as error:
        _log.error("fallback failed", exc_info=error, extra={"model": policy.fallback})
        return None
    if has_no_features(scored.served):
        return None
    degradation = replace(scored.degradation, level=4, fallback=policy.fallback, reason=reason)
    return FallbackAnswer(model.version, scored._replace(degradation=degradation), model, rows, q)


def _constant(policy: ServingPolicy, constant: float, rows: int, reason: str) -> FallbackAnswer:
    """The constant for all rows. Its version is 0, because no model answered."""
    degradation = Degradation(4, {}, CONSTANT, reason)
    version = Version(policy.family or policy.model, 0, "fallback")
    return FallbackAnswer(version, ScoreResult([constant] * rows, [], degradation))


def _reason(policy: ServingPolicy, error: Exception) -> str:
    """One of a few fixed reasons why the model did not answer. Unexpected errors are logged."""
    if isinstance(error, NoFeatures):
        return "no features"
    if isinstance(error, UnknownModel | DidNotLoad):
        return "not loaded"
    if isinstance(error, Unavailable):
        return "unavailable"
    _log.error("model failed", exc_info=error, extra={"model": policy.model})
    return "failed"


def restrict_request(request: Request, plan: RequestShape) -> Request:
    """The request with only the keys and fields that another model reads."""
    keys, fields = {key.name for key in plan.keys}, {field.name for field in plan.fields}
    rows = (Row(_only(row.entities, keys), _only(row.request, fields)) for row in request.rows)
    return request._replace(rows=tuple(rows))


def _only(values: Mapping[str, object], names: set[str]) -> dict[str, object]:
    return {name: value for name, value in values.items() if name in names}

"""Falls back to another served model, or to a constant, when a model fails."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from tondo.features.errors import BadInput, DeadlinePassed, Unavailable
from tondo.features.system.deadline import current_deadline
from tondo.serving.errors import (
    DidNotLoad,
    ForwardQueueFull,
    ForwardTimeout,
    ModelQueueFull,
    ServingError,
    UnknownExclusions,
    UnknownModel,
)
from tondo.serving.inputs.body import Request, Row, read_request
from tondo.serving.inputs.degradation import Degradation, has_no_features
from tondo.serving.inputs.plan import RequestShape
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import NotLoaded
from tondo.serving.models.model import HealthProbe, LoadedModel, RespondingVersion, ScoreResult

CONSTANT_FALLBACK = "constant"
NO_FALLBACK_ERRORS = (BadInput, DeadlinePassed, ModelQueueFull, NotLoaded, UnknownExclusions)
"""Errors that do not trigger a fallback, other than ``_FORWARDING_ERRORS``."""
_FORWARDING_ERRORS = (ForwardQueueFull, ForwardTimeout)
_log = logging.getLogger("tondo.serving")
FindModel = Callable[[str], LoadedModel]
Rows = Sequence[dict[str, object]]
ScoreFunction = Callable[
    [str, HealthProbe | None, Callable[..., ScoreResult], Rows, int], ScoreResult
]
"""Calls a function of the named model, unless its check has suspended it."""


class NoFeatures(ServingError, Unavailable):
    """All store reads failed and the features have no defaults, or failures left no candidates."""


@dataclass(frozen=True, slots=True)
class FallbackPrediction:
    """A fallback's prediction. ``model`` is None if the fallback is a constant."""

    version: RespondingVersion
    scored: ScoreResult
    model: LoadedModel | None = None
    rows: Rows = ()
    q: int = 0


def predict_with_fallback(
    find_model: FindModel,
    score: ScoreFunction,
    policy: ServingPolicy | None,
    body: object,
    error: Exception,
    now: int,
) -> FallbackPrediction | None:
    """Predicts with the fallback of a model that raised ``error``, or returns None.

    Invalid and timed-out requests do not fall back, and fallbacks are not chained. Raises BadInput
    if the body is invalid, and NotLoaded if the fallback is not in memory.
    """
    if policy is None or not _allows_fallback(error):
        return None
    request, reason = read_request(body), _classify_failure(policy, error)
    result = (
        _try_fallback_model(find_model, score, policy, request, reason, now)
        if policy.fallback
        else None
    )
    if result is None and policy.constant is not None and not request.k:
        return _constant_prediction(policy, policy.constant, len(request.rows), reason)
    return result


def fallback_constant(policy: ServingPolicy | None, error: Exception) -> ScoreResult | None:
    """Returns the fallback constant as a one-row result, or None if it does not apply."""
    if policy is None or policy.constant is None or not _allows_fallback(error):
        return None
    return _constant_prediction(policy, policy.constant, 1, _classify_failure(policy, error)).scored


def _allows_fallback(error: Exception) -> bool:
    return isinstance(error, _FORWARDING_ERRORS) or not isinstance(error, NO_FALLBACK_ERRORS)


def _try_fallback_model(
    find_model: FindModel,
    score: ScoreFunction,
    policy: ServingPolicy,
    request: Request,
    reason: str,
    now: int,
) -> FallbackPrediction | None:
    try:
        model = find_model(policy.fallback)
        if request.k and model.recommender is None:
            return None
        shape, score_rows = model.for_request(request.k)
        rows, query_time = shape.read(restrict_request(request, shape), now)
        if request.k:
            excluded = _excluded_items(find_model, policy, request, now)
            score_rows = partial(score_rows, also_exclude=excluded)
        current_deadline().check()
        result = score(policy.fallback, model.check, score_rows, rows, query_time)
    except _FORWARDING_ERRORS:
        return None
    except NO_FALLBACK_ERRORS:
        raise
    except Unavailable:
        return None
    except Exception as error:
        _log.error("fallback failed", exc_info=error, extra={"model": policy.fallback})
        return None
    if has_no_features(result.served):
        return None
    degradation = replace(result.degradation, level=4, fallback=policy.fallback, reason=reason)
    return FallbackPrediction(
        model.version, replace(result, degradation=degradation), model, rows, query_time
    )


def _excluded_items(
    find_model: FindModel, policy: ServingPolicy, request: Request, now: int
) -> list[object]:
    """Returns the items that the failed model excludes, which its fallback may not know of."""
    try:
        recommender = find_model(policy.model).recommender
    except (UnknownModel, Unavailable):  # without its package, its lists are unknown
        return []
    if recommender is None or not recommender.plan.exclude:
        return []
    return recommender.excluded_items(*recommender.shape.read(request, now))


def _constant_prediction(
    policy: ServingPolicy, constant: float, row_count: int, reason: str
) -> FallbackPrediction:
    """Returns the fallback constant for every row, labeled as version 0."""
    degradation = Degradation(4, {}, CONSTANT_FALLBACK, reason)
    version = RespondingVersion(policy.family or policy.model, 0, "fallback")
    return FallbackPrediction(version, ScoreResult([constant] * row_count, [], degradation))


def _classify_failure(policy: ServingPolicy, error: Exception) -> str:
    """Maps an error to a fallback reason, and logs unexpected errors."""
    if isinstance(error, NoFeatures):
        return "no features"
    if isinstance(error, UnknownModel | DidNotLoad):
        return "not loaded"
    if isinstance(error, Unavailable):
        return "unavailable"
    _log.error("model failed", exc_info=error, extra={"model": policy.model})
    return "failed"


def restrict_request(request: Request, plan: RequestShape) -> Request:
    """Drops the entity keys and request fields that ``plan`` does not use.

    A key of one model may be a request field of another, such as its event id.
    """
    keys, fields = {key.name for key in plan.keys}, {field.name for field in plan.fields}
    fields |= {key.name for key in plan.shared}
    rows = (
        Row(_select_keys(row.entities, keys), _select_keys({**row.entities, **row.request}, fields))
        for row in request.rows
    )
    return request._replace(rows=tuple(rows))


def _select_keys(values: Mapping[str, object], names: set[str]) -> dict[str, object]:
    return {name: value for name, value in values.items() if name in names}

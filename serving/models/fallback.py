"""Falls back to another served model, or to a constant, when a model fails."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache, partial

import orjson

from tondo.features.errors import BadInput, DeadlinePassed, Unavailable
from tondo.features.online.blocks import NO_ROWS, ServedBlock
from tondo.features.online.served import Served
from tondo.features.system.deadline import current_deadline
from tondo.serving.errors import (
    CannotLog,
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
from tondo.serving.inputs.fields import compile_field
from tondo.serving.inputs.plan import RequestShape
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import NotLoaded
from tondo.serving.models.model import (
    CONSTANT_ARM,
    HealthProbe,
    LoadedModel,
    RespondingVersion,
    ScoreResult,
)

CONSTANT_FALLBACK = "constant"
NO_FALLBACK_ERRORS = (
    BadInput,
    CannotLog,
    DeadlinePassed,
    ModelQueueFull,
    NotLoaded,
    UnknownExclusions,
)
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
    """A fallback's prediction. ``rows`` have the keys and fields of ``plan``."""

    version: RespondingVersion
    scored: ScoreResult
    plan: RequestShape
    rows: Rows
    q: int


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
        return _constant_prediction(find_model, policy, request, reason, now)
    return result


def fallback_constant(policy: ServingPolicy | None, error: Exception) -> ScoreResult | None:
    """Returns the fallback constant as a one-row result, or None if it does not apply."""
    if policy is None or policy.constant is None or not _allows_fallback(error):
        return None
    return _constant_result(policy, _classify_failure(policy, error), 1)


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
        model.version, replace(result, degradation=degradation), model.plan, rows, query_time
    )


def _excluded_items(
    find_model: FindModel, policy: ServingPolicy, request: Request, now: int
) -> list[object]:
    """Returns the items that the failed model excludes, which its fallback may not know of."""
    try:
        recommender = find_model(policy.model).recommender
    except UnknownModel, Unavailable:  # without its package, its lists are unknown
        return []
    if recommender is None or not recommender.plan.exclude:
        return []
    return recommender.excluded_items(*recommender.shape.read(request, now))


def _constant_prediction(
    find_model: FindModel, policy: ServingPolicy, request: Request, reason: str, now: int
) -> FallbackPrediction:
    """Returns the fallback constant for every row, with errors as the features for the log."""
    try:
        plan = find_model(policy.model).plan
    except UnknownModel, Unavailable:
        plan, rows, query_time = *_unchecked_rows(request), now
    else:
        rows, query_time = plan.read(request, now)
    width = len(plan.outputs)
    served = Served([None] * width, ["error"] * width, ["none"] * width, {}, query_time)
    block = ServedBlock.from_rows([served] * len(rows))
    result = replace(_constant_result(policy, reason, len(rows)), served=block)
    version = _constant_version(policy.family or policy.model)
    return FallbackPrediction(version, result, plan, rows, query_time)


def _constant_result(policy: ServingPolicy, reason: str, count: int) -> ScoreResult:
    degradation = Degradation(4, {}, CONSTANT_FALLBACK, reason)
    return ScoreResult([policy.constant] * count, NO_ROWS, degradation)


def _unchecked_rows(request: Request) -> tuple[RequestShape, list[dict[str, object]]]:
    """Returns a request as it was sent, for a model whose inputs are unknown."""
    keys = sorted({name for row in request.rows for name in row.entities})
    fields = sorted({name for row in request.rows for name in row.request})
    empty_row = dict.fromkeys((*keys, *fields))
    rows = [{**empty_row, **row.request, **row.entities} for row in request.rows]
    content = orjson.dumps(rows, default=str, option=orjson.OPT_SERIALIZE_NUMPY)
    return _unchecked_shape(tuple(keys), tuple(fields)), orjson.loads(content)


# The log writes a file for each object of these two, so they are reused.
@lru_cache(64)
def _unchecked_shape(*groups: tuple[str, ...]) -> RequestShape:
    keys, fields = (tuple(compile_field(name, "str") for name in names) for names in groups)
    return RequestShape("", keys, fields, (), (), (), frozenset(), replay=False)


@lru_cache(1_024)
def _constant_version(family: str) -> RespondingVersion:
    return RespondingVersion(family, 0, CONSTANT_ARM)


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

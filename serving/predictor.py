"""Serves prediction and feature requests, independently of the protocol."""

from __future__ import annotations

import asyncio
import copy
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from contextvars import copy_context
from dataclasses import dataclass, field
from functools import partial
from time import perf_counter_ns
from typing import Any, Protocol

import numpy as np
from numpy.typing import NDArray

from tondo.features.durations import HOUR
from tondo.features.errors import NotFound, Unavailable
from tondo.features.online.blocks import BlockReader, ServedBlock
from tondo.features.online.served import Served
from tondo.features.system import fibers
from tondo.features.system.clock import Clock
from tondo.features.system.deadline import current_deadline
from tondo.serving.arms.split import CURRENT_ARM, SHADOW, strip_arm_suffix
from tondo.serving.arms.trial import ActiveSplit
from tondo.serving.callers import CALLER
from tondo.serving.capacity.cpu_affinity import unpin_thread
from tondo.serving.errors import DidNotLoad, UnknownModel
from tondo.serving.inference.tensor_use import TensorUse
from tondo.serving.inputs.body import Request, read_k, read_request
from tondo.serving.inputs.degradation import compute_degradation, has_no_features
from tondo.serving.inputs.fields import suggest_names
from tondo.serving.inputs.plan import RequestShape, provenance
from tondo.serving.inputs.policy import NO_POLICIES, Policies
from tondo.serving.lease import Lease
from tondo.serving.logs import REQUEST_ID
from tondo.serving.models.cache import ModelCache, load_within_deadline
from tondo.serving.models.chain import Chain, ChainPart, ChainRun
from tondo.serving.models.desired import DesiredModel, NeedsThread, NotLoaded
from tondo.serving.models.fallback import (
    FallbackPrediction,
    NoFeatures,
    fallback_constant,
    predict_with_fallback,
    restrict_request,
)
from tondo.serving.models.fallback_counts import FallbackCounts
from tondo.serving.models.forwarding import Forwarder
from tondo.serving.models.model import (
    CONSTANT_ARM,
    HealthProbe,
    LoadedModel,
    Recommendation,
    RespondingVersion,
    ScoreResult,
    with_arm,
)
from tondo.serving.models.suspension import ModelCircuitBreaker
from tondo.serving.monitoring.metrics import NullMetrics
from tondo.serving.prediction_logs.buffer import NullPredictionLog
from tondo.serving.prediction_logs.records import PredictionEntry
from tondo.serving.reads import ReadCounter

RetainedModels = Mapping[str, LoadedModel | Unavailable]
"""The models loaded for one request, or their load errors, by cache key."""

Explain = bool | Callable[[RequestShape], bool]
"""Whether a prediction includes its features' values. That can depend on which model answers."""


class PredictionLog(Protocol):
    """Logs predictions."""

    def record(self, entry: PredictionEntry) -> None:
        """Queues a prediction for the lake. Raises CannotLog, and then it must not be returned."""
        ...


class Metrics(Protocol):
    """Counts requests and feature states."""

    def answered(self, route: str, status: int, latency_us: float) -> None:
        """Records a completed request's status and latency."""
        ...

    def states(self, states: list[str]) -> None:
        """Records the states of served features."""
        ...

    def count(self, name: str, **labels: str) -> None:
        """Counts a rare event. Labels must have low cardinality."""
        ...


@dataclass(frozen=True, slots=True)
class OnlineFeatures:
    """A feature service that can be read without a model."""

    plan: RequestShape
    reader: BlockReader


@dataclass(frozen=True, slots=True)
class Loaded:
    """An immutable snapshot of the models and feature services that a replica serves.

    The models are not necessarily in memory. ``refused`` lists models that failed to load.
    ``trials`` contains the active traffic splits by model.
    """

    models: Mapping[str, DesiredModel]
    services: Mapping[str, OnlineFeatures]
    refused: frozenset[str] = frozenset()
    trials: Mapping[str, ActiveSplit] = field(default_factory=dict)


NOTHING_LOADED = Loaded({}, {})
_SUBPROCESS_WAIT_POOL = ThreadPoolExecutor(
    64, thread_name_prefix="tondo:apart", initializer=unpin_thread
)
"""Threads that wait for models running in other processes. They use almost no CPU."""
_SLOW_CALL_US = 50_000
"""The latency (µs) below which a call is never checked for lateness."""


class Predictor:
    """Serves prediction and online feature requests.

    ``swap`` replaces the served models; in-flight requests keep the versions they started with.
    ``degraded`` counts degraded responses per model. If ``reads`` is set, it counts the responses
    that have feature values, and predictions are logged with their caller. Outside the platform,
    a ``lease`` limits for how long requests are accepted.

    Synchronous methods raise NotLoaded rather than wait for a model to load. The ``answered``
    wrapper loads the model and retries. ``may_wait`` is true only in threads that may block on a
    model subprocess.
    """

    def __init__(
        self, clock: Clock, log: PredictionLog, metrics: Metrics, models: ModelCache
    ) -> None:
        self.clock = clock
        self._log = log
        self._metrics = metrics
        self._is_observed = type(log) is not NullPredictionLog or type(metrics) is not NullMetrics
        self._models = models
        self._retained_models: RetainedModels = {}
        self._loaded = NOTHING_LOADED
        self._chains: dict[str, Chain] = {}
        self._circuit_breaker = ModelCircuitBreaker(clock, NO_POLICIES)
        self.policies: Policies = NO_POLICIES
        self.forwarder: Forwarder | None = None
        self._forwarded_models = NO_POLICIES
        self.may_wait = False
        self.reads: ReadCounter | None = None
        self.lease: Lease | None = None
        self.degraded = Counter[str]()
        self.tensor_use = TensorUse(clock)
        self.fallback_counts = FallbackCounts()

    @property
    def loaded(self) -> Loaded:
        """The models and feature services currently served."""
        return self._loaded

    def swap(self, loaded: Loaded, policies: Policies = NO_POLICIES) -> None:
        """Replaces the served models and services, starting with the next request."""
        old_models, new_models = self._loaded.models, loaded.models
        if self.forwarder is not None:
            self._forwarded_models = self.forwarder.select({*old_models, *new_models}, policies)
        self._loaded, self.policies, self._chains = loaded, policies, {}
        self._circuit_breaker = self._circuit_breaker.with_policies(
            policies,
            lambda name: (
                name in old_models
                and name in new_models
                and old_models[name].key == new_models[name].key
            ),
        )

    def predict(
        self, name: str, body: object, request_id: str, *, explain: Explain = False
    ) -> dict[str, object]:
        """Returns predictions for a native request, using the fallback if the model fails.

        Raises UnknownModel, NotLoaded, and BadInput with the reason if the body is invalid.
        """
        loaded_state = self._loaded
        desired_model, trial = loaded_state.models.get(name), loaded_state.trials.get(name)
        if desired_model is None and (chain := self.chain(name)) is not None:
            return self.snapshot()._predict_chain(chain, read_request(body), request_id)
        try:
            desired_model = desired_model or self._served_version(name)  # which raises the reason
            if trial is not None:
                response = self._predict_with_trial(trial, desired_model, body, request_id, explain)
            else:
                response = self._predict_with_model(desired_model, body, request_id, explain)
        except Exception as error:
            return self.fall_back(name, body, error, request_id, explain)
        self.fallback_counts.by_model[name] += 1
        return response

    def fall_back(
        self, name: str, body: object, error: Exception, request_id: str, explain: Explain = False
    ) -> dict[str, object]:
        """Returns the response of a failed model's fallback. Raises ``error`` if none applies."""
        policy, now = self.policies.get(name), self.clock.now()
        fallback = predict_with_fallback(self.model, self._call_model, policy, body, error, now)
        if fallback is None:
            try:
                raise error
            finally:
                del error  # its traceback has this frame, and that cycle would keep the model
        self._count_fallback(name, fallback.scored)
        return self._fallback_response(fallback, request_id, explain)

    def chain(self, name: str) -> Chain | None:
        """Returns the chain that is served under a name, if any."""
        loaded, chains = self._loaded, self._chains
        if name in loaded.models or name in loaded.refused:
            return None
        if name not in chains and (policy := self.policies.get(name)) and policy.chain:
            chains[name] = Chain.from_data(policy.chain, name)
        return chains.get(name)

    def begin_chain(self, chain: Chain, request: Request) -> ChainRun:
        """Finds the parts first, so that a retry after NotLoaded logs no prediction twice."""

        def load_shape(part: ChainPart) -> RequestShape:
            try:
                return self.model(part.model).plan
            except UnknownModel as error:  # the chain exists, and so do its parts' deployments
                message = f"a model in chain {chain.version.family!r} is not ready: {error.what}"
                hint = "Run tondo status to check the model's deployment."
                raise Unavailable(message, hint) from None

        return ChainRun(chain, request, load_shape)

    def _predict_chain(self, chain: Chain, request: Request, request_id: str) -> dict[str, object]:
        run, start_ns = self.begin_chain(chain, request), perf_counter_ns()
        for part in chain.parts:
            indexes, part_request = run.build_part_request(part)
            if indexes:
                response = self.predict(part.model, part_request, f"{request_id}.{part.name}")
                run.note(part, indexes, response)
        return self.end_chain(run, request_id, start_ns)

    def end_chain(self, run: ChainRun, request_id: str, start_ns: int) -> dict[str, object]:
        """Logs the prediction of a chain whose parts have run, and returns the response."""
        now, shape, version = self.clock.now(), run.shape(), run.chain.version
        query_time = shape.time(run.request, now)
        score_result = ScoreResult(run.predictions(), run.served(query_time), run.degradation())
        rows = [{**row.entities, **row.request} for row in run.request.rows]
        names = [spec.name for spec in (*shape.keys, *shape.fields)]
        rows = [{name: row.get(name) for name in names} for row in rows]
        latency_us = (perf_counter_ns() - start_ns) // 1_000
        self._log.record(
            PredictionEntry(request_id, version, shape, rows, now, score_result, latency_us)
        )
        response = build_response(version, score_result, request_id)
        return {**response, **run.response_times(), "parts": run.versions}

    def scores(
        self, name: str, model: LoadedModel, matrix: NDArray[np.float32]
    ) -> NDArray[np.float64]:
        """Scores features that the client supplied.

        Raises DeadlinePassed, and Unavailable while the model is suspended after repeated failures.
        """
        current_deadline().check()
        scores = self._call_model(name, model.check, model.predict, matrix)
        self.fallback_counts.by_model[name] += 1
        return scores

    def constant(self, name: str, error: Exception) -> ScoreResult | None:
        """Returns a model's fallback constant for ``error``, or None if none applies."""
        fallback = fallback_constant(self.policies.get(name), error)
        if fallback is not None:
            self._count_fallback(name, fallback)
        return fallback

    def score_block(self, name: str, model: LoadedModel, block: ServedBlock) -> ScoreResult:
        """Scores features that have been read. Raises Unavailable while the model is suspended."""
        return self._circuit_breaker.call(name, model.check, model.score_features, block)

    def _predict_with_trial(
        self,
        trial: ActiveSplit,
        current_model: DesiredModel,
        body: object,
        request_id: str,
        explain: Explain,
    ) -> dict[str, object]:
        """Predicts with one arm of a split. The current version validates the body."""
        request, model = read_request(body), self.ready_model(current_model)
        plan, _ = model.for_request(request.k)
        rows = plan.rows(request)
        plan.time(request, 0)
        caller = CALLER.get()

        def predict_arm(arm: str, limit: int | None) -> dict[str, Any]:
            if limit is not None:  # a shadow, whose thread lacks the request's context
                REQUEST_ID.set(request_id)
                CALLER.set(caller)
            subset = request if limit is None else request._replace(rows=request.rows[:limit])
            return self._predict_with_model(
                self._served_version(arm), subset, request_id, explain, plan
            )

        return trial.answer(rows, model.unit_keys, predict_arm)

    def _predict_with_model(
        self,
        desired_model: DesiredModel,
        body: object,
        request_id: str,
        explain: Explain,
        meant_for: RequestShape | None = None,
    ) -> dict[str, object]:
        """Predicts with one model version, from a body that may be ``meant_for`` another one."""
        start_ns = perf_counter_ns()
        model, name = self.ready_model(desired_model), desired_model.name
        shape, score = (
            model.for_request(read_k(body)) if model.recommender else (model.plan, model.score)
        )
        if meant_for is not None and meant_for is not shape:
            body = restrict_request(read_request(body), shape)
        now = self.clock.now()
        rows, query_time = shape.read(body, now)
        score_result = self._circuit_breaker.call(name, model.check, score, rows, query_time)
        if type(score_result) is Recommendation:
            rows = score_result.pairs
        version = self.record(desired_model, model, rows, now, score_result, start_ns, request_id)
        explain = explain and (explain is True or explain(model.plan))
        if explain and desired_model.arm != SHADOW:
            self._count_read(model.plan, now)
        response = build_response(
            version, score_result, request_id, model.plan if explain else None, query_time
        )
        if shape.grid or shape.forecast:
            response |= shape.response_times(rows, query_time)
        return response

    def record(
        self,
        desired: DesiredModel,
        model: LoadedModel,
        rows: Sequence[dict[str, object]],
        now: int,
        scored: ScoreResult,
        start_ns: int,
        request_id: str,
        requests: Sequence[tuple[str, int]] = (),
    ) -> RespondingVersion:
        """Logs and counts the result of a request, or of several ``requests`` (ids, row counts).

        Raises CannotLog, and NoFeatures if the fallback must answer.
        """
        name, arm = desired.name, desired.arm
        if scored.degradation.level and arm != SHADOW:
            self._check_degradation(name if arm == CURRENT_ARM else strip_arm_suffix(name), scored)
        latency_us, version = self._record_latency(name, start_ns), with_arm(model.version, arm)
        if self._is_observed and rows:
            about = request_id, version, model.plan, rows, now
            self._log.record(PredictionEntry(*about, scored, latency_us, requests))
            if arm != SHADOW:
                self._count_states(scored.served)
        return version

    def _count_read(self, plan: RequestShape, now: int) -> None:
        if self.reads is not None:
            next(self.reads.lookups(CALLER.get(), plan.service, plan.views, now // HOUR))

    def _count_states(self, block: ServedBlock) -> None:
        for states in block.states():
            self._metrics.states(states)

    def _call_model[T](
        self, name: str, check: HealthProbe | None, function: Callable[..., T], *arguments: object
    ) -> T:
        """Calls a model through its circuit breaker and records the latency."""
        start_ns = perf_counter_ns()
        result = self._circuit_breaker.call(name, check, function, *arguments)
        self._record_latency(name, start_ns)
        return result

    def _record_latency(self, name: str, start_ns: int) -> int:
        """Returns a call's latency (µs), and starts watching the model if it was slow."""
        latency_us = (perf_counter_ns() - start_ns) // 1_000
        if latency_us > _SLOW_CALL_US:
            self._circuit_breaker.record_latency(name, latency_us)
        return latency_us

    def _check_degradation(self, name: str, score_result: ScoreResult) -> None:
        """Counts a degraded prediction. Raises NoFeatures to trigger the fallback."""
        level = score_result.degradation.level
        if level > 1 and has_no_features(score_result.served) and self.has_fallback(name):
            raise NoFeatures("the online store did not respond, and some features have no default")
        self.degraded[name] += 1
        self._metrics.count("tondo_degraded_total", level=str(level))

    def _count_fallback(self, name: str, score_result: ScoreResult) -> None:
        self.degraded[name] += 1
        self.fallback_counts.add_fallback(name, score_result.degradation.reason)
        self._metrics.count("tondo_degraded_total", level="4")
        self._metrics.count("tondo_fallbacks_total", reason=score_result.degradation.reason)

    def _fallback_response(
        self, fallback: FallbackPrediction, request_id: str, explain: Explain
    ) -> dict[str, object]:
        version, score_result, plan = fallback.version, fallback.scored, fallback.plan
        now = self.clock.now()
        if rows := score_result.pairs if type(score_result) is Recommendation else fallback.rows:
            self._log.record(PredictionEntry(request_id, version, plan, rows, now, score_result, 0))
        explain = version.arm != CONSTANT_ARM and explain and (explain is True or explain(plan))
        if explain:
            self._count_read(plan, now)
        response = build_response(
            version, score_result, request_id, plan if explain else None, fallback.q
        )
        if plan.grid or plan.forecast:
            response |= plan.response_times(fallback.rows, fallback.q)
        return response

    def features(
        self, name: str, body: object, request_id: str, *, explain: bool = False
    ) -> dict[str, object]:
        """Returns a service's online features for a request. Raises NotFound or BadInput."""
        service = self._get_service(name)
        rows, query_time = service.plan.read(body, now := self.clock.now())
        served_rows = service.reader.read(rows, [query_time] * len(rows))
        feature_rows = [
            _build_feature_row(service.plan, row, query_time, explain) for row in served_rows
        ]
        self._count_states(served_rows)
        if self.reads is not None:  # _count_read, inlined for the most frequent read
            next(self.reads.lookups(CALLER.get(), name, service.plan.views, now // HOUR))
        return {
            "service": name,
            "rows": feature_rows,
            "degradation": compute_degradation(service.plan.outputs, served_rows).data(),
            "request_id": request_id,
        }

    def evidence(self, name: str) -> dict[str, Any]:
        """Returns per-arm statistics for a model's traffic split, or an empty result if none."""
        trial = self._loaded.trials.get(name)
        return {} if trial is None else trial.data()

    def models(self) -> list[dict[str, object]]:
        """Lists the served models, with request schemas for the loaded models."""
        return [
            _describe_model(name, desired_model, self._models.peek(desired_model.key))
            for name, desired_model in sorted(self._loaded.models.items())
            if desired_model.arm == CURRENT_ARM
        ]

    def candidate_count(self, name: str) -> int | None:
        """Returns a model's ``Recommender.size``, or None unless it is a loaded recommender."""
        desired = self._loaded.models.get(name)
        model = None if desired is None else self._models.peek(desired.key)
        return model.recommender.size if model and model.recommender else None

    def has_fallback(self, name: str) -> bool:
        """Whether a model has a fallback, even if the model itself is not served."""
        policy = self.policies.get(name)
        return policy is not None and policy.has_fallback

    def model(self, name: str, version: str = "") -> LoadedModel:
        """Returns a served model, optionally requiring a specific version.

        Raises UnknownModel, and NotLoaded if it is not in memory.
        """
        desired_model = self._served_version(name)
        if version and version != str(desired_model.version):
            raise UnknownModel(
                f"version {version} of model {name!r} is not served",
                f"Use version {desired_model.version}.",
            )
        return self.ready_model(desired_model)

    def _served_version(self, name: str) -> DesiredModel:
        """Returns a model's serving version. Raises UnknownModel or DidNotLoad."""
        loaded_state = self._loaded
        if (desired_model := loaded_state.models.get(name)) is not None:
            return desired_model
        if name in loaded_state.refused:
            raise DidNotLoad(f"model {name!r} failed to load", "Run: tondo status")
        # 404, not 503: only a training run or a rollout helps, and a retry does not.
        if (policy := self.policies.get(name)) is not None and not policy.chain:
            message = f"model {name!r} is not served: its deployment has no version ready yet"
            raise UnknownModel(message, "To check the deployment's progress, run: tondo status")
        raise UnknownModel(
            f"model {name!r} is not served", suggest_names(name, list(loaded_state.models))
        )

    def ready_model(self, desired_model: DesiredModel) -> LoadedModel:
        """Returns a model that this thread can call. Raises NotLoaded or NeedsThread."""
        key = desired_model.key
        model = (
            self._get_retained_model(key) if key in self._retained_models else self._models.get(key)
        )
        if model is None:
            raise NotLoaded(desired_model)
        if (policy := self._forwarded_models.get(desired_model.name)) and self.forwarder:
            return self.forwarder.wrap(model, desired_model, policy)
        if model.kinds and not self.may_wait and desired_model.arm != SHADOW:
            raise NeedsThread(desired_model)
        return model

    def loaded_model(self, desired_model: DesiredModel) -> LoadedModel | None:
        """Like ``ready_model``, but returns None in place of NotLoaded and NeedsThread."""
        try:
            return self.ready_model(desired_model)
        except NotLoaded:
            return None

    def is_forwarded(self, name: str) -> bool:
        """Whether other replicas score a model."""
        return name in self._forwarded_models

    def _get_retained_model(self, key: str) -> LoadedModel:
        model = self._retained_models[key]
        if isinstance(model, Unavailable):
            raise copy.copy(model)  # a traceback would keep the request's data in memory
        return model

    async def answered[T](
        self, answer: Callable[[Predictor], T], beside: Executor | None = None
    ) -> T:
        """Calls ``answer``, asynchronously loading any models that it needs.

        Pass an executor as ``beside`` to run the callback off the event loop.
        """
        # Only running ``answer`` shows which models it needs: the arm depends on the rows, and the
        # fallback on a failure. So each attempt that cannot finish reports what the next one needs.
        predictor, executor = self, beside
        while True:
            try:
                if executor is None:
                    return await fibers.run(answer, predictor)
                run_in_context = partial(copy_context().run, answer, predictor)
                return await asyncio.get_running_loop().run_in_executor(executor, run_in_context)
            except NotLoaded as error:
                desired_model, needs_thread = error.desired, isinstance(error, NeedsThread)
            if needs_thread:
                predictor = predictor._snapshot(
                    predictor.loaded, predictor._retained_models, may_wait=True
                )
                executor = _SUBPROCESS_WAIT_POOL
            else:
                predictor = await predictor.having(desired_model)

    async def having(self, desired: DesiredModel) -> Predictor:
        """Loads a model and returns a predictor that retains it even after eviction.

        A load error is deferred until the model is used, so that the fallback can handle it. Raises
        DeadlinePassed.
        """
        while True:
            model = await load_within_deadline(self._models, desired)
            loaded_state = self._loaded
            latest_model = loaded_state.models.get(desired.name, desired)
            if latest_model.key == desired.key:
                break
            desired = latest_model  # another version was deployed while this one was loaded
        return self._snapshot(
            loaded_state, {**self._retained_models, desired.key: model}, may_wait=self.may_wait
        )

    def snapshot(self) -> Predictor:
        """Returns a copy that keeps serving the current models, whatever is swapped in later."""
        return self._snapshot(self._loaded, self._retained_models, may_wait=self.may_wait)

    def _snapshot(
        self, loaded_state: Loaded, models: RetainedModels, *, may_wait: bool
    ) -> Predictor:
        """Returns a per-request copy of the predictor that is isolated from later model swaps.

        Models in ``models`` remain usable after eviction. The copy is shallow, so it shares the
        cache, log and counters, and preserves subclass overrides.
        """
        snapshot = copy.copy(self)
        snapshot._loaded, snapshot._retained_models, snapshot.may_wait = (
            loaded_state,
            models,
            may_wait,
        )
        return snapshot

    def _get_service(self, name: str) -> OnlineFeatures:
        try:
            return self._loaded.services[name]
        except KeyError:
            hint = suggest_names(name, list(self._loaded.services))
            raise NotFound(f"feature service {name!r} is not served", hint) from None


def build_response(
    version: RespondingVersion,
    score_result: ScoreResult,
    request_id: str,
    plan: RequestShape | None = None,
    query_time: int = 0,
) -> dict[str, object]:
    """Builds the response, with feature provenance if ``plan`` is given."""
    response: dict[str, object] = {
        "predictions": score_result.predictions,
        "model": version.data(),
        "degradation": score_result.degradation.data(),
        "request_id": request_id,
    }
    if type(score_result) is Recommendation:
        response = {"items": [pair[score_result.item] for pair in score_result.pairs], **response}
    if score_result.classes:
        response["predicted_classes"] = score_result.classes
    if plan is not None:
        response["provenance"] = [provenance(plan, row, query_time) for row in score_result.served]
    return response


def _build_feature_row(
    plan: RequestShape, row: Served, query_time: int, explain: bool
) -> dict[str, object]:
    response: dict[str, object] = {
        "values": plan.named(row.values),
        "states": dict(zip(plan.outputs, row.states, strict=True)),
    }
    if explain:
        response["provenance"] = provenance(plan, row, query_time)
    return response


def _describe_model(
    name: str, desired_model: DesiredModel, model: LoadedModel | None
) -> dict[str, object]:
    description: dict[str, object] = {
        "name": name,
        "version": desired_model.version,
        "arm": desired_model.arm,
        "digest": desired_model.digest,
        "loaded": model is not None,
    }
    if model is None:
        return description
    if recommender := model.recommender:
        description["recommends"] = {"item": recommender.plan.item, **_inputs(recommender.shape)}
    return {
        **description,
        **with_arm(model.version, desired_model.arm).data(),
        "answer": model.answer.data(),
        "service": model.plan.service,
        **_inputs(model.plan),
    }


def _inputs(shape: RequestShape) -> dict[str, object]:
    return {
        "entities": {key.name: key.dtype for key in shape.keys},
        "request": {field.name: field.dtype for field in shape.fields},
    }

"""Predicts for several requests with one read, one call of the model and one log record.

Requests with cached features go first. The others share a read that may wait.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import chain
from time import perf_counter_ns
from typing import Any, Protocol

from tondo.features.errors import BadInput
from tondo.features.online.blocks import ServedBlock
from tondo.features.system import fibers
from tondo.serving.arms.evidence import JsonResponse, has_finite_predictions
from tondo.serving.arms.split import CURRENT_ARM, serving_name
from tondo.serving.arms.trial import ActiveSplit
from tondo.serving.inputs.plan import RequestShape
from tondo.serving.logs import REQUEST_ID
from tondo.serving.models.desired import DesiredModel
from tondo.serving.models.fallback import NoFeatures
from tondo.serving.models.model import LoadedModel, ScoreResult
from tondo.serving.predictor import Predictor, build_response


class Member(Protocol):
    """A request in a group."""

    @property
    def id(self) -> str:
        """The id under which its prediction is logged."""
        ...


class Group[R: Member](Protocol):
    """Takes each request's outcome exactly once, and runs the work that may wait."""

    def answer(self, responses: Mapping[R, JsonResponse]) -> None:
        """Takes predictions that have been logged."""
        ...

    def fail(self, request: R, error: Exception) -> None:
        """Takes the error that a request would have raised alone."""
        ...

    def leave(self, requests: Collection[R]) -> None:
        """Takes requests that must be predicted one by one."""
        ...

    def start(self, job: Callable[[], None]) -> None:
        """Calls ``job`` in a fiber of its own."""
        ...

    def report(self, error: Exception) -> None:
        """Records why a pass has failed. Its requests are left, and get their own outcomes."""
        ...


def predict_together[R: Member](
    predictor: Predictor, name: str, bodies: Mapping[R, object], group: Group[R]
) -> None:
    """Predicts for parsed bodies, in a pass for each arm. Never waits, but its jobs may."""
    try:
        passes = _plan_passes(predictor, name, bodies, group)
    except Exception as error:
        group.report(error)
        passes = []
    if sum(len(each.rows) for each in passes) < len(bodies):
        group.leave([r for r in bodies if not any(r in each.rows for each in passes)])
    uncached = [each.answer_cached() for each in passes]
    for each, requests in zip(passes, uncached, strict=True):
        if requests:
            each.answer_uncached(requests)


def shared_model(predictor: Predictor, name: str) -> LoadedModel | None:
    """Returns a model's current version, if it is in memory and its requests can share a call."""
    desired = predictor.loaded.models.get(name)
    if desired is None or predictor.is_forwarded(name):
        return None
    model = predictor.loaded_model(desired)
    return model if model and model.shares_calls else None


def _plan_passes[R: Member](
    predictor: Predictor, name: str, bodies: Mapping[R, object], group: Group[R]
) -> list[_Pass[R]]:
    loaded, now = predictor.loaded, predictor.clock.now()
    if (current := shared_model(predictor, name)) is None:
        return []
    create = partial(_Pass, predictor, group, name, trial := loaded.trials.get(name), bodies, now)
    rows, query_time = _read_bodies(current.plan, bodies, now)
    if trial is None:
        return [create(loaded.models[name], current, rows, query_time)]
    passes = []
    for arm, members in trial.assign_all(rows, current.unit_keys).items():
        desired = loaded.models[serving_name(name, arm)]
        if (model := predictor.loaded_model(desired)) is None or not model.shares_calls:
            continue
        if model.plan is not current.plan:
            members, _ = _read_bodies(model.plan, {each: bodies[each] for each in members}, now)
        passes.append(create(desired, model, members, query_time))
    return passes


def _read_bodies[R](
    plan: RequestShape, bodies: Mapping[R, object], now: int
) -> tuple[dict[R, list[Any]], int]:
    """Leaves out invalid requests, and those that ask for another time than the first."""
    rows_by_request: dict[R, list[Any]] = {}
    query_time = now
    for request, body in bodies.items():
        try:
            rows, time = plan.read(body, now)
        except BadInput:
            continue
        if time == query_time or not rows_by_request:
            rows_by_request[request], query_time = rows, time
    return rows_by_request, query_time


@dataclass(slots=True)
class _Pass[R: Member]:
    """The valid requests for one version of the model ``name``. Times are in UTC µs."""

    predictor: Predictor
    group: Group[R]
    name: str
    trial: ActiveSplit | None
    bodies: Mapping[R, object]
    now: int
    desired: DesiredModel
    model: LoadedModel
    rows: dict[R, list[Any]]
    query_time: int

    def answer_cached(self) -> list[R]:
        """Answers the requests that need not wait, and returns the others."""
        start_ns, ready, uncached = perf_counter_ns(), [*self.rows], list[R]()
        try:
            while ready:
                result = self.model.reader.read_ready(self._all_rows(ready), self.query_time)
                if isinstance(result, ServedBlock):
                    break
                owners = [request for request in ready for _ in self.rows[request]]
                waiting = {owners[row] for row in result}
                uncached += filter(waiting.__contains__, ready)
                ready = [request for request in ready if request not in waiting]
            else:
                return uncached
        except Exception as error:
            self._give_up([*self.rows], error)
            return []
        self._answer(ready, result, start_ns, has_waited=False)
        return uncached

    def answer_uncached(self, requests: list[R]) -> None:
        """Starts the reads that may wait."""
        start_ns = perf_counter_ns()
        if not self.model.calls_functions or len(requests) == 1:
            self.group.start(partial(self._read_and_answer, requests, start_ns))
            return
        # The functions' queue merges the calls. A slow one must hold up only its own request.
        finished: dict[R, ServedBlock] = {}
        for request in requests:
            self.group.start(partial(self._read_and_join, request, finished, start_ns))

    def _read_and_answer(self, requests: list[R], start_ns: int) -> None:
        if (block := self._read(requests)) is not None:
            self._answer(requests, block, start_ns, has_waited=True)

    def _read_and_join(self, request: R, finished: dict[R, ServedBlock], start_ns: int) -> None:
        """The first request whose read ends in a turn of the loop answers all that do."""
        if (block := self._read([request])) is None:
            return
        finished[request] = block
        if len(finished) == 1:
            next_turn = asyncio.get_running_loop().create_future()
            next_turn.get_loop().call_soon(next_turn.set_result, None)
            fibers.wait(next_turn)
            requests, block = [*finished], ServedBlock.concatenate([*finished.values()])
            finished.clear()
            self._answer(requests, block, start_ns, has_waited=True)

    def _read(self, requests: list[R]) -> ServedBlock | None:
        REQUEST_ID.set(requests[0].id)
        rows = self._all_rows(requests)
        try:
            return self.model.reader.read(rows, [self.query_time] * len(rows))
        except Exception as error:
            self._give_up(requests, error)
            return None

    def _answer(
        self, requests: list[R], block: ServedBlock, start_ns: int, *, has_waited: bool
    ) -> None:
        responses: dict[R, JsonResponse] = {}
        without_features: dict[R, NoFeatures] = {}
        trial = self.trial
        try:
            scored = self.predictor.score_block(self.desired.name, self.model, block)
            if trial is None or has_finite_predictions({"predictions": scored.predictions}):
                for members, part in self._divide(requests, scored):
                    try:
                        responses |= self._record(members, part, start_ns)
                    except NoFeatures as error:
                        without_features[members[0]] = error
        except Exception as error:
            self.group.report(error)
        if trial is not None and responses:
            took_ns = (perf_counter_ns() - start_ns) * (len(responses) if has_waited else 1)
            trial.count_answers(self.desired.arm, responses.values(), took_ns)
        if self.desired.arm != CURRENT_ARM:  # the current version gets its chance first
            without_features.clear()
        self.predictor.fallback_counts.by_model[self.name] += len(responses)
        self.group.answer(responses)
        if len(responses) < len(requests):
            self.group.leave([r for r in requests if not (r in responses or r in without_features)])
            for request, reason in without_features.items():
                self.group.start(partial(self._fall_back, request, reason))

    def _divide(self, requests: list[R], scored: ScoreResult) -> list[tuple[list[R], ScoreResult]]:
        """Divides a degraded result, since each request has a level of its own."""
        if not scored.degradation.level or len(requests) == 1:
            return [(requests, scored)]
        start, parts = 0, []
        for request in requests:
            rows = slice(start, start := start + len(self.rows[request]))
            parts.append(([request], self.model.part_of(scored, rows)))
        return parts

    def _record(
        self, requests: list[R], scored: ScoreResult, start_ns: int
    ) -> dict[R, JsonResponse]:
        """Logs the requests' predictions, and returns their responses."""
        sizes = [(request.id, len(self.rows[request])) for request in requests]
        rows, shape = self._all_rows(requests), self.model.plan
        version = self.predictor.record(
            self.desired, self.model, rows, self.now, scored, start_ns, "", sizes
        )
        shared, start, responses = build_response(version, scored, ""), 0, {}
        for request, (request_id, size) in zip(requests, sizes, strict=True):
            response = responses[request] = shared.copy()
            own_rows = slice(start, start := start + size)
            response["predictions"] = scored.predictions[own_rows]
            response["request_id"] = request_id
            if scored.classes:
                response["predicted_classes"] = scored.classes[own_rows]
            if shape.grid or shape.forecast:
                response |= shape.response_times(self.rows[request], self.query_time)
        return responses

    def _fall_back(self, request: R, reason: NoFeatures) -> None:
        REQUEST_ID.set(request.id)
        try:
            response = self.predictor.fall_back(self.name, self.bodies[request], reason, request.id)
        except Exception as error:
            self.group.fail(request, error)
        else:
            self.group.answer({request: response})

    def _give_up(self, requests: list[R], error: Exception) -> None:
        self.group.report(error)
        self.group.leave(requests)

    def _all_rows(self, requests: list[R]) -> list[Any]:
        return [*chain.from_iterable(map(self.rows.__getitem__, requests))]

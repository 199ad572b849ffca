"""A group of admitted HTTP requests: it sends their outcomes, and accounts for their work."""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Mapping
from time import perf_counter_ns

import orjson

from tondo.features.errors import TondoError
from tondo.features.system import fibers
from tondo.features.system.deadline import Deadline, set_deadline
from tondo.serving.admission.admission import Admitted
from tondo.serving.arms.evidence import JsonResponse
from tondo.serving.groups.chains import predict_chain_together
from tondo.serving.groups.passes import predict_together, shared_model
from tondo.serving.inputs.call import JSON_OPTIONS, Call, RequestGroup
from tondo.serving.models.desired import NotLoaded
from tondo.serving.predictor import Metrics, Predictor

_log = logging.getLogger("tondo.serving")


class AdmittedGroup(Deadline):
    """The ``Group`` for which ``call`` stands, and the deadline of its oldest request.

    Its fibers run one at a time, so they can share one stopwatch. ``refuse`` sends an error.
    """

    def __init__(
        self,
        predictor: Predictor,
        metrics: Metrics,
        admitted: Admitted,
        call: Call,
        connections: RequestGroup,
        refuse: Callable[[Call, Exception], None],
    ) -> None:
        super().__init__(predictor.clock, admitted.until)
        self._predictor, self._metrics, self._admitted = predictor, metrics, admitted
        self._call, self._connections, self._refuse = call, connections, refuse
        self._start_ns = self._running_since = perf_counter_ns()
        self._jobs = 0
        self._unanswered: dict[Call, object] = {}

    def predict(self, requests: list[Call]) -> None:
        """Gives each request an outcome, at once or when the reads that it waits for have ended."""
        predictor, name, bodies = self._predictor, self._call.arguments["model"], {}
        if (chain := predictor.chain(name)) is None and shared_model(predictor, name) is None:
            return
        for request in requests:
            try:
                bodies[request] = orjson.loads(request.body)
            except orjson.JSONDecodeError:
                continue
        self._unanswered = bodies.copy()
        self._connections.claim(bodies)
        self._admitted.count_in_flight(len(bodies))
        set_deadline(self)
        if chain is None:
            self._run(lambda: predict_together(predictor, name, bodies, self))
        else:
            self._run(lambda: predict_chain_together(predictor, chain, bodies, self))

    def answer(self, responses: Mapping[Call, JsonResponse]) -> None:
        """Sends predictions."""
        bodies = {r: orjson.dumps(each, option=JSON_OPTIONS) for r, each in responses.items()}
        self._settle(bodies)
        self._record_work(len(bodies))
        latency_us = (self._running_since - self._start_ns) / 1_000
        for _ in bodies:
            self._metrics.answered(self._call.operation.name, 200, latency_us)
        self._connections.send_predictions(bodies)

    def fail(self, request: Call, error: Exception) -> None:
        """Sends an error. A request that needs a model to load first is served alone."""
        if isinstance(error, NotLoaded):
            self.leave([request])
        else:
            self._settle([request])
            self._refuse(request, error)

    def leave(self, requests: Collection[Call]) -> None:
        """Has requests served one by one."""
        self._settle(requests)
        self._connections.leave(requests)

    def start(self, job: Callable[[], None]) -> None:
        """Calls ``job`` in a fiber of its own."""
        fibers.start(self._run, job)

    def report(self, error: Exception) -> None:
        """Counts a failed pass, and logs an unexpected error."""
        report_failed_group(self._metrics, self._call, error)

    def charge(self, work_ns: int) -> None:
        self._admitted.charge(work_ns)

    def on_suspend(self) -> None:
        self._record_work(0)

    def on_resume(self) -> None:
        self._running_since = perf_counter_ns()

    def _run(self, job: Callable[[], None]) -> None:
        self._jobs += 1
        try:
            job()
        except Exception as error:
            self.report(error)
        finally:
            self._jobs -= 1
            self._record_work(0)
            if self._unanswered and not self._jobs:  # no connection may wait forever
                self.leave([*self._unanswered])

    def _settle(self, requests: Collection[Call]) -> None:
        for request in requests:
            del self._unanswered[request]
        self._admitted.count_in_flight(-len(requests))

    def _record_work(self, answers: int) -> None:
        self._running_since = self._admitted.record_group(answers, self._running_since)


def report_failed_group(metrics: Metrics, call: Call, error: Exception) -> None:
    """Records the error of a group, whose requests are then served one by one."""
    metrics.count("tondo_failed_groups_total", reason=type(error).__name__)
    if not isinstance(error, TondoError):
        _log.error("grouped requests failed", exc_info=error, extra={"path": call.path})

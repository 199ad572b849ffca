"""Runs a chain for several requests. Those that reach a part together share its pass."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from functools import partial
from time import perf_counter_ns

from tondo.features.errors import TondoError
from tondo.serving.arms.evidence import JsonResponse
from tondo.serving.groups.passes import Group, Member, predict_together
from tondo.serving.inputs.body import Request, read_request
from tondo.serving.logs import REQUEST_ID
from tondo.serving.models.chain import Chain, ChainRun
from tondo.serving.models.desired import NotLoaded
from tondo.serving.predictor import Predictor


def predict_chain_together[R: Member](
    predictor: Predictor, chain: Chain, bodies: Mapping[R, object], group: Group[R]
) -> None:
    """Like ``predict_together``, against one snapshot of the chain's models."""
    snapshot, runs = predictor.snapshot(), dict[R, ChainRun]()
    for request, body in bodies.items():
        try:
            runs[request] = snapshot.begin_chain(chain, read_request(body))
        except TondoError, NotLoaded:
            group.leave([request])
    _Step(snapshot, chain, group, perf_counter_ns()).run(runs)


@dataclass(slots=True, eq=False)
class _PartCall[R]:
    """What a ``request`` for the chain sends to one part: the rows with these ``indexes``."""

    id: str
    request: R
    run: ChainRun
    indexes: list[int]
    body: Request


@dataclass(slots=True)
class _Step[R: Member]:
    """The part at ``index``. It is the ``Group`` of that part's calls."""

    predictor: Predictor
    chain: Chain
    group: Group[R]
    start_ns: int
    index: int = 0

    def run(self, runs: Mapping[R, ChainRun]) -> None:
        if self.index == len(self.chain.parts):
            self._finish(runs)
            return
        part, skipped = self.chain.parts[self.index], dict[R, ChainRun]()
        bodies: dict[_PartCall[R], object] = {}
        for request, run in runs.items():
            try:
                indexes, body = run.build_part_request(part)
            except Exception as error:
                self.group.fail(request, error)
                continue
            if indexes:
                bodies[_PartCall(f"{request.id}.{part.name}", request, run, indexes, body)] = body
            else:
                skipped[request] = run
        self._run_next(skipped)
        if bodies:
            predict_together(self.predictor, part.model, bodies, self)

    def answer(self, responses: Mapping[_PartCall[R], JsonResponse]) -> None:
        for call, response in responses.items():
            call.run.note(self.chain.parts[self.index], call.indexes, response)
        self._run_next({call.request: call.run for call in responses})

    def fail(self, request: _PartCall[R], error: Exception) -> None:
        self.group.fail(request.request, error)

    def leave(self, requests: Collection[_PartCall[R]]) -> None:
        # Not the whole request, or its earlier parts would be logged twice.
        for call in requests:
            self.start(partial(self._predict_alone, call))

    def start(self, job: Callable[[], None]) -> None:
        self.group.start(job)

    def report(self, error: Exception) -> None:
        self.group.report(error)

    def _predict_alone(self, call: _PartCall[R]) -> None:
        REQUEST_ID.set(call.request.id)
        try:
            response = self.predictor.predict(
                self.chain.parts[self.index].model, call.body, call.id
            )
        except Exception as error:
            self.fail(call, error)
        else:
            self.answer({call: response})

    def _run_next(self, runs: Mapping[R, ChainRun]) -> None:
        if runs:
            replace(self, index=self.index + 1).run(runs)

    def _finish(self, runs: Mapping[R, ChainRun]) -> None:
        responses = {}
        for request, run in runs.items():
            try:
                responses[request] = self.predictor.end_chain(run, request.id, self.start_ns)
            except Exception as error:
                self.group.fail(request, error)
        self.group.answer(responses)

"""Routes requests to a split's arms and collects statistics about them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import islice
from time import perf_counter_ns
from typing import Any

from tondo.features.errors import DeadlinePassed
from tondo.features.system.deadline import current_deadline
from tondo.serving.arms.evidence import (
    Evidence,
    JsonResponse,
    has_finite_predictions,
    unqueued_time_ns,
)
from tondo.serving.arms.split import CURRENT_ARM, SHADOW, Assignment, Split, serving_name
from tondo.serving.capacity.cpu_affinity import unpin_thread
from tondo.serving.errors import ModelQueueFull
from tondo.serving.models.desired import DesiredModel, NeedsThread, NotLoaded

_PAUSE_FACTOR = 49
"""Shadows pause for this multiple of each request's duration, so they use 2% of a core.

Under load a request takes longer, and so does the pause.
"""


class ShadowWorker:
    """The worker thread shared by all shadow models in a replica."""

    def __init__(self) -> None:
        self.count = 1
        self._executor: ThreadPoolExecutor | None = None

    def submit(self, work: Callable[[], object]) -> None:
        """Queues work on the shadow thread."""
        self._executor = self._executor or ThreadPoolExecutor(
            1, "tondo:shadow", initializer=unpin_thread
        )
        self._executor.submit(work)


class ShadowThrottle:
    """Rate-limits one shadow. Multiple shadows split the time budget equally."""

    def __init__(self, worker: ShadowWorker) -> None:
        self._worker = worker
        self._is_busy = False
        self._free_at = 0

    @property
    def is_free(self) -> bool:
        """Whether the shadow is neither busy nor pausing."""
        return not self._is_busy and perf_counter_ns() >= self._free_at

    def try_submit(self, work: Callable[[], object]) -> None:
        """Queues work unless the shadow is busy or pausing. Errors are ignored."""
        if not self.is_free:
            return
        self._is_busy = True
        self._worker.submit(lambda: self._run(work))

    def _run(self, work: Callable[[], object]) -> None:
        start_ns = perf_counter_ns()
        with suppress(Exception):
            work()
        end_ns = perf_counter_ns()
        self._free_at = end_ns + _PAUSE_FACTOR * self._worker.count * (end_ns - start_ns)
        self._is_busy = False


_MAX_SHADOW_ROWS = 32
"""The maximum number of rows that a shadow scores per request. More would hold the GIL."""
PredictFn = Callable[[str, int | None], JsonResponse]
"""Predicts with the named model, optionally limited to the first N rows."""
ModelLoader = Callable[[DesiredModel], object]
"""Starts loading a model."""


class ActiveSplit:
    """A traffic split that has been active since ``since`` (UTC µs)."""

    def __init__(self, split: Split, shadows: ShadowWorker, load: ModelLoader, since: int) -> None:
        self.split = split
        self._started_at = since
        self._load = load
        self._assignment = Assignment(split)
        self._evidence = Evidence(split.late_us, split.model)
        self._throttle = ShadowThrottle(shadows)

    def answer(
        self, rows: Sequence[Mapping[str, object]], keys: Sequence[str], ask: PredictFn
    ) -> JsonResponse:
        """Routes a request to its assigned arm, falling back to the current version.

        A failure counts against the arm only if the current version succeeds. Otherwise, one
        client's invalid requests could abort a rollout.
        """
        arm, failure = self._assignment.assign_arm(rows, keys), None
        start_ns = unqueued_time_ns()
        if arm != CURRENT_ARM:
            try:
                response = self._call_arm(arm, ask)
                if has_finite_predictions(response):
                    return response
            except NeedsThread:
                raise
            except ModelQueueFull:
                if not current_deadline().left():  # otherwise the current version may have room
                    raise
            except NotLoaded as not_loaded:
                self._load(not_loaded.desired)
            except DeadlinePassed as error:
                self._record_timeout(arm, error, start_ns)
            except Exception as error:
                failure = error
        baseline: Sequence[Any] = ()
        try:
            response = self._call_arm(CURRENT_ARM, ask)
            baseline = response["predictions"][:_MAX_SHADOW_ROWS]
            if failure is not None:
                self._evidence.fail(arm, failure)
            return response
        except NotLoaded:
            raise  # no version was called yet
        except Exception as error:
            if arm == CURRENT_ARM:
                self._evidence.fail(CURRENT_ARM, error)
            raise
        finally:
            if self.split.shadowed:  # also if the new version is meant to fix the current one
                self._throttle.try_submit(partial(self._score_shadow, ask, baseline))

    def assign_all[R](
        self, requests: Mapping[R, list[Any]], keys: Sequence[str]
    ) -> dict[str, dict[R, list[Any]]]:
        """Divides requests by arm. Leaves one for ``answer`` if a shadow needs it."""
        arms: dict[str, dict[R, list[Any]]] = {CURRENT_ARM: {}}  # first, since others may fail
        start = 1 if self.split.shadowed and self._throttle.is_free else 0
        for request, rows in islice(requests.items(), start, None):
            arms.setdefault(self._assignment.assign_arm(rows, keys), {})[request] = rows
        return arms

    def count_answers(self, arm: str, responses: Collection[JsonResponse], took_ns: int) -> None:
        """Counts requests that an arm answered together, with finite scores."""
        tally = self._evidence.count(arm, len(responses), took_ns)
        tally.degraded += sum(each["degradation"]["level"] > 0 for each in responses)

    def data(self) -> dict[str, Any]:
        """Returns the current stage's statistics as JSON data."""
        return {"stage": self.split.stage, "since": self._started_at, "arms": self._evidence.data()}

    def _call_arm(self, arm: str, predict: PredictFn, max_rows: int | None = None) -> JsonResponse:
        return self._evidence.observe(
            arm, partial(predict, serving_name(self.split.model, arm), max_rows)
        )

    def _record_timeout(self, arm: str, error: DeadlinePassed, start_ns: int) -> None:
        """Counts a timeout as a failure, unless the arm itself had less time than the SLO."""
        if unqueued_time_ns() - start_ns >= self.split.late_us * 1_000:
            self._evidence.fail(arm, error)

    def _score_shadow(self, predict: PredictFn, baseline: Sequence[Any]) -> None:
        try:
            response = self._call_arm(SHADOW, predict, _MAX_SHADOW_ROWS)
        except NotLoaded as not_loaded:
            self._load(not_loaded.desired)
            return
        except Exception as error:
            if baseline:  # else the current version has failed too
                self._evidence.fail(SHADOW, error)
            return
        if baseline and "items" not in response:  # recommenders have scored different rows
            self._evidence.record_score_pairs(
                (SHADOW, response["predictions"]), (CURRENT_ARM, baseline)
            )

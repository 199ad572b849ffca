"""Answers requests with the arms of a split, and collects the evidence."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from time import perf_counter_ns
from typing import Any

from tondo.features.errors import DeadlinePassed
from tondo.serving.arms.evidence import Evidence, JsonAnswer, is_complete
from tondo.serving.arms.split import CURRENT, SHADOW, Assignment, Split, served_as
from tondo.serving.capacity.cpu_affinity import roam
from tondo.serving.models.desired import DesiredModel, NeedsThread, NotLoaded

_REST = 49
"""After each request, shadows rest for so many times as long: they take 2% of a core.

Under load a request takes longer, and so does the rest.
"""


class Shadows:
    """A thread that all shadows of a replica share."""

    def __init__(self) -> None:
        self.count = 1
        self._thread: ThreadPoolExecutor | None = None

    def submit(self, work: Callable[[], object]) -> None:
        """Does the work soon."""
        self._thread = self._thread or ThreadPoolExecutor(1, "tondo:shadow", initializer=roam)
        self._thread.submit(work)


class ShadowTurns:
    """The turns of one shadow. Each of several gets its part of the time."""

    def __init__(self, shadows: Shadows) -> None:
        self._shadows = shadows
        self._is_busy = False
        self._free_at = 0

    def offer(self, work: Callable[[], object]) -> None:
        """Does the work soon, or not at all if it is not this shadow's turn. Ignores its errors."""
        if self._is_busy or perf_counter_ns() < self._free_at:
            return
        self._is_busy = True
        self._shadows.submit(lambda: self._do(work))

    def _do(self, work: Callable[[], object]) -> None:
        begun = perf_counter_ns()
        with suppress(Exception):
            work()
        ended = perf_counter_ns()
        self._free_at = ended + _REST * self._shadows.count * (ended - begun)
        self._is_busy = False


_FEW = 32
"""Shadows score at most so many rows of a request, because more would block the interpreter."""
Ask = Callable[[str, int | None], JsonAnswer]
"""Answers with the model of a name, only the first rows if a number is given."""
Load = Callable[[DesiredModel], object]
"""Begins to load a model."""


class Trial:
    """A split in force since ``since`` (UTC µs)."""

    def __init__(self, split: Split, shadows: Shadows, load: Load, since: int) -> None:
        self.split = split
        self._since = since
        self._load = load
        self._assignment = Assignment(split)
        self._evidence = Evidence(split.late_us, split.model)
        self._turns = ShadowTurns(shadows)

    def answer(
        self, rows: Sequence[Mapping[str, object]], keys: Sequence[str], ask: Ask
    ) -> JsonAnswer:
        """The answer of the arm that the rows belong to, or of the current version if it fails.

        A request that the current version cannot answer either says nothing about the arm.
        Otherwise one caller's bad requests could end a rollout.
        """
        arm, failure = self._assignment.arm_of(rows, keys), None
        started = perf_counter_ns()
        if arm != CURRENT:
            try:
                answer = self._observed(arm, ask)
                if is_complete(answer):
                    return answer
            except NeedsThread:
                raise
            except NotLoaded as absent:
                self._load(absent.desired)
            except DeadlinePassed as error:
                self._missed_deadline(arm, error, started)
            except Exception as error:
                failure = error
        scored: Sequence[Any] = ()
        try:
            answer = self._observed(CURRENT, ask)
            scored = answer["predictions"][:_FEW]
            if failure is not None:
                self._evidence.fail(arm, failure)
            return answer
        except NotLoaded:
            raise  # no version was called yet
        except Exception as error:
            if arm == CURRENT:
                self._evidence.fail(CURRENT, error)
            raise
        finally:
            if self.split.shadowed:  # also if the new version is there to mend the current one
                self._turns.offer(partial(self._score, ask, scored))

    def data(self) -> dict[str, Any]:
        """The evidence so far, as JSON data."""
        return {"stage": self.split.stage, "since": self._since, "arms": self._evidence.data()}

    def _observed(self, arm: str, ask: Ask, most: int | None = None) -> JsonAnswer:
        return self._evidence.observe(arm, partial(ask, served_as(self.split.model, arm), most))

    def _missed_deadline(self, arm: str, error: DeadlinePassed, started: int) -> None:
        """Counts a failure, unless the client allowed less time than the SLO does."""
        if perf_counter_ns() - started >= self.split.late_us * 1_000:
            self._evidence.fail(arm, error)

    def _score(self, ask: Ask, scored: Sequence[Any]) -> None:
        try:
            shadow = self._observed(SHADOW, ask, _FEW)
        except NotLoaded as absent:
            self._load(absent.desired)
            return
        except Exception as error:
            if scored:  # else the current version has failed too
                self._evidence.fail(SHADOW, error)
            return
        if scored:
            self._evidence.compare((SHADOW, shadow["predictions"]), (CURRENT, scored))

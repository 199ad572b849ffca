"""Gives the trials of a search to Ray Tune, and keeps what becomes of them."""

from __future__ import annotations

import random
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

import numpy as np
from ray.tune import Stopper
from ray.tune.search import Searcher

from tondo.features.system.compute_time import ComputeTime, count
from tondo.training.metrics import RISING
from tondo.training.progress import Progress, Report
from tondo.training.trainers.port import TrainingJob
from tondo.training.tuning.journal import Journal
from tondo.training.tuning.search import Plan
from tondo.training.tuning.trial import FAILED, FOLDS, Trial, ranked

MEASURED = 3
"""So many of the best trials are trained again, to see how far to trust their values."""
_BYTES_A_SECOND = 1_000_000
"""How much data a trial is taken to process, until one has ended."""


class JournaledSearch(Searcher, Stopper):  # type: ignore[misc]
    """Suggests the trials that the journal lacks: new ones, then the best without some of the rows.

    As a stopper, it ends all trials when the budget is spent.
    """

    def __init__(self, plan: Plan, job: TrainingJob, journal: Journal, report: Report) -> None:
        super().__init__(metric="value", mode="max" if plan.metric in RISING else "min")
        self.plan, self.job, self.journal, self._report = plan, job, journal, report
        self._is_finished = self.is_cancelled = False
        self._running: dict[str, Trial] = {}
        self._queue = self._missing()
        if plan.method == "tpe":
            from tondo.training.tuning.on_ray.tpe import TpeSearch

            self._tpe = TpeSearch(plan.space, self.mode, journal.whole())

    def __getstate__(self) -> dict[str, Any]:
        """Nothing of what Ray would save: a search goes on from its journal."""
        return {}

    def suggest(self, trial_id: str) -> Mapping[str, Any] | str | None:
        """The next trial; None while others have to end first."""
        trial = None if self.stop_all() else next(self._queue, None)
        if trial is not None:
            self._running[trial_id] = trial
            return {"number": trial.number, "parameters": trial.parameters, "fold": trial.fold}
        self._is_finished = not self._running
        return Searcher.FINISHED if self.is_over() else None

    def is_over(self) -> bool:
        """Whether no trial is to begin any more."""
        return self._is_finished or self.stop_all()

    def on_trial_result(self, trial_id: str, result: Mapping[str, Any]) -> None:
        """Takes note of a report."""
        count(result.get("compute_time", ComputeTime()))
        self._running[trial_id] = result["trial"]

    def on_trial_complete(
        self, trial_id: str, result: Mapping[str, Any] | None = None, error: bool = False
    ) -> None:
        """Keeps a trial that has ended. There is no result if its process died again and again."""
        if result is not None:
            self.on_trial_result(trial_id, result)
        trial = self._running.pop(trial_id)
        trial = replace(trial, state=FAILED, reason="its process died") if error else trial
        if self.plan.method == "tpe" and not trial.fold:
            value, is_failed = {"value": trial.value}, trial.state == FAILED
            self._tpe.on_trial_complete(str(trial.number), value, error=is_failed)
        self.keep(trial)

    def keep(self, trial: Trial) -> None:
        """Writes a trial that has ended into the journal, and reports the progress."""
        self.journal.write(trial)
        best = ranked(self.journal.trials, self.plan.metric)[:1]
        numbers = {f"best {self.plan.metric}": trial.value or 0.0 for trial in best}
        self._report(Progress("trials", len(self.journal.whole()), self.plan.trials, numbers))

    def __call__(self, trial_id: str, result: Mapping[str, Any]) -> bool:
        """Stops no trial alone. Keeps the generations of a population, which has no searcher.

        Those with the same parameters are one trial.
        """
        if "generation" in result:
            random.seed(self.job.seed + result["generation"])  # Ray draws the next one from it
            count(result["compute_time"])
            ended = self.journal.whole()
            if result["trial"].parameters not in [trial.parameters for trial in ended]:
                self.keep(replace(result["trial"], number=len(ended)))
        return False

    def stop_all(self) -> bool:
        """Whether the budget is spent, or someone has cancelled the search."""
        spent = sum(t.seconds for t in (*self.journal.trials.values(), *self._running.values()))
        is_late = self.journal.seconds() >= self.plan.seconds
        return self.is_cancelled or is_late or spent >= self.plan.trial_seconds

    def expected_seconds(self) -> float:
        """How long the remaining trials will take one after the other."""
        seconds = [trial.seconds for trial in self.journal.trials.values()]
        each = np.mean(seconds or [self.job.train.stat().st_size / _BYTES_A_SECOND])
        return float(each) * (self.plan.trials + FOLDS * MEASURED - len(seconds))

    def _missing(self) -> Iterator[Trial | None]:
        for number in range(self.plan.trials if self.plan.method != "pbt" else 0):
            if (number, 0) not in self.journal.trials:
                yield Trial(number, self._parameters(number))
        while self._running:
            yield None
        best = ranked(self.journal.trials, self.plan.metric)[:MEASURED]
        for fold in range(1, FOLDS + 1):
            for trial in best:
                if (trial.number, fold) not in self.journal.trials:
                    yield Trial(trial.number, trial.parameters, fold=fold)

    def _parameters(self, number: int) -> dict[str, Any]:
        draws = np.random.default_rng([self.job.seed, number])
        if self.plan.method == "tpe":
            self._tpe.reseed(int(draws.integers(1 << 32)))
            return dict(self._tpe.suggest(str(number)))
        return {name: option.draw(draws) for name, option in self.plan.space.items()}

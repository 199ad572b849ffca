"""Suggests trials to Ray Tune and records their results."""

from __future__ import annotations

import random
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

import numpy as np
from ray.tune import Stopper
from ray.tune.search import Searcher

from tondo.features.system.compute_time import ComputeTime, count
from tondo.training.definition.metrics import is_higher_better
from tondo.training.progress import Progress, ProgressReporter
from tondo.training.tuning.fitting import Job, job_settings
from tondo.training.tuning.journal import Journal
from tondo.training.tuning.search import SearchPlan
from tondo.training.tuning.step_trials import StepsJob
from tondo.training.tuning.trial import DONE, FAILED, FOLD_COUNT, Trial, rank_trials

MEASURED = 3
"""The number of top trials that are rerun on folds to estimate their noise."""
_BYTES_PER_SECOND = 1_000_000
"""The assumed throughput of a trial, used until the first trial finishes."""


class JournaledSearch(Searcher, Stopper):  # type: ignore[misc]
    """Suggests the trials missing from the journal, then fold reruns of the best trials.

    Also acts as the stopper that stops all trials when the budget is spent.
    """

    def __init__(
        self, plan: SearchPlan, job: Job, journal: Journal, report: ProgressReporter
    ) -> None:
        super().__init__(metric="value", mode="max" if is_higher_better(plan.metric) else "min")
        self.plan, self.journal, self._report = plan, journal, report
        self._seed = job_settings(job).seed
        self._files = job.frame.paths if isinstance(job, StepsJob) else (job.train,)
        self._is_finished = self.is_cancelled = False
        self._running: dict[str, Trial] = {}
        self._queue = self._pending_trials()
        if plan.method == "tpe":
            from tondo.training.tuning.on_ray.tpe import TpeSearch

            self._tpe = TpeSearch(plan.space, self.mode, journal.full_data_trials())

    def __getstate__(self) -> dict[str, Any]:
        """Returns an empty state, because a search resumes from its journal instead."""
        return {}

    def suggest(self, trial_id: str) -> Mapping[str, Any] | str | None:
        """Returns the next trial's config, or None while waiting for running trials."""
        trial = None if self.stop_all() else next(self._queue, None)
        if trial is not None:
            self._running[trial_id] = trial
            return {"number": trial.number, "parameters": trial.parameters, "fold": trial.fold}
        self._is_finished = not self._running
        return Searcher.FINISHED if self.is_exhausted() else None

    def is_exhausted(self) -> bool:
        """Whether all trials that will run have been started."""
        return self._is_finished or self.stop_all()

    def on_trial_result(self, trial_id: str, result: Mapping[str, Any]) -> None:
        """Records a trial's intermediate result and compute time."""
        count(result.get("compute_time", ComputeTime()))
        self._running[trial_id] = result["trial"]

    def on_trial_complete(
        self, trial_id: str, result: Mapping[str, Any] | None = None, error: bool = False
    ) -> None:
        """Records a finished trial. ``result`` is None if its process died on every retry."""
        if result is not None:
            self.on_trial_result(trial_id, result)
        trial = self._running.pop(trial_id)
        trial = replace(trial, state=FAILED, reason="the trial's process died") if error else trial
        if self.plan.halving and trial.state == DONE and not trial.seen:
            trial = replace(trial, reason=f"it reported no {self.plan.metric} while training")
        if self.plan.method == "tpe" and not trial.fold:
            value, is_failed = {"value": trial.value}, trial.state == FAILED
            self._tpe.on_trial_complete(str(trial.number), value, error=is_failed)
        self.keep(trial)

    def keep(self, trial: Trial) -> None:
        """Writes a finished trial to the journal and reports progress."""
        self.journal.write(trial)
        best_trials = rank_trials(self.journal.trials, self.plan.metric)[:1]
        metrics = {f"best {self.plan.metric}": trial.value or 0.0 for trial in best_trials}
        self._report(
            Progress("trials", len(self.journal.full_data_trials()), self.plan.trials, metrics)
        )

    def __call__(self, trial_id: str, result: Mapping[str, Any]) -> bool:
        """Records the results of population based training, which has no searcher.

        Generations with the same parameters count as one trial. Never stops a trial.
        """
        if "generation" in result:
            random.seed(self._seed + result["generation"])  # seeds Ray's next generation
            count(result["compute_time"])
            finished_trials = self.journal.full_data_trials()
            if result["trial"].parameters not in [trial.parameters for trial in finished_trials]:
                self.keep(replace(result["trial"], number=len(finished_trials)))
        return False

    def stop_all(self) -> bool:
        """Whether the budget is spent or the search was canceled."""
        trial_seconds = sum(
            t.seconds for t in (*self.journal.trials.values(), *self._running.values())
        )
        is_timed_out = self.journal.seconds() >= self.plan.seconds
        return self.is_cancelled or is_timed_out or trial_seconds >= self.plan.trial_seconds

    def expected_seconds(self) -> float:
        """Estimates how long the remaining trials would take if run sequentially."""
        durations = [trial.seconds for trial in self.journal.trials.values()]
        size = sum(file.stat().st_size for file in self._files)
        mean_seconds = np.mean(durations or [size / _BYTES_PER_SECOND])
        return float(mean_seconds) * (self.plan.trials + FOLD_COUNT * MEASURED - len(durations))

    def _pending_trials(self) -> Iterator[Trial | None]:
        for number in range(self.plan.trials if self.plan.method != "pbt" else 0):
            if (number, 0) not in self.journal.trials:
                yield Trial(number, self._sample_parameters(number))
        while self._running:
            yield None
        best_trials = rank_trials(self.journal.trials, self.plan.metric)[:MEASURED]
        for fold in range(1, FOLD_COUNT + 1):
            for trial in best_trials:
                if (trial.number, fold) not in self.journal.trials:
                    yield Trial(trial.number, trial.parameters, fold=fold)

    def _sample_parameters(self, number: int) -> dict[str, Any]:
        rng = np.random.default_rng([self._seed, number])
        if self.plan.method == "tpe":
            self._tpe.reseed(int(rng.integers(1 << 32)))
            return dict(self._tpe.suggest(str(number)))
        return {name: option.draw(rng) for name, option in self.plan.space.items()}

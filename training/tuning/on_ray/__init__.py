"""Runs a hyperparameter search with Ray Tune, or sequentially in-process if that is faster."""

from __future__ import annotations

import math
import sys
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from ray.tune.schedulers import AsyncHyperBandScheduler, FIFOScheduler, TrialScheduler

from tondo.features.system.clock import Clock
from tondo.training.definition.metrics import is_higher_better
from tondo.training.errors import TrainingError
from tondo.training.progress import ProgressReporter
from tondo.training.trainers.port import Trainer
from tondo.training.tuning.fitting import Job, SearchTask, TrialStopped, job_settings, run_trial
from tondo.training.tuning.journal import Journal
from tondo.training.tuning.on_ray.population import run_generations
from tondo.training.tuning.on_ray.trials import MEASURED, JournaledSearch
from tondo.training.tuning.on_ray.workers import Workers, run_on_cluster, to_tune_result
from tondo.training.tuning.rungs import REDUCTION_FACTOR
from tondo.training.tuning.search import SearchPlan
from tondo.training.tuning.space import JOB_SETTINGS
from tondo.training.tuning.step_trials import StepsJob, StepsSharer
from tondo.training.tuning.trial import FAILED, Trial, Trials, rank_trials

__all__ = ["MEASURED", "Ports", "Workers", "search"]


@dataclass(frozen=True, slots=True)
class Ports:
    """The external dependencies of a hyperparameter search.

    ``workers`` takes the estimated sequential run time in seconds. It returns the cluster's
    workers, or None if a cluster is not worth the overhead. ``share_steps`` sends them a project.
    """

    trainer: Trainer
    clock: Clock
    report: ProgressReporter
    workers: Callable[[float], Workers | None] = lambda seconds: None
    share_steps: StepsSharer | None = None


def search(
    plan: SearchPlan,
    job: Job,
    folder: Path,
    ports: Ports,
    about: Mapping[str, Any] | None = None,
) -> Trials:
    """Runs the trials missing from the journal in ``folder``, and returns all trials.

    Each trial varies ``job`` and reads its rows. The best trials are rerun with one fold removed
    at a time, to estimate noise. Raises TrainingError if no trial finishes, or Conflict if the
    search started with a different plan, job or ``about``.
    """
    settings = job_settings(job)
    journal_inputs = {
        **(about or {}),
        "parameters": dict(settings.parameters),
        "settings": [*(getattr(settings, name) for name in JOB_SETTINGS), str(settings.metric)],
        "space": {name: repr(option) for name, option in plan.space.items()},
        "search": [str(plan.metric), plan.method, plan.halving, plan.trials],
    }
    if plan.method == "pbt":  # PBT searches from earlier releases cannot be resumed
        journal_inputs["population based training"] = "by Ray Tune"
    journal = Journal(folder / "trials.jsonl", ports.clock, journal_inputs)
    searcher = JournaledSearch(plan, job, journal, ports.report)
    scheduler = _asha_scheduler(job, journal.trials) if plan.halving else FIFOScheduler()
    task = SearchTask(job, ports.trainer, plan.metric, folder / "folds")
    if plan.method == "pbt":
        run_generations(searcher, task, folder, ports.workers(math.inf), ports.share_steps)
    while not searcher.is_exhausted():
        if workers := ports.workers(searcher.expected_seconds()):
            run_on_cluster(searcher, scheduler, task, folder, workers, ports.share_steps)
        else:
            _run_next_trial(searcher, scheduler, task)
    if not rank_trials(journal.trials, plan.metric):
        raise _no_results_error(journal.trials)
    return journal.trials


def _asha_scheduler(job: Job, trials: Trials) -> AsyncHyperBandScheduler:
    """Returns an ASHA scheduler that keeps the top third after 1/9 and 1/3 of the rounds."""
    if isinstance(job, StepsJob):  # see StepCurve
        mode, first, last = "max", 1, sys.maxsize
    else:
        mode, last = "max" if is_higher_better(job.metric) else "min", job.rounds - 1
        first = max(1, job.rounds // REDUCTION_FACTOR**2 // job.report_every) * job.report_every
    scheduler = AsyncHyperBandScheduler(
        "rounds",
        "watched",
        mode,
        max_t=last,
        grace_period=first,
        reduction_factor=REDUCTION_FACTOR,
        stop_last_trials=False,
    )
    for trial in trials.values():
        for point in trial.seen:
            _scheduler_decision(scheduler, replace(trial, seen=(point,)))
    return scheduler


def _scheduler_decision(scheduler: TrialScheduler, trial: Trial) -> str:
    """Returns a scheduler's decision for a trial run outside Ray Tune, using a stub trial."""
    stub = SimpleNamespace(trial_id=trial.number)
    scheduler.on_trial_add(None, stub)
    decision: str = scheduler.on_trial_result(None, stub, to_tune_result(trial))
    return decision


def _run_next_trial(searcher: JournaledSearch, scheduler: TrialScheduler, task: SearchTask) -> None:
    """Runs the next trial in-process, calling the searcher and scheduler directly.

    Ray Tune adds more than half a second of overhead per trial.
    """
    config = searcher.suggest("here")
    if not isinstance(config, dict):
        return

    def report(trial: Trial) -> None:
        searcher.on_trial_result("here", to_tune_result(trial))
        if searcher.stop_all() or _scheduler_decision(scheduler, trial) == TrialScheduler.STOP:
            raise TrialStopped(trial)

    try:
        trial = run_trial(task, Trial(**config), report)
    except TrialStopped as ended:
        if searcher.stop_all():
            return
        trial = ended.args[0]
    searcher.on_trial_complete("here", to_tune_result(trial))


def _no_results_error(trials: Trials) -> TrainingError:
    reasons = Counter(trial.reason for trial in trials.values() if trial.state == FAILED)
    if not reasons:
        return TrainingError(
            "no trial finished within the budget", "Increase the time budget, or use fewer rounds."
        )
    reason, count = reasons.most_common(1)[0]
    return TrainingError(f"all {len(trials)} trials failed, {count} of them with: {reason}")

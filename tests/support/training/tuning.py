"""Checks that the result of a search can be trained again."""

from __future__ import annotations

from pathlib import Path

from tondo.training.trainers.port import TrainingJob
from tondo.training.trainers.xgboost import LocalTrainer
from tondo.training.tuning.fitting import SearchTask, override_parameters, run_trial
from tondo.training.tuning.trial import Trial, Trials, rank_trials


def assert_can_be_trained_again(job: TrainingJob, trials: Trials, folder: Path) -> None:
    """The parameters of the best trial say all about its model."""
    best = rank_trials(trials, job.metric)[0]
    task = SearchTask(override_parameters(job, best.parameters), LocalTrainer(), job.metric, folder)
    assert run_trial(task, Trial(0, {}), lambda trial: None).value == best.value

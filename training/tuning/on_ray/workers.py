"""Runs trials on the workers of a Ray cluster."""

from __future__ import annotations

import math
import os
import shutil
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from ray import tune
from ray.tune.schedulers import TrialScheduler

from tondo.features.system.compute_time import ComputeMeter
from tondo.training.on_ray.shared_files import SharedFile, share_file, with_local_files
from tondo.training.tuning.fitting import SearchTask, run_trial
from tondo.training.tuning.on_ray.trials import JournaledSearch
from tondo.training.tuning.trial import STOPPED, Trial

_MAX_RETRIES = 3
"""The number of retries for a trial whose process died."""


@dataclass(frozen=True, slots=True)
class Workers:
    """The resources that each trial needs on the connected cluster.

    If ``own_disks`` is set, nodes share no disk and get copies of the job's files.
    """

    needed: tune.PlacementGroupFactory
    own_disks: bool = False


def to_tune_result(trial: Trial) -> dict[str, Any]:
    """Converts a trial to a Ray Tune result. Fold reruns report 0 rounds to avoid pruning."""
    return {
        "trial": trial,
        "value": trial.value,
        "rounds": 0 if trial.fold else trial.rounds,
        "watched": trial.seen[-1][1] if trial.seen else math.nan,
        "done": trial.state != STOPPED,
    }


def run_on_cluster(
    searcher: JournaledSearch,
    scheduler: TrialScheduler,
    task: SearchTask,
    folder: Path,
    workers: Workers,
) -> None:
    """Runs the remaining trials in parallel, up to the cluster's capacity."""
    paths = (task.job.train, task.job.validate) if workers.own_disks else ()
    trainable = tune.with_parameters(
        search_trial, task=task, files=[share_file(path) for path in paths]
    )
    run_tuner(
        searcher,
        trainable,
        folder,
        workers,
        search_alg=searcher,
        scheduler=scheduler,
        num_samples=-1,
    )


def run_tuner(
    searcher: JournaledSearch, trial: Any, folder: Path, workers: Workers | None, **options: Any
) -> None:
    """Runs Ray Tune in a thread, so that it cannot replace the cancellation signal handlers."""
    # The journal has all results, and the run reports its progress itself.
    os.environ.update({"TUNE_DISABLE_AUTO_CALLBACK_LOGGERS": "1", "RAY_AIR_NEW_OUTPUT": "0"})
    shutil.rmtree(folder / "tune", ignore_errors=True)
    tuner = tune.Tuner(
        tune.with_resources(trial, workers.needed if workers else {"cpu": 1}),
        tune_config=tune.TuneConfig(reuse_actors=True, **options),
        run_config=tune.RunConfig(
            name="tune",
            storage_path=str(folder.absolute()),
            stop=searcher,
            failure_config=tune.FailureConfig(max_failures=_MAX_RETRIES),
            verbose=0,
        ),
    )
    with ThreadPoolExecutor(1) as executor:
        try:
            executor.submit(tuner.fit).result()
        except BaseException:
            searcher.is_cancelled = True
            raise


def search_trial(config: Mapping[str, Any], task: SearchTask, files: Sequence[SharedFile]) -> None:
    """Runs one trial on a worker."""
    if files:
        job = with_local_files(task.job, files)
        task = replace(task, job=job, folds=job.train.parent)
    meter = start_meter()

    def report(trial: Trial) -> None:
        nonlocal meter
        usage, meter = meter.elapsed(), start_meter()
        tune.report({**to_tune_result(trial), "compute_time": usage})

    report(run_trial(task, Trial(**config), report))


def start_meter() -> ComputeMeter:
    """Starts measuring the current trial's compute time."""
    return ComputeMeter(tune.get_context().get_trial_resources().required_resources.get("GPU", 0))

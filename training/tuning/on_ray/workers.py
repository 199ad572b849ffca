"""Runs trials on the workers of a Ray cluster."""

from __future__ import annotations

import math
import os
import shutil
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from ray import tune
from ray.tune.schedulers import TrialScheduler

from tondo.features.system.compute_time import ComputeMeter
from tondo.features.system.lake_files import resolve_file_system
from tondo.features.system.shared_files import open_share
from tondo.training.on_ray.metric_code import send_code_along
from tondo.training.trainers.shared_job import SharedJob, share_job
from tondo.training.tuning.fitting import SearchTask, run_trial
from tondo.training.tuning.on_ray.trials import JournaledSearch
from tondo.training.tuning.trial import STOPPED, Trial

_MAX_RETRIES = 3
"""The number of retries for a trial whose process died."""


@dataclass(frozen=True, slots=True)
class Workers:
    """The resources that each trial needs on the connected cluster.

    If nodes share no disk, ``exchange`` is the URL for the job's files and for checkpoints.
    """

    needed: tune.PlacementGroupFactory
    exchange: str = ""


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
    run_tuner(
        searcher,
        search_trial,
        task,
        folder,
        workers,
        search_alg=searcher,
        scheduler=scheduler,
        num_samples=-1,
    )


def run_tuner(
    searcher: JournaledSearch,
    trial: Any,
    task: SearchTask,
    folder: Path,
    workers: Workers | None,
    **options: Any,
) -> None:
    """Runs Ray Tune in a thread, so that it cannot replace the cancellation signal handlers."""
    # The journal has all results, and the run reports its progress itself.
    os.environ.update({"TUNE_DISABLE_AUTO_CALLBACK_LOGGERS": "1", "RAY_AIR_NEW_OUTPUT": "0"})
    shutil.rmtree(folder / "tune", ignore_errors=True)
    with (
        open_share(workers.exchange if workers else "") as share,
        ThreadPoolExecutor(1) as executor,
    ):
        storage, path = resolve_file_system(share.url) if share.url else (None, folder.absolute())
        send_code_along(task.job, task.metric)
        trainable = tune.with_parameters(trial, task=task, job=share_job(share, task.job))
        tuner = tune.Tuner(
            tune.with_resources(trainable, workers.needed if workers else {"cpu": 1}),
            tune_config=tune.TuneConfig(reuse_actors=True, **options),
            run_config=tune.RunConfig(
                name="tune",
                storage_path=str(path),
                storage_filesystem=storage,
                stop=searcher,
                failure_config=tune.FailureConfig(max_failures=_MAX_RETRIES),
                verbose=0,
            ),
        )
        try:
            executor.submit(tuner.fit).result()
        except BaseException:
            searcher.is_cancelled = True
            raise


@contextmanager
def local_task(task: SearchTask, job: SharedJob) -> Iterator[SearchTask]:
    """Yields the task with paths on this node. Copies last only as long as the trial."""
    with job.local_job() as local_job:
        folds = local_job.train.parent / "folds" if job.train.url else task.folds
        yield replace(task, job=local_job, folds=folds)


def search_trial(config: Mapping[str, Any], task: SearchTask, job: SharedJob) -> None:
    """Runs one trial on a worker."""
    meter = start_meter()

    def report(trial: Trial) -> None:
        nonlocal meter
        usage, meter = meter.elapsed(), start_meter()
        tune.report({**to_tune_result(trial), "compute_time": usage})

    with local_task(task, job) as trial_task:
        trial = run_trial(trial_task, Trial(**config), report)
    report(trial)


def start_meter() -> ComputeMeter:
    """Starts measuring the current trial's compute time."""
    return ComputeMeter(tune.get_context().get_trial_resources().required_resources.get("GPU", 0))

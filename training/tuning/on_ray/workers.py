"""Runs trials on the workers of a Ray cluster."""

from __future__ import annotations

import math
import os
import shutil
import sys
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from ray import tune
from ray.tune.schedulers import TrialScheduler

from tondo.features.system.compute_time import ComputeMeter
from tondo.features.system.lake_files import resolve_file_system
from tondo.features.system.scratch_folder import scratch_folder
from tondo.features.system.shared_files import FileShare, open_share
from tondo.training.definition.metrics import AnyMetric, Metric
from tondo.training.on_ray.metric_code import send_code_along
from tondo.training.trainers.port import Trainer
from tondo.training.trainers.shared_job import SharedJob, share_job
from tondo.training.tuning.fitting import SearchTask, TrialStopped, run_trial
from tondo.training.tuning.on_ray.trials import JournaledSearch
from tondo.training.tuning.step_trials import SharedSteps, StepsJob, StepsSharer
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


@dataclass(frozen=True, slots=True)
class SharedTask:
    """A ``SearchTask`` that any node can run. ``folds`` is None if nodes share no disk."""

    job: SharedJob | SharedSteps
    trainer: Trainer
    metric: AnyMetric
    folds: Path | None

    @contextmanager
    def local_task(self) -> Iterator[SearchTask]:
        """Yields the task with paths on this node. Copies last only as long as the trial."""
        with self.job.local_job() as job, TemporaryDirectory(dir=scratch_folder()) as scratch:
            yield SearchTask(job, self.trainer, self.metric, self.folds or Path(scratch) / "folds")


def to_tune_result(trial: Trial) -> dict[str, Any]:
    """Converts a trial to a Ray Tune result. Fold reruns report 0 rounds to avoid pruning."""
    position, value = trial.seen[-1] if trial.seen else (0, math.nan)
    return {
        "trial": trial,
        "value": trial.value,
        "rounds": 0 if trial.fold else position,
        "watched": value,
        "done": trial.state != STOPPED,
    }


def run_on_cluster(
    searcher: JournaledSearch,
    scheduler: TrialScheduler,
    task: SearchTask,
    folder: Path,
    workers: Workers,
    share_steps: StepsSharer | None,
) -> None:
    """Runs the remaining trials in parallel, up to the cluster's capacity."""
    run_tuner(
        searcher,
        search_trial,
        task,
        folder,
        workers,
        share_steps,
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
    share_steps: StepsSharer | None,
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
        trainable = tune.with_parameters(trial, task=_share_task(share, task, share_steps))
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


def _share_task(share: FileShare, task: SearchTask, share_steps: StepsSharer | None) -> SharedTask:
    job, metric = task.job, task.metric
    shared_job: SharedJob | SharedSteps
    if isinstance(job, StepsJob):
        assert share_steps is not None
        shared_job = share_steps(share, job)
        metric = metric.without_code() if isinstance(metric, Metric) else metric  # it is reloaded
    else:
        send_code_along(job, metric)
        shared_job = share_job(share, job)
    return SharedTask(shared_job, task.trainer, metric, None if share.url else task.folds)


def search_trial(config: Mapping[str, Any], task: SharedTask) -> None:
    """Runs one trial on a worker."""
    meter = start_meter()

    def report(trial: Trial) -> None:
        nonlocal meter
        usage, meter = meter.elapsed(), start_meter()
        try:
            tune.report({**to_tune_result(trial), "compute_time": usage})
        except SystemExit as error:  # how Ray Tune stops a trial, and not the step's own exit
            raise TrialStopped from error

    try:
        with task.local_task() as trial_task:
            trial = run_trial(trial_task, Trial(**config), report)
        report(trial)
    except TrialStopped:
        sys.exit(0)


def start_meter() -> ComputeMeter:
    """Starts measuring the current trial's compute time."""
    return ComputeMeter(tune.get_context().get_trial_resources().required_resources.get("GPU", 0))

"""Fault-tolerant training on Ray Train. Resuming from a checkpoint produces the same model."""

from __future__ import annotations

import os
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, replace
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

import ray
import ray.train
from ray.exceptions import RayActorError
from ray.train import TrainingFailedError

from tondo.features.errors import TondoError, Unavailable, is_transient
from tondo.features.on_ray.capacity import read_capacity
from tondo.features.on_ray.task_runner import TaskRunner
from tondo.features.system.capacity import requested_amounts
from tondo.features.system.compute_time import ComputeMeter, ComputeTime, count
from tondo.features.system.lake_files import resolve_file_system
from tondo.features.system.ray_internals.callbacks import create_trainer_class
from tondo.features.system.ray_internals.cluster import is_draining
from tondo.features.system.shared_files import open_share
from tondo.features.system.storage import copy_recursive
from tondo.training.definition.task_options import minimum_workers
from tondo.training.errors import TrainingError, WorkerDidNotStart
from tondo.training.on_ray.checkpoint_index import CheckpointIndex
from tondo.training.on_ray.metric_code import send_code_along
from tondo.training.on_ray.worker_store import (
    FileWorkerStore,
    PreemptionNotice,
    RayWorkerStore,
    WorkerStore,
)
from tondo.training.package.devices import CPU, GPU
from tondo.training.progress import Progress, ProgressReporter, ignore_progress
from tondo.training.trainers.local import local_trainer
from tondo.training.trainers.partitions import STEP, with_partitions
from tondo.training.trainers.port import FittedModel, Trainer, TrainingJob
from tondo.training.trainers.resumable import Checkpoint, read_checkpoint, write_checkpoint
from tondo.training.trainers.shared_job import SharedJob, share_job

_PROGRESS_KEY, _ERROR_KEY, _ATTEMPTS_KEY, _USAGE_KEY = "progress", "error", "attempts", "taken"
_FROM_DISK_KEY = "from-disk"
_POLL_SECONDS = 0.25
_DRAIN_POLL_SECONDS = 2.0
_PREEMPTION_EVENT = threading.Event()
"""Set in a worker whose process or node is about to be terminated."""
_STARTUP_MESSAGE = "Failed to startup worker"
_OOM_MESSAGE = "low on memory"
_RAY_TRAIN_ENV = {
    # A report waits until the controller next polls its workers, by default every 2 s.
    "RAY_TRAIN_HEALTH_CHECK_INTERVAL_S": "0.05",
    # Workers detect a draining node on their own. Ray's watcher is an extra process, which
    # takes seconds to start.
    "RAY_TRAIN_ENABLE_PREEMPTION_WATCHER": "0",
}


class RayTrainer(Trainer):
    """Trains on the Ray cluster that this process is connected to.

    ``storage`` is a path shared by all nodes, or an object storage URL. It holds a checkpoint
    folder per job name, so a job restarted under the same name resumes from its last checkpoint.
    ``workers`` is a count or a (min, max) range. Each worker gets ``cpus`` CPUs on a node with the
    given ``labels`` and trains on its own shard, from disk if the shard does not fit in ``memory``.
    ``framework`` is a CanvasModel framework name. Without a shared disk, the workers get their rows
    through ``exchange``, which defaults to ``storage``.
    """

    def __init__(
        self,
        storage: Path | str,
        *,
        workers: int | tuple[int, int] = 1,
        cpus: int = 1,
        gpus: float = 0,
        failures: int = 3,
        gpu_type: str = "",
        memory: int = 0,
        labels: Mapping[str, str] | None = None,
        framework: str = "xgboost",
        exchange: str = "",
    ) -> None:
        self._has_shared_disk = isinstance(storage, Path)
        self._storage = str(storage.absolute() if isinstance(storage, Path) else storage)
        self._workers = workers
        self._exchange = "" if self._has_shared_disk else exchange or self._storage
        self._options: dict[str, Any] = {"num_cpus": cpus, "num_gpus": gpus, "memory": memory}
        self._placement: dict[str, Any] = {
            "accelerator_type": gpu_type or None,
            "label_selector": dict(labels) if labels else None,
        }
        self._failures = failures
        self._framework = framework

    def fit(self, job: TrainingJob, report: ProgressReporter) -> FittedModel:
        options = {name: each for name, each in (self._options | self._placement).items() if each}
        tasks = TaskRunner(job.name, lambda _, *counts: report(Progress(STEP, *counts)), options)
        device = GPU if self._options["num_gpus"] else CPU
        create_trainer = partial(local_trainer, self._framework, device)
        fitted_model = self._fit_global(job, report)
        return with_partitions(fitted_model, job, create_trainer, partial(tasks, "partition"))

    def _fit_global(self, job: TrainingJob, report: ProgressReporter) -> FittedModel:
        start_time, store = time.perf_counter(), self._open_store(job)
        store.remove(_ERROR_KEY)
        job = replace(job, memory=job.memory or int(self._options["memory"]))
        scaling = self._scaling_config(job)
        send_code_along(job)
        with (
            open_share(self._exchange) as share,
            _ray_train_environment(),
            _forward_progress(store, report),
            _record_usage(store),
        ):
            build = partial(self._build_trainer, share_job(share, job), store, scaling)
            result = self._fit_with_retries(job, build, self._failures)
        if error := store.read(_ERROR_KEY):
            message, hint, is_transient = error
            raise (Unavailable if is_transient else TrainingError)(message, hint)
        if result.checkpoint is None:
            raise TrainingError(
                f"{job.name} ended without a checkpoint",
                f"See the files in {self._storage}/{job.name}.",
            )
        checkpoint, seconds = _load_checkpoint(result.checkpoint), time.perf_counter() - start_time
        attempts = len(store.read(_ATTEMPTS_KEY))
        fitted_model = local_trainer(self._framework).finish(job, checkpoint, seconds, attempts)
        return replace(fitted_model, from_disk=bool(store.read(_FROM_DISK_KEY)))

    def _open_store(self, job: TrainingJob) -> WorkerStore:
        if not self._has_shared_disk:
            return RayWorkerStore(job.name)
        folder = Path(self._storage) / job.name
        folder.mkdir(parents=True, exist_ok=True)
        return FileWorkerStore(folder)

    def _scaling_config(self, job: TrainingJob) -> Any:
        options, count = self._options | self._placement, minimum_workers(self._workers)
        cpus = read_capacity().fit(job.name, options, count)["num_cpus"]
        return ray.train.ScalingConfig(
            num_workers=self._workers,
            resources_per_worker=requested_amounts(self._options | {"num_cpus": cpus}),
            use_gpu=bool(options["num_gpus"]),
            **self._placement,
        )

    def _fit_with_retries(self, job: TrainingJob, build: Callable[[], Any], retries: int) -> Any:
        try:
            result = build().fit()
            # Preempted workers return True. Resume the run on new workers.
            return self._fit_with_retries(job, build, retries) if result.return_value else result
        except TrainingFailedError as error:
            raise _to_training_error(job, error) from error
        except RayActorError as error:
            # Ray restarts dead workers, but not their controller.
            if not retries:
                raise _to_training_error(job, error) from error
        return self._fit_with_retries(job, build, retries - 1)

    def _build_trainer(self, shared: SharedJob, store: WorkerStore, scaling: Any) -> Any:
        job = shared.job
        config = {
            "job": shared,
            "notes": store,
            "framework": self._framework,
            "gpus": self._options["num_gpus"],
        }
        storage, path = resolve_file_system(self._storage)
        index = CheckpointIndex(storage, f"{path}/{job.name}")
        index.repair()
        return create_trainer_class(
            _ray_trainer_class(self._workers, self._framework), _install_sigterm_handler
        )(
            _train_worker,
            train_loop_config=config,
            scaling_config=scaling,
            run_config=ray.train.RunConfig(
                name=job.name,
                storage_path=path,
                storage_filesystem=None if self._has_shared_disk else storage,
                failure_config=ray.train.FailureConfig(max_failures=self._failures),
                checkpoint_config=ray.train.CheckpointConfig(num_to_keep=2),
                callbacks=[index],
            ),
        )


def _to_training_error(job: TrainingJob, error: Exception) -> TrainingError:
    """Converts a Ray failure to a TrainingError without the traceback."""
    failures = getattr(error, "worker_failures", {0: error})
    reason = str(next(iter(failures.values()))).strip()
    if _OOM_MESSAGE in reason:
        return TrainingError(
            f"{job.name}: a worker was killed because its node ran out of memory",
            "Request a larger node with Resources(memory=…), or train on fewer rows.",
        )
    kind = WorkerDidNotStart if _STARTUP_MESSAGE in reason else TrainingError
    return kind(
        f"{job.name} failed on the cluster: {reason.splitlines()[-1]}",
        "See the Ray job's log for the traceback.",
    )


def _ray_trainer_class(workers: int | tuple[int, int], framework: str) -> Any:
    """Returns the Ray trainer class. A single worker skips the slow-loading collective backend."""
    if workers == 1:
        from ray.train.v2.api.data_parallel_trainer import DataParallelTrainer

        return DataParallelTrainer
    names = {"xgboost": "XGBoostTrainer", "lightgbm": "LightGBMTrainer"}
    library = framework if framework in names else "torch"
    return getattr(import_module(f"ray.train.{library}"), names.get(library, "TorchTrainer"))


def _install_sigterm_handler() -> None:
    """Handles SIGTERM as a preemption notice. Must be called from the main thread."""
    previous_handler = signal.getsignal(signal.SIGTERM)

    def on_sigterm(signum: int, frame: Any) -> None:
        if _PREEMPTION_EVENT.is_set() and callable(previous_handler):
            previous_handler(signum, frame)  # a second SIGTERM stops the process
        _PREEMPTION_EVENT.set()

    signal.signal(signal.SIGTERM, on_sigterm)


def _watch_node() -> None:
    """Signals preemption when this worker's node starts draining."""
    node_id = ray.get_runtime_context().get_node_id()
    while not _PREEMPTION_EVENT.wait(_DRAIN_POLL_SECONDS):
        if is_draining(node_id):
            _PREEMPTION_EVENT.set()


class _Preempted(Exception):
    """Raised to stop a preempted worker after it has saved a checkpoint."""


def _train_worker(config: dict[str, Any]) -> bool:
    """Runs the training loop in a worker. Returns True if the worker was preempted.

    A model error would recur on every retry, so it is recorded in the store. The next attempt then
    exits immediately, and the driver raises the error.
    """
    job, store, meter = config["job"].job, config["notes"], ComputeMeter(config["gpus"])
    context = ray.train.get_context()
    rank, world_size = context.get_world_rank(), context.get_world_size()
    if store.read(_ERROR_KEY):
        return False
    latest_checkpoint = ray.train.get_checkpoint()
    start = _load_checkpoint(latest_checkpoint) if latest_checkpoint else Checkpoint()
    if rank == 0:
        attempts = store.read(_ATTEMPTS_KEY) or []
        store.write(_ATTEMPTS_KEY, [*attempts, [os.getpid(), start.rounds]])
    if job.network is None:  # XGBoost and LightGBM would spend seconds importing sklearn
        sys.modules.setdefault("sklearn", None)  # type: ignore[arg-type]
    trainer = local_trainer(config["framework"], GPU if config["gpus"] else CPU)
    if config["framework"] == "lightgbm" and world_size > 1:
        job = _with_network_parameters(job)
    # Workers of an earlier attempt may still be shutting down.
    attempt_id = ray.get_runtime_context().get_placement_group_id()
    notice = PreemptionNotice(store, f"notice-{attempt_id}", world_size, _PREEMPTION_EVENT.is_set)
    threading.Thread(target=_watch_node, daemon=True).start()

    def save_checkpoint(checkpoint: Checkpoint) -> None:
        store.write(f"{_USAGE_KEY}-{rank}-{os.getpid()}", asdict(meter.elapsed()))
        _report_checkpoint(checkpoint, job, store, rank)
        if notice.has_reached_last_round(checkpoint.rounds):
            raise _Preempted

    try:
        with replace(config["job"], job=job).local_job() as local_job:
            rows = trainer.load_rows(local_job, rank, world_size)
            if rows.from_disk:
                store.write(_FROM_DISK_KEY, True)
            trainer.train(rows, local_job, start, save_checkpoint, notice.should_stop_after)
    except _Preempted:
        return True
    except TondoError as error:
        store.write(_ERROR_KEY, [error.what, error.hint, is_transient(error)])
        if world_size > 1:  # otherwise the other workers would hang
            raise
    return False


def _with_network_parameters(job: TrainingJob) -> TrainingJob:
    """Returns the job with LightGBM's distributed training parameters added."""
    from ray.train.lightgbm import get_network_params

    network_parameters = {"tree_learner": "data", "pre_partition": True, **get_network_params()}
    return replace(job, parameters={**job.parameters, **network_parameters})


def _report_checkpoint(
    checkpoint: Checkpoint, job: TrainingJob, store: WorkerStore, rank: int
) -> None:
    """Reports metrics to Ray Train. Rank 0 also uploads the checkpoint."""
    metrics = checkpoint.numbers()
    if rank != 0:
        ray.train.report(metrics)
        return
    with tempfile.TemporaryDirectory() as folder:
        write_checkpoint(Path(folder), checkpoint)
        ray_checkpoint = ray.train.Checkpoint.from_directory(folder)
        ray.train.report(
            metrics, checkpoint=ray_checkpoint, checkpoint_upload_fn=_upload_checkpoint
        )
    store.write(_PROGRESS_KEY, [checkpoint.rounds, job.rounds, metrics])


def _upload_checkpoint(checkpoint: Any, name: str) -> Any:
    """Uploads a checkpoint to Ray Train's storage. Ray's own upload can swallow errors."""
    storage = ray.train.get_context().get_storage()
    path = storage.build_checkpoint_path_from_name(name)
    copy_recursive(checkpoint.filesystem, checkpoint.path, storage.storage_filesystem, path)
    return ray.train.Checkpoint(path, storage.storage_filesystem)


def _load_checkpoint(checkpoint: Any) -> Checkpoint:
    with checkpoint.as_directory() as folder:
        return read_checkpoint(Path(folder))


@contextmanager
def _record_usage(store: WorkerStore) -> Iterator[None]:
    """Records the workers' compute time on exit, as of their last checkpoints."""
    try:
        yield
    finally:
        for name in store.names():
            if name.startswith(_USAGE_KEY):
                count(ComputeTime(**store.read(name)))


@contextmanager
def _forward_progress(store: WorkerStore, report: ProgressReporter) -> Iterator[None]:
    """Forwards worker progress to ``report`` until the block exits."""
    if report is ignore_progress:
        yield
        return
    stop_event = threading.Event()

    def poll() -> None:
        last_progress, is_stopped = None, False
        while not is_stopped:
            is_stopped = stop_event.wait(_POLL_SECONDS)
            progress = store.read(_PROGRESS_KEY)
            if progress != last_progress:
                last_progress = progress
                report(Progress("train", *progress))

    thread = threading.Thread(target=poll, daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop_event.set()
        thread.join()


@contextmanager
def _ray_train_environment() -> Iterator[None]:
    """Sets the environment variables that Ray Train reads when it starts a run."""
    previous_env = {name: os.environ.get(name) for name in _RAY_TRAIN_ENV}
    os.environ.update(_RAY_TRAIN_ENV)
    try:
        yield
    finally:
        for name, value in previous_env.items():
            os.environ.pop(name)
            if value is not None:
                os.environ[name] = value

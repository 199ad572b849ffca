"""Trains the folds of a backtest as Ray tasks, on nodes that need not share a disk."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import ray

from tondo.app.errors import TondoError
from tondo.app.models.runs.service.run_sharing import (
    SharedFrame,
    SharedProject,
    share_frame,
    without_steps,
)
from tondo.app.models.runs.service.trainers import in_process_trainer
from tondo.features.on_ray.capacity import read_capacity
from tondo.features.system.clock import SystemClock
from tondo.features.system.compute_time import count, with_compute_time
from tondo.features.system.scratch_folder import scratch_folder
from tondo.features.system.shared_files import open_share
from tondo.training.backtest.fitting import FoldWorkers
from tondo.training.backtest.fold_model import FoldModel, train_fold
from tondo.training.canvas import CanvasModel
from tondo.training.definition.task_options import task_options
from tondo.training.errors import TrainingError
from tondo.training.progress import ignore_progress
from tondo.training.steps import RunContext
from tondo.training.trainers.port import LazyTrainer

_MAX_RETRIES = 3
"""The number of times a fold is retried after losing its worker or node."""


@contextmanager
def ray_workers(
    model: CanvasModel, project: SharedProject | None, exchange: str
) -> Iterator[FoldWorkers]:
    """Yields workers on the connected cluster, and cancels their unfinished folds on exit."""
    capacity, unfinished = read_capacity(), dict[Any, ExitStack]()
    options = capacity.fit(f"{model.family}: a fold", task_options(model.resources))
    task = ray.remote(with_compute_time(_train, model.resources.gpus))

    def submit(context: RunContext) -> Callable[[], FoldModel]:
        with ExitStack() as stack:
            frame = share_frame(stack.enter_context(open_share(exchange)), context.frame)
            reference = task.options(
                name=f"backtest:{context.run_id}", max_retries=_MAX_RETRIES, **options
            ).remote(without_steps(context.model), frame, context.run_id, project)
            unfinished[reference] = stack.pop_all()

        def wait() -> FoldModel:
            trained_model = _wait_for_fold(reference)
            unfinished.pop(reference).close()
            return trained_model

        return wait

    whole_cpus = options | {"num_cpus": max(model.resources.cpus, 1)}
    try:
        # One more than fits, so that a worker never waits for its rows to be written.
        yield FoldWorkers(submit, sum(node.slots(whole_cpus) for node in capacity.nodes) + 1)
    finally:
        for reference, files in unfinished.items():
            ray.cancel(reference)
            files.close()


def _wait_for_fold(reference: Any) -> FoldModel:
    model: FoldModel
    try:
        model, compute_time = ray.get(reference)
    except ray.exceptions.RayTaskError as error:
        if isinstance(error.cause, TondoError):
            raise error.cause from None
        raise
    except ray.exceptions.RayError as error:
        raise TrainingError(
            f"the worker that trained a fold was lost: {type(error).__name__}",
            "Repeat the command to resume. If memory ran out, set resources=Resources(memory=…).",
        ) from error
    count(compute_time)
    return model


def _train(
    model: CanvasModel, frame: SharedFrame, run_id: str, project: SharedProject | None
) -> FoldModel:
    with TemporaryDirectory(dir=scratch_folder()) as folder, ExitStack() as stack:
        if project:
            model, _ = stack.enter_context(project.restore_steps(model))
        context = RunContext(
            model=model,
            frame=stack.enter_context(frame.local_frame()),
            run_id=run_id,
            folder=Path(folder),
            trainer=LazyTrainer(lambda: in_process_trainer(model)),
            clock=SystemClock(),
            report=ignore_progress,
        )
        return train_fold(context)

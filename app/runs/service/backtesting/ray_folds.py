"""Trains the folds of a backtest as Ray tasks, on nodes that need not share a disk."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import ray

from tondo.app.errors import TondoError
from tondo.app.installation.current_project import detect_project
from tondo.app.projects.service.loading.paths import load_model
from tondo.app.projects.service.sending import extract_project, pack_project
from tondo.app.runs.service.cluster_fit import live_nodes
from tondo.app.runs.service.isolated_steps import task_options
from tondo.app.runs.service.model_files import find_project_dir
from tondo.app.runs.service.trainers import in_process_trainer
from tondo.app.runs.service.user_errors import locate_user_errors
from tondo.features.system.clock import SystemClock
from tondo.features.system.compute_time import count, with_compute_time
from tondo.training.backtest.fitting import FoldWorkers
from tondo.training.backtest.fold_model import FoldModel, train_fold
from tondo.training.canvas import STEPS, CanvasModel
from tondo.training.dataset import TrainingFrame
from tondo.training.errors import TrainingError
from tondo.training.on_ray.shared_files import SharedFile, share_file
from tondo.training.progress import ignore_progress
from tondo.training.steps import RunContext
from tondo.training.trainers.port import LazyTrainer
from tondo.training.trainers.scratch_folder import scratch_folder

_MAX_RETRIES = 3
"""The number of times a fold is retried after losing its worker or node."""


@dataclass(frozen=True, slots=True)
class _ProjectCode:
    """A model file on the node ``node``, and an archive of its project for other nodes."""

    file: Path
    node: str
    project: str
    archive: SharedFile | None

    def local_file(self) -> Path:
        """Returns the model file's path on this node."""
        if self.archive is None or ray.get_runtime_context().get_node_id() == self.node:
            return self.file
        folder = self.archive.copy().with_suffix(".project")
        if not folder.exists():
            extract_project(self.archive.copy(), folder, self.project)
        return folder / self.file.relative_to(find_project_dir(self.file))


@contextmanager
def ray_workers(model: CanvasModel, file: Path) -> Iterator[FoldWorkers]:
    """Yields workers on the connected cluster, and cancels their unfinished folds on exit."""
    resources, nodes, unfinished = model.resources, live_nodes(ray), set[Any]()
    options, code = task_options(resources), None
    if any(getattr(model, step) for step in STEPS):
        node, project = ray.get_runtime_context().get_node_id(), find_project_dir(file)
        code = _ProjectCode(file, node, detect_project(project), None)
        if len(nodes) == 1 and nodes[0].can_fit(resources):  # nodes that join later lack the code
            options["label_selector"] = {**resources.labels, "ray.io/node-id": node}
        else:
            with pack_project(project) as archive:
                code = replace(code, archive=share_file(archive))
    task = ray.remote(with_compute_time(_train, resources.gpus))

    def submit(context: RunContext) -> Callable[[], FoldModel]:
        # Workers import custom steps from the project, as pickle cannot find its modules.
        no_steps: dict[str, Any] = dict.fromkeys(STEPS)
        fold_model = replace(context.model, **no_steps)
        rows, name = share_file(context.frame.paths[0]), f"backtest:{context.run_id}"
        reference = task.options(name=name, max_retries=_MAX_RETRIES, **options).remote(
            fold_model, context.frame, rows, context.run_id, code
        )
        unfinished.add(reference)

        def wait() -> FoldModel:
            trained_model = _wait_for_fold(reference)
            unfinished.remove(reference)
            return trained_model

        return wait

    cpus = sum(node.resources.get("CPU", 0) for node in nodes if node.can_fit(resources))
    try:
        # One more than fits, so that a worker never waits for its rows to be written.
        yield FoldWorkers(submit, int(cpus // max(resources.cpus, 1)) + 1)
    finally:
        for reference in unfinished:
            ray.cancel(reference)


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
    model: CanvasModel,
    frame: TrainingFrame,
    rows: SharedFile,
    run_id: str,
    code: _ProjectCode | None,
) -> FoldModel:
    file = code.local_file() if code else None
    with (
        TemporaryDirectory(dir=scratch_folder()) as folder,
        locate_user_errors(*([find_project_dir(file)] if file else [])),
    ):
        if file:
            definition = load_model(file)
            model = replace(model, **{step: getattr(definition, step) for step in STEPS})
        context = RunContext(
            model=model,
            frame=replace(frame, paths=(rows.copy().rename(Path(folder, rows.name)),)),
            run_id=run_id,
            folder=Path(folder),
            trainer=LazyTrainer(lambda: in_process_trainer(model)),
            clock=SystemClock(),
            report=ignore_progress,
        )
        return train_fold(context)

"""Trials that run a model's own steps, for searches that a single training job cannot describe."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Protocol

import numpy as np

from tondo.features.system.clock import Clock
from tondo.features.system.scratch_folder import scratch_folder
from tondo.features.system.shared_files import FileShare
from tondo.training import steps
from tondo.training.caching.cache import StepOutput
from tondo.training.caching.keys import Project, model_for_step
from tondo.training.canvas import CanvasModel, Resources
from tondo.training.dataset import Dataset, TrainingFrame
from tondo.training.definition.gpus import call_step
from tondo.training.package import Package
from tondo.training.package.child import with_retries
from tondo.training.progress import Progress, ProgressReporter, ignore_progress
from tondo.training.scoring.evaluation import outcomes
from tondo.training.scoring.metrics import measure
from tondo.training.scoring.retrieval import evaluation_runtime, retrieval_items
from tondo.training.stepping import CacheContext, Stepper
from tondo.training.steps import RunContext
from tondo.training.trainers.port import Trainer
from tondo.training.tuning.space import JOB_SETTINGS, Space, boundary_settings
from tondo.training.tuning.trial import Trial, rows_outside_fold


@dataclass(frozen=True, slots=True, eq=False)
class StepsJob:
    """The model that each trial varies, and its rows. ``caching`` serves only ``prepare``."""

    model: CanvasModel
    frame: TrainingFrame
    run_id: str
    clock: Clock
    caching: CacheContext | None = None


class SharedSteps(Protocol):
    """A ``StepsJob`` whose code and rows any node can read. It holds none of the code itself."""

    def local_job(self) -> AbstractContextManager[StepsJob]:
        """Yields the job with the project loaded, and with the paths of its files on this node."""
        ...


StepsSharer = Callable[[FileShare, StepsJob], SharedSteps]


class _TrialContext(RunContext):
    """Also reports what a step logs, so that its trial can be stopped."""

    def log(self, step: float, /, **values: float) -> None:
        super().log(step, **values)
        numbers = {name: float(value) for name, value in values.items() if value is not None}
        self.report(Progress("train", math.ceil(step), numbers=numbers))


def needs_steps(model: CanvasModel, space: Space, project: Project | None) -> bool:
    """Whether a trial is more than the built-in train step's job with other parameters."""
    if model.train or model.assemble or (model.prepare and project is None):
        return True
    names = project.code(model, "prepare").names if project else ()
    prepared_with = model_for_step("prepare", model, names).settings()
    for settings in boundary_settings(space):
        varied = model.with_settings(settings)
        if settings.keys() - {*varied.parameters, *JOB_SETTINGS}:  # such as half_life
            return True
        if model_for_step("prepare", varied, names).settings() != prepared_with:
            return True
    return False


def run_steps(
    job: StepsJob, trial: Trial, trainer: Trainer, report: ProgressReporter
) -> tuple[float | None, int]:
    """Trains and packages a trial's model. Returns its validation metric and its rounds."""
    # A refit would learn the rows that the trial is scored on.
    model = replace(job.model.with_settings(trial.parameters), refit=False)
    with TemporaryDirectory(dir=scratch_folder()) as folder:
        context: RunContext = _TrialContext(
            model=model,
            frame=job.frame,
            run_id=f"{job.run_id}-trial-{trial.number}-{trial.fold}",
            folder=Path(folder),
            trainer=trainer,
            clock=job.clock,
            report=ignore_progress,
        )
        dataset: Dataset = Stepper(context, job.caching, _call_here).run("prepare").value
        if trial.fold:
            train, validate = (
                split.take(np.flatnonzero(rows_outside_fold(len(split.label), trial.fold)))
                for split in (dataset.train, dataset.validate)
            )
            dataset = replace(dataset, train=train, validate=validate)
        outputs = {"prepare": StepOutput(dataset, "")}
        Stepper(replace(context, report=report), None, _call_here, outputs).run_until("train")
        Stepper(context, None, _call_here, outputs).run_until("assemble")
        value = _validation_metric(model, dataset, outputs["assemble"].value)
        return value, outputs["train"].value.best_round + 1


def _call_here(step: str, needed: Resources, context: RunContext, inputs: Sequence[Any]) -> Any:
    """Runs a step that has its own resources. A trial has been given those of ``train``."""
    function = getattr(context.model, step) or getattr(steps, step)
    return call_step(step, function, context, inputs, has_gpu=step == "train" and needed.gpus > 0)


def _validation_metric(model: CanvasModel, dataset: Dataset, package: Package) -> float | None:
    split = dataset.for_package(package).validate
    with package.share_runtime(with_retries(package.open_runtime)):
        scores = evaluation_runtime(package, retrieval_items(dataset)).predict(split.matrix)
    dataset.answer.check(scores)
    if dataset.answer.kind != "retrieval" and not np.isfinite(scores).all():
        return None
    return measure(model.metric, outcomes(split, scores), dataset.answer)

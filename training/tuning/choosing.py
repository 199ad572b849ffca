"""Runs the hyperparameter search that precedes training the final model."""

from __future__ import annotations

import shutil
import sys
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import NoReturn

import orjson

from tondo.features.system.extras import install_hint
from tondo.training import steps
from tondo.training.caching.cache import StepCache
from tondo.training.canvas import STEPS, CanvasModel
from tondo.training.dataset import TrainingFrame
from tondo.training.definition.metrics import Metric
from tondo.training.gates.comparison import frame_for_service
from tondo.training.progress import Progress, ProgressReporter, ignore_progress
from tondo.training.run import RunExecutor, RunPorts, create_context
from tondo.training.run_inputs import RunInputs
from tondo.training.scoring.plots import plot_search
from tondo.training.splits import Split
from tondo.training.trainers.port import Trainer, TrainingJob
from tondo.training.tuning.fitting import Job
from tondo.training.tuning.on_ray import Ports, search
from tondo.training.tuning.search import SearchPlan
from tondo.training.tuning.step_trials import StepsJob, needs_steps
from tondo.training.tuning.trial import TRIALS_FILE, rank_trials, summarize_trials

SEARCH_FOLDER, PLOT_FILE = "search", "trials.png"


def select_hyperparameters(
    model: CanvasModel,
    inputs: RunInputs,
    plan: SearchPlan,
    ports: Ports,
    run_ports: RunPorts,
    execute: RunExecutor,
) -> CanvasModel:
    """Runs a search and returns the model with the best trial's settings.

    The test rows are not used. Writes the ranked trials (``trials.json``) and a plot to the run's
    folder. An interrupted search resumes with its original data files.
    """
    folder = inputs.folder / SEARCH_FOLDER
    project = inputs.caching.project if inputs.caching else None
    frame = frame_for_service(model.service, inputs.frames, inputs.plans)
    about = {"features": frame.plan.fingerprint}
    ports.report(Progress("prepare"))
    job: Job
    if needs_steps(model, plan.space, project):
        split, frame = _pin_rows(model.split, frame, folder / "data")
        job = StepsJob(
            replace(model, split=split), frame, inputs.run_id, ports.clock, inputs.caching
        )
        if project:
            about["steps"] = " ".join(project.code(model, name).digest for name in STEPS[:-1])
    else:
        recorder = _JobRecorder()
        execute(
            _run_until_fit,
            model,
            replace(inputs, folder=folder / "new"),
            replace(run_ports, trainer=recorder, report=ignore_progress),
        )
        job = _pin_data_files(recorder.job, folder)
    if isinstance(metric := model.metric, Metric) and inputs.caching:
        about["metric"] = f"{metric.better} {inputs.caching.project.metric_code([metric])}"
    trials = search(plan, job, folder, ports, about)
    data = summarize_trials(trials, plan.metric)
    try:
        plot_search(inputs.folder / PLOT_FILE, trials.values(), plan.space, plan.metric)
    except ModuleNotFoundError as error:
        data["noPlot"] = f"{error}. {install_hint(error)}"
    (inputs.folder / TRIALS_FILE).write_bytes(orjson.dumps(data, option=orjson.OPT_INDENT_2))
    for subfolder in ("data", "folds", "models", "tune"):
        shutil.rmtree(folder / subfolder, ignore_errors=True)
    return model.with_settings(rank_trials(trials, plan.metric)[0].parameters)


class _JobCaptured(Exception):
    """Raised to abort the train step once its job has been captured."""


class _JobRecorder(Trainer):
    """A trainer that captures the built-in train step's job instead of running it."""

    job: TrainingJob

    def fit(self, job: TrainingJob, report: ProgressReporter) -> NoReturn:
        self.job = replace(job, partitions=None)  # a search tunes the global model
        raise _JobCaptured


def _run_until_fit(model: CanvasModel, inputs: RunInputs, ports: RunPorts) -> None:
    """Runs the model's steps until they submit a job to the trainer, a ``_JobRecorder``."""
    context = create_context(model, inputs, ports)
    dataset = (model.prepare or steps.prepare)(context)
    with suppress(_JobCaptured):
        steps.train(context, dataset)


def _pin_rows(split: Split, frame: TrainingFrame, folder: Path) -> tuple[Split, TrainingFrame]:
    """Copies the frame and the split to ``folder``, or reuses those of an interrupted search."""
    values = StepCache(folder / "values", sys.maxsize)
    if entry := values.get("rows", None):
        split, frame = entry.value
        return split, frame
    folder.mkdir(parents=True, exist_ok=True)
    copies = tuple(folder.absolute() / f"{index}.parquet" for index in range(len(frame.paths)))
    for path, copy in zip(frame.paths, copies, strict=True):
        shutil.copyfile(path, copy)
    frame = replace(frame, paths=copies)
    values.put("rows", (split, frame))
    return split, frame


def _pin_data_files(job: TrainingJob, folder: Path) -> TrainingJob:
    """Moves the job's files to the search folder, or reuses an interrupted search's files."""
    source_dir, data_dir = job.train.parent, folder / "data"
    if not data_dir.exists():
        source_dir.rename(data_dir)  # atomic
    shutil.rmtree(folder / "new", ignore_errors=True)
    return replace(job, train=data_dir / job.train.name, validate=data_dir / job.validate.name)

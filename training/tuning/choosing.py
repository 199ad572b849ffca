"""Finds the best settings of a model before its ordinary run, on the data of that run."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path
from typing import NoReturn

import orjson

from tondo.features.errors import BadInput
from tondo.features.system.extras import install_hint
from tondo.training import steps
from tondo.training.canvas import CanvasModel
from tondo.training.comparison import frame_of
from tondo.training.plots import plot_search
from tondo.training.progress import Progress, Report, silent
from tondo.training.run import RunInputs
from tondo.training.steps import RunContext
from tondo.training.trainers.port import Trainer, TrainingJob
from tondo.training.tuning.on_ray import Ports, search
from tondo.training.tuning.search import Plan
from tondo.training.tuning.trial import TRIALS, ranked, summary

FOLDER, PICTURE = "search", "trials.png"


def choose(model: CanvasModel, inputs: RunInputs, plan: Plan, ports: Ports) -> CanvasModel:
    """Searches, and returns the model with the settings of the best trial.

    The test rows play no part. The run's folder then has the ranked trials as ``trials.json``, and
    a plot. A search that was interrupted goes on with the files that it began with.
    """
    folder, recorder = inputs.folder / FOLDER, _Recorder()
    frame = frame_of(model.service, inputs.frames, inputs.plans)
    context = RunContext(
        model=model,
        frame=frame,
        run_id=inputs.run_id,
        folder=folder / "new",
        trainer=recorder,
        clock=ports.clock,
        report=silent,
    )
    ports.report(Progress("prepare"))
    job = _kept(_job_of(context, recorder), folder)
    trials = search(plan, job, folder, ports, {"features": frame.plan.fingerprint})
    data = summary(trials, plan.metric)
    try:
        plot_search(inputs.folder / PICTURE, trials.values(), plan.space, plan.metric)
    except ModuleNotFoundError as error:
        data["noPlot"] = f"{error}. {install_hint(error)}"
    (inputs.folder / TRIALS).write_bytes(orjson.dumps(data, option=orjson.OPT_INDENT_2))
    for big in ("data", "folds", "models", "tune"):
        shutil.rmtree(folder / big, ignore_errors=True)
    return model.with_settings(ranked(trials, plan.metric)[0].parameters)


class _Recorded(Exception):
    """Ends the train step once it has given its job to the trainer."""


class _Recorder(Trainer):
    """Notes the job instead of training, so that any train step can be searched."""

    job: TrainingJob

    def fit(self, job: TrainingJob, report: Report) -> NoReturn:
        self.job = job
        raise _Recorded


def _job_of(context: RunContext, recorder: _Recorder) -> TrainingJob:
    """What the model's train step asks of its trainer."""
    model = context.model
    dataset = (model.prepare or steps.prepare)(context)
    try:
        (model.train or steps.train)(context, dataset)
    except _Recorded:
        return recorder.job
    raise BadInput(
        f"the train step of {model.family} does not use the trainer of the run",
        "Call context.trainer.fit in it, so that its parameters can be searched.",
    )


def _kept(job: TrainingJob, folder: Path) -> TrainingJob:
    """The job with its files in the search's folder, or with those that a search began with."""
    new, data = job.train.parent, folder / "data"
    if folder not in new.parents:  # the files are the train step's own
        return job
    if not data.exists():
        new.rename(data)  # whole or not at all
    shutil.rmtree(folder / "new", ignore_errors=True)
    return replace(job, train=data / job.train.name, validate=data / job.validate.name)

"""Population based training (PBT), which adapts hyperparameters during training.

Each generation trains a fraction of the rounds. Ray then replaces the worst members with perturbed
copies of the best. The result is a parameter schedule that reproduces the model in an ordinary
training run.
"""

from __future__ import annotations

import random
from collections.abc import Mapping
from contextlib import nullcontext, suppress
from dataclasses import asdict, dataclass, replace
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
import orjson
from ray import tune
from ray.tune.schedulers import PopulationBasedTraining

from tondo.features.system.compute_time import ComputeMeter
from tondo.features.system.scratch_folder import scratch_folder
from tondo.training.definition.metrics import is_higher_better
from tondo.training.package.devices import CPU
from tondo.training.progress import ProgressReporter
from tondo.training.trainers.port import FittedModel, Trainer, TrainingJob
from tondo.training.trainers.settings import parameters_at_round
from tondo.training.trainers.xgboost import LocalTrainer
from tondo.training.tuning.fitting import SearchTask, job_settings, run_trial
from tondo.training.tuning.on_ray.trials import JournaledSearch
from tondo.training.tuning.on_ray.workers import SharedTask, Workers, run_tuner, start_meter
from tondo.training.tuning.search import generation_ends
from tondo.training.tuning.step_trials import StepsSharer
from tondo.training.tuning.trial import DONE, FAILED, Trial

_TRIAL_FILE = "trial.json"
_NOT_CONTINUABLE = (
    "population-based training can continue only a train step that uses the run's trainer once. "
    "Choose --search tpe or random"
)


def run_generations(
    searcher: JournaledSearch,
    task: SearchTask,
    folder: Path,
    workers: Workers | None,
    share_steps: StepsSharer | None,
) -> None:
    """Trains all remaining generations, storing the models in ``folder``."""
    end_rounds = generation_ends(job_settings(task.job))
    random.seed(job_settings(task.job).seed)  # Ray's scheduler samples from the global RNG
    scheduler = PopulationBasedTraining(
        "generation",
        "value",
        searcher.mode,
        perturbation_interval=1,
        hyperparam_mutations={n: option.steps() for n, option in searcher.plan.space.items()},
        log_config=False,
        synch=True,
    )
    population_size = searcher.plan.trials // len(end_rounds)
    run_tuner(
        searcher,
        search_member,
        task,
        folder,
        workers,
        share_steps,
        scheduler=scheduler,
        num_samples=population_size,
    )


def search_member(config: Mapping[str, Any], task: SharedTask) -> None:
    """Trains a population member for one generation.

    On a shared disk, models are kept, so that a resumed search need not train them again.
    """
    meter, parent = start_meter(), tune.get_checkpoint()
    with TemporaryDirectory(dir=scratch_folder()) as scratch:
        models = task.folds.with_name("models") if task.folds else Path(scratch)
        with (
            task.local_task() as member_task,
            parent.as_directory() if parent else nullcontext() as start,
        ):
            model = _train_generation(config, member_task, Path(start) if start else None, models)
        _report(member_task, model, meter)


@dataclass(slots=True)
class _CountingTrainer(Trainer):
    trainer: Trainer
    count: int = 0

    def fit(self, job: TrainingJob, report: ProgressReporter) -> FittedModel:
        self.count += 1
        return self.trainer.fit(job, report)


def _train_generation(
    config: Mapping[str, Any], task: SearchTask, parent: Path | None, models: Path
) -> Path:
    ends = generation_ends(job_settings(task.job))
    parent_trial = _read_trial(parent) if parent else None
    generation = ends.index(parent_trial.parameters["rounds"]) + 1 if parent_trial else 0
    parameters = {**_extend_schedule(parent_trial, config), "rounds": ends[generation]}
    digest = sha256(orjson.dumps(parameters, option=orjson.OPT_SORT_KEYS)).hexdigest()
    model = models / digest[:20]
    if not model.exists():
        staging_dir = models / tune.get_context().get_trial_id()
        start = parent if parent_trial and parent_trial.state == DONE else None
        device = task.trainer.device if isinstance(task.trainer, LocalTrainer) else CPU
        trainer = _CountingTrainer(LocalTrainer(start, staging_dir, device))
        trial = run_trial(replace(task, trainer=trainer), Trial(0, parameters), lambda trial: None)
        if trainer.count > 1 or (trial.state == DONE and not trainer.count):
            trial = replace(trial, state=FAILED, value=None, reason=_NOT_CONTINUABLE)
        staging_dir.mkdir(parents=True, exist_ok=True)
        (staging_dir / _TRIAL_FILE).write_bytes(orjson.dumps(asdict(trial)))
        with suppress(OSError):  # another member with the same parameters was first
            staging_dir.rename(model)
    return model


def _report(task: SearchTask, model: Path, meter: ComputeMeter) -> None:
    trial, ends = _read_trial(model), generation_ends(job_settings(task.job))
    generation = ends.index(trial.parameters["rounds"])
    worst_value = -np.inf if is_higher_better(task.metric) else np.inf
    result = {
        "trial": trial,
        "value": worst_value if trial.value is None else trial.value,
        "generation": generation + 1,
        "done": generation + 1 == len(ends),
        "compute_time": meter.elapsed(),
    }
    tune.report(result, checkpoint=tune.Checkpoint.from_directory(model))


def _read_trial(model_dir: Path) -> Trial:
    return Trial(**orjson.loads((model_dir / _TRIAL_FILE).read_bytes()))


def _extend_schedule(parent_trial: Trial | None, config: Mapping[str, Any]) -> Mapping[str, Any]:
    """Returns the parent trial's parameters with ``config`` appended to their schedule."""
    if parent_trial is None:
        return config
    parameters, rounds = parent_trial.parameters, parent_trial.parameters["rounds"]
    if parameters_at_round(parameters, rounds).items() >= config.items():
        return parameters
    return {**parameters, "schedule": [*parameters.get("schedule", []), [rounds, config]]}

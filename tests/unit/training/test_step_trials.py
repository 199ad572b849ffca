"""A trial of a model with its own steps scores what a training with its parameters would."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from sklearn.impute import SimpleImputer
from sklearn.metrics import roc_auc_score
from sklearn.pipeline import make_pipeline
from sklearn.tree import DecisionTreeClassifier

from tests.support.training.learnable_flights import flights_model, flights_plan, write_flights
from tondo.features.durations import HOUR
from tondo.features.testing import ManualClock
from tondo.training import fit_sklearn, steps
from tondo.training.caching.cache import StepCache
from tondo.training.caching.keys import Project
from tondo.training.dataset import TrainingFrame
from tondo.training.progress import Progress, ignore_progress
from tondo.training.stepping import CacheContext
from tondo.training.trainers.xgboost import LocalTrainer
from tondo.training.tuning.choosing import _pin_rows
from tondo.training.tuning.fitting import SearchTask, run_trial
from tondo.training.tuning.on_ray import Ports, search
from tondo.training.tuning.rungs import StepCurve
from tondo.training.tuning.search import SearchPlan
from tondo.training.tuning.space import read_space
from tondo.training.tuning.step_trials import StepsJob, needs_steps
from tondo.training.tuning.trial import Trial, rank_trials, summarize_trials

PROJECT = Project(Path(__file__), (Path(__file__).parent, Path(__file__).parent))


def steps_job(folder: Path, **changes: Any) -> StepsJob:
    frame = TrainingFrame(flights_plan(), (write_flights(folder / "rows.parquet"),), {})
    return StepsJob(flights_model(**{"rounds": 10, **changes}), frame, "run", ManualClock())


def trial_of(job: StepsJob, parameters: dict[str, Any], fold: int = 0) -> Trial:
    task = SearchTask(job, LocalTrainer(), job.model.metric, Path())
    return run_trial(task, Trial(0, parameters, fold=fold), lambda trial: None)


def train_twice(context: Any, dataset: Any) -> Any:
    """Trains twice: the first run sets the second's rounds. The depth is a custom parameter."""
    first = steps.train(replace(context, model=replace(context.model, parameters={})), dataset)
    parameters = {"max_depth": context.model.parameters["levels"]}
    model = replace(context.model, parameters=parameters, rounds=first.best_round + 2)
    return steps.train(replace(context, model=model), dataset)


def train_estimator(context: Any, dataset: Any) -> Any:
    estimator = DecisionTreeClassifier(max_depth=context.model.parameters["levels"], random_state=0)
    return fit_sklearn(make_pipeline(SimpleImputer(), estimator), dataset)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("changes", "name", "values"),
    [
        ({"train": train_twice}, "levels", (1, 4)),
        ({"train": train_estimator}, "levels", (1, 3)),
        ({}, "half_life", (HOUR, 100 * HOUR)),
    ],
)
def test_a_trial_has_the_validation_metric_of_a_training(
    tmp_path: Path, changes: dict[str, Any], name: str, values: tuple[Any, Any]
) -> None:
    job = steps_job(tmp_path, **changes)
    ports = LocalTrainer(), job.clock, ignore_progress
    scores = []
    for value in values:
        model = job.model.with_settings({name: value})
        context = steps.RunContext(model, job.frame, "run", tmp_path / str(value), *ports)
        dataset = steps.prepare(context)
        package = steps.assemble(context, dataset, (model.train or steps.train)(context, dataset))
        predictions = package.open_runtime().predict(package.prepare_table(dataset.validate.table))
        scores.append(roc_auc_score(dataset.validate.label, predictions))
    assert scores[0] != scores[1]
    assert [trial_of(job, {name: value}).value for value in values] == pytest.approx(scores)


def test_a_trial_never_learns_its_validation_rows(tmp_path: Path) -> None:
    job = steps_job(tmp_path, train=steps.train)
    plain, refit = (trial_of(job, {"refit": value}).value for value in (False, True))
    assert plain is not None
    assert plain == refit


def test_a_fold_omits_a_fifth_of_the_rows_and_an_error_fails_only_its_trial(tmp_path: Path) -> None:
    def train(context: Any, dataset: Any) -> Any:
        raise ValueError(f"{len(dataset.train.label)} and {len(dataset.validate.table)} rows")

    trial = trial_of(steps_job(tmp_path, train=train), {}, fold=2)
    assert (trial.state, trial.reason) == ("failed", "ValueError: 960 and 320 rows")


def prepare_plainly(context: Any) -> Any:
    (context.frame.paths[0].parent / context.run_id).touch()
    return steps.prepare(context)


def prepare_by_parameter(context: Any) -> Any:
    (context.frame.paths[0].parent / context.run_id).write_text(str(context.model.parameters))
    return steps.prepare(context)


@pytest.mark.parametrize(
    ("changes", "ranges", "expected"),
    [
        ({}, {"max_depth": "1..4", "rounds": "5..9"}, False),
        ({"prepare": prepare_plainly}, {"max_depth": "1..4"}, False),
        ({"prepare": prepare_by_parameter}, {"max_depth": "1..4"}, True),
        ({"prepare": prepare_by_parameter}, {"seed": "1..4"}, False),
        ({"train": train_twice}, {"levels": "1..4"}, True),
        ({}, {"half_life": f"{HOUR},{2 * HOUR}"}, True),
        ({}, {"without": "leg:dest,none"}, True),
    ],
)
def test_steps_run_only_if_the_job_does_not_show_the_parameters(
    changes: dict[str, Any], ranges: dict[str, str], expected: bool
) -> None:
    assert needs_steps(flights_model(**changes), read_space(ranges)[0], PROJECT) is expected


@pytest.mark.parametrize(("prepare", "count"), [(prepare_plainly, 1), (prepare_by_parameter, 2)])
def test_prepare_runs_again_only_if_it_reads_the_parameters(
    tmp_path: Path, prepare: Any, count: int
) -> None:
    job = steps_job(tmp_path, prepare=prepare, train=steps.train, rounds=2)
    job = replace(job, caching=CacheContext(StepCache(tmp_path / "cache"), PROJECT))
    for depth in (1, 2):
        assert trial_of(replace(job, run_id=f"depth{depth}"), {"max_depth": depth}).value
    assert len([*tmp_path.glob("depth*")]) == count


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["logloss", "auc", "loss"])
def test_trials_are_stopped_by_what_their_step_logs(tmp_path: Path, name: str) -> None:
    epochs: dict[str, int] = {}

    def train(context: Any, dataset: Any) -> Any:
        eta = context.model.parameters["eta"]
        for epoch in range(10):
            epochs[context.run_id] = epoch + 1
            try:
                context.log(epoch, **{name: np.float32(eta if name == "auc" else 1 - eta)})
            except Exception:
                pytest.fail("a step must not be able to swallow its stop")
        return steps.train(replace(context, report=ignore_progress), dataset)

    plan = SearchPlan(read_space({"eta": "0.01..0.5"})[0], "auc", 8, "random", halving=True)
    ports = Ports(LocalTrainer(), ManualClock(), ignore_progress)
    trials = search(plan, steps_job(tmp_path, train=train, rounds=2), tmp_path, ports)
    stopped = [trial for trial in trials.values() if trial.state == "stopped"]
    if name == "loss":  # nothing says whether it should rise or fall
        assert not stopped
        assert rank_trials(trials, "auc")[0].reason == "it reported no auc while training"
        return
    assert stopped
    assert all(epochs[f"run-trial-{trial.number}-0"] in (1, 3, 9) for trial in stopped)
    assert all(trial.reason.startswith(name) for trial in stopped)
    best_eta = max(trial.parameters["eta"] for trial in trials.values())
    assert all(trial.parameters["eta"] < best_eta for trial in stopped)
    assert summarize_trials(trials, "auc")["trials"][0]["noise"]


def test_trials_are_compared_after_a_ninth_and_a_third_of_their_first_training() -> None:
    curve = StepCurve(flights_model())
    for total, losses in ((90, 1 / np.arange(1, 91)), (900, np.zeros(900))):
        for done, loss in enumerate(losses, 1):
            curve.add(Progress("train", done, total, {"logloss": loss, "auc": 0.5}))
    assert curve.points == [(1, -1 / 10), (3, -1 / 30)]


def test_a_resumed_search_keeps_its_rows_and_split(tmp_path: Path) -> None:
    job = steps_job(tmp_path)
    content = job.frame.paths[0].read_bytes()
    _pin_rows(job.model.split, replace(job.frame, record={"digest": "old"}), tmp_path / "data")
    write_flights(job.frame.paths[0], 3_000)
    split, frame = _pin_rows(flights_model(3_000).split, job.frame, tmp_path / "data")
    assert (split, frame.record) == (job.model.split, {"digest": "old"})
    assert frame.paths[0].read_bytes() == content

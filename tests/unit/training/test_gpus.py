"""Training uses a requested GPU or refuses. The tests assume a machine without one."""

from __future__ import annotations

import pickle
from dataclasses import replace
from pathlib import Path
from typing import Any

import lightgbm
import pytest
import xgboost
from sklearn.linear_model import LogisticRegression
from sklearn.pipeline import make_pipeline

from tests.support.training.learnable_flights import flights_model, flights_plan, write_flights
from tondo.app.installation.compose import open_platform
from tondo.app.models.runs.service.isolated_steps import IsolatedStepRunner
from tondo.app.models.runs.service.trainers import (
    check_local_gpu,
    create_baseline_trainer,
    in_process_trainer,
)
from tondo.app.models.runs.service.tuning import _trial_resources
from tondo.features.testing import ManualClock
from tondo.training import steps
from tondo.training.canvas import Resources
from tondo.training.dataset import TrainingFrame
from tondo.training.definition.gpus import (
    call_step,
    check_gpu_requests,
    on_cpu,
    without_train_resources,
)
from tondo.training.errors import TrainingError
from tondo.training.package.devices import GpuRefused
from tondo.training.progress import ignore_progress
from tondo.training.stepping import Stepper
from tondo.training.trainers.lightgbm import try_parameters
from tondo.training.trainers.local import local_trainer
from tondo.training.trainers.sklearn import fit_sklearn

ONE_GPU = Resources(gpus=1)


def create_context(folder: Path, **fields: Any) -> steps.RunContext:
    model = flights_model(500, rounds=2, **fields)
    frame = TrainingFrame(flights_plan(), (write_flights(folder / "frame", 500),), {})
    trainer = pickle.loads(pickle.dumps(in_process_trainer(model)))  # as Ray Tune sends it
    return steps.RunContext(model, frame, "r", folder, trainer, ManualClock(0), ignore_progress)


@pytest.mark.parametrize(
    "fields",
    [
        *({"framework": name, "resources": ONE_GPU} for name in ("xgboost", "lightgbm", "torch")),
        *(
            {"framework": name, "parameters": {"device": "cuda"}}
            for name in ("xgboost", "lightgbm")
        ),
    ],
)
def test_trainers_do_not_fall_back_to_the_cpu(tmp_path: Path, fields: dict[str, Any]) -> None:
    with pytest.raises(GpuRefused, match=r"a GPU was requested, but \w+ cannot"):
        Stepper(create_context(tmp_path, **fields)).run_until("train")


@pytest.mark.parametrize("framework", ["xgboost", "lightgbm", "torch", "text"])
def test_local_runs_are_refused_before_reading_data(framework: str) -> None:
    check_local_gpu(flights_model(framework=framework))
    for fields in ({"resources": ONE_GPU}, {"step_resources": {"train": ONE_GPU}}):
        with pytest.raises(GpuRefused):
            check_local_gpu(flights_model(framework=framework, **fields))


def test_xgboost_receives_the_device(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    save_config = xgboost.Booster.save_config
    monkeypatch.setattr(
        xgboost.Booster, "save_config", lambda self: save_config(self).replace('"cpu"', '"cuda:0"')
    )
    with pytest.warns(UserWarning, match="GPU|CUDA"):  # the real library then looks for one
        Stepper(create_context(tmp_path, resources=ONE_GPU)).run_until("train")


def test_lightgbm_receives_the_device(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    devices, train = [], lightgbm.train

    def train_on_cpu(parameters: dict[str, Any], *arguments: Any, **options: Any) -> Any:
        if "valid_sets" not in options:
            return None  # the device check
        devices.append(parameters["device_type"])
        return train({**parameters, "device_type": "cpu"}, *arguments, **options)

    monkeypatch.setattr(lightgbm, "train", train_on_cpu)
    Stepper(create_context(tmp_path, framework="lightgbm", resources=ONE_GPU)).run_until("train")
    assert devices == ["cuda"]


def test_checking_parameters_needs_no_gpu() -> None:
    assert try_parameters('{"device_type": "cuda"}') == b""


@pytest.mark.parametrize(
    ("framework", "parameters", "reason"),
    [
        ("xgboost", {"device": "cpu"}, "device='cpu'"),
        ("xgboost", {"booster": "gblinear"}, "gblinear"),
        ("lightgbm", {"device_type": "cpu"}, "device='cpu'"),
        ("lightgbm", {"linear_tree": True}, "linear trees"),
    ],
)
def test_cpu_only_parameters_are_refused(framework: str, parameters: Any, reason: str) -> None:
    with pytest.raises(GpuRefused, match=reason):
        local_trainer(framework, "cuda").select_device(parameters)


@pytest.mark.parametrize(
    "fields",
    [
        {"resources": Resources(gpus=2)},
        {"step_resources": {"prepare": ONE_GPU}},
        {"step_resources": {"train": Resources(gpus=2)}},
        {"step_resources": {"train": ONE_GPU}, "resources": Resources(workers=2)},
    ],
)
def test_gpus_that_would_be_idle_are_refused(fields: dict[str, Any]) -> None:
    with pytest.raises(GpuRefused):
        check_gpu_requests(flights_model(**fields))


def test_workers_and_custom_steps_may_have_gpus() -> None:
    check_gpu_requests(flights_model(resources=Resources(workers=2, gpus=1)))
    check_gpu_requests(flights_model(prepare=steps.prepare, step_resources={"prepare": ONE_GPU}))


def test_a_step_that_bypasses_the_gpu_trainer_is_refused(tmp_path: Path) -> None:
    def train(context: steps.RunContext, dataset: Any) -> Any:
        return steps.train(replace(context, trainer=local_trainer("xgboost")), dataset)

    context = create_context(tmp_path, resources=ONE_GPU, train=train)
    with pytest.raises(GpuRefused, match="does not use the trainer"):
        Stepper(context).run_until("train")
    Stepper(replace(context, model=without_train_resources(context.model))).run_until("train")


@pytest.mark.parametrize(
    ("estimator", "has_gpu", "reason"),
    [
        (make_pipeline(LogisticRegression()), True, "only on the CPU"),
        (xgboost.XGBClassifier(), True, "only on the CPU"),
        (make_pipeline(xgboost.XGBClassifier(device="cuda")), False, "XGBoost cannot"),
    ],
)
def test_estimators_do_not_ignore_a_gpu(
    tmp_path: Path, estimator: Any, has_gpu: bool, reason: str
) -> None:
    context = create_context(tmp_path)
    inputs = [steps.prepare(context)]
    with pytest.raises(GpuRefused, match=reason):
        call_step(
            "train", lambda _, rows: fit_sklearn(estimator, rows), context, inputs, has_gpu=has_gpu
        )


@pytest.mark.thorough
def test_an_isolated_train_step_uses_its_own_gpu(tmp_path: Path) -> None:
    file = tmp_path / "model.py"
    file.write_text(
        f"from {flights_model.__module__} import flights_model\nMODEL = flights_model()"
    )
    context = create_context(tmp_path, step_resources={"train": ONE_GPU})
    with pytest.raises(TrainingError, match="XGBoost cannot find one"):
        Stepper(context, None, IsolatedStepRunner(tmp_path / "home", file).run).run_until("train")


def test_trials_reserve_the_gpu_that_they_train_on() -> None:
    model = flights_model(resources=ONE_GPU, step_resources={"train": Resources(cpus=2)})
    assert _trial_resources(model) == Resources(cpus=2, gpus=1)


@pytest.mark.parametrize(
    ("framework", "name"), [("xgboost", "device"), ("lightgbm", "device_type")]
)
def test_a_gpu_model_can_be_retrained_on_the_cpu(tmp_path: Path, framework: str, name: str) -> None:
    context = create_context(
        tmp_path, framework=framework, resources=ONE_GPU, parameters={name: "cuda"}
    )
    model = on_cpu(context.model)
    Stepper(replace(context, model=model, trainer=in_process_trainer(model))).run_until("train")


@pytest.mark.parametrize(
    ("fields", "device"),
    [
        ({}, "cpu"),
        ({"resources": ONE_GPU}, "cuda"),
        ({"step_resources": {"train": ONE_GPU}}, "cuda"),
        ({"step_resources": {"train": ONE_GPU}, "train": steps.train}, "cpu"),
    ],
)
def test_local_baselines_get_the_gpu_of_the_built_in_step(fields: Any, device: str) -> None:
    trainer: Any = create_baseline_trainer(open_platform(), flights_model(**fields), None)
    assert trainer.device == device

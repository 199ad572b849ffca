"""A step gets the resources that it asks for, or the run ends with what is missing."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.support.training.learnable_flights import flights_model, flights_plan, write_flights
from tondo.app.errors import BadInput, DefinitionError
from tondo.app.models.runs.service.cluster_fit import check_schedulable
from tondo.app.models.runs.service.isolated_steps import IsolatedStepRunner
from tondo.app.projects.apply.service.loading.paths import load_model
from tondo.features import seconds
from tondo.features.system.capacity import Capacity, Node
from tondo.features.testing import ManualClock
from tondo.training.canvas import Resources
from tondo.training.dataset import TrainingFrame
from tondo.training.definition.task_options import task_options
from tondo.training.errors import TrainingError
from tondo.training.progress import ignore_progress
from tondo.training.stepping import Stepper
from tondo.training.steps import RunContext, prepare
from tondo.training.trainers.xgboost import LocalTrainer

GB = 1_000_000_000
SMALL = Node({"CPU": 8, "memory": 32 * GB})
LARGE = Node({"CPU": 4, "memory": 64 * GB, "GPU": 1, "accelerator_type:A10G": 1})
SPOT = Node({"CPU": 16, "memory": 64 * GB}, {"tondo-spot": "true"})
MODEL = """
import os
from pathlib import Path
from tondo.training.canvas import Resources
from tondo.training import steps
from tests.support.training.learnable_flights import flights_model

def prepare(context):
    (context.folder / "process").write_text(str(os.getpid()))
    return steps.prepare(context)

def assemble(context, dataset, fitted):
    raise ValueError("no room")

MODEL = flights_model(1_000, prepare=prepare, assemble=assemble, rounds=2, step_resources={
    "prepare": Resources(memory=8_000_000_000), "assemble": Resources()})
"""


@pytest.fixture
def stepper(tmp_path: Path) -> Stepper:
    """A model whose steps run in processes of their own, without a cluster."""
    file = tmp_path / "model.py"
    file.write_text(MODEL)
    frame = TrainingFrame(flights_plan(), (write_flights(tmp_path / "frame", 1_000),), {})
    folder = tmp_path / "run"
    folder.mkdir()
    context = RunContext(
        load_model(file), frame, "r", folder, LocalTrainer(), ManualClock(0), ignore_progress
    )
    return Stepper(context, None, IsolatedStepRunner(tmp_path / "home", file).run)


@pytest.mark.thorough
def test_a_step_apart_gives_what_it_gives_here(stepper: Stepper) -> None:
    """Its output comes back whole from another process, and an error with its reason."""
    stepper.run_until("train")
    here = prepare(stepper.context)
    apart = stepper.outputs["prepare"].value
    assert (stepper.context.folder / "process").read_text() != str(os.getpid())
    assert apart.train.table == here.train.table
    assert (apart.test.label == here.test.label).all()
    assert [column.name for column in apart.columns] == [column.name for column in here.columns]
    with pytest.raises(TrainingError, match="ValueError: no room"):
        stepper.run_until("assemble")


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("limit", "what"),
    [
        (Resources(time_limit=seconds(1) // 10), "exceeded its time limit of 100ms"),
        (Resources(memory=1_000_000), "exceeded its memory limit of 0.001 GB"),
    ],
)
def test_a_step_past_its_limit_is_ended(stepper: Stepper, limit: Resources, what: str) -> None:
    """The error names the step and its limit."""
    assert stepper.elsewhere is not None
    with pytest.raises(TrainingError, match=f"step prepare {what}"):
        stepper.elsewhere("prepare", limit, stepper.context, [])


@pytest.mark.parametrize(
    ("needed", "what"),
    [
        (Resources(cpus=32), "32 CPUs"),
        (Resources(gpus=1, gpu_type="H100"), r"1 GPU \(H100\)"),
        (Resources(cpus=8, gpus=0.5), "0.5 GPU"),
        (Resources(memory=65 * GB), "65 GB"),
        (Resources(gpus=1, spot=True), "tondo-spot=true"),
        (Resources(cpus=16, spot=False), "tondo-spot=!true"),
    ],
)
def test_what_no_node_has_is_refused(needed: Resources, what: str) -> None:
    """The error names the step, what it asks for, and what the nodes have."""
    model = flights_model(step_resources={"evaluate": needed})
    with pytest.raises(BadInput, match=f"the step evaluate requires .*{what}") as caught:
        check_schedulable(model, Capacity([SMALL, LARGE, SPOT]))
    assert "1 GPU (A10G), 64 GB; 8 CPUs, 32 GB" in caught.value.hint


def test_what_a_node_has_is_asked_of_ray() -> None:
    """A request that fits passes, and becomes the options of a task."""
    needed = Resources(cpus=2, gpus=0.5, gpu_type="A10G", memory=GB, spot=False)
    check_schedulable(
        flights_model(step_resources={"evaluate": needed}), Capacity([SMALL, LARGE, SPOT])
    )
    assert task_options(needed) == {
        "num_cpus": 2,
        "num_gpus": 0.5,
        "memory": GB,
        "accelerator_type": "A10G",
        "label_selector": {"tondo-spot": "!true", "ray.io/market-type": "!spot"},
    }
    with pytest.raises(DefinitionError, match="prepar"):
        flights_model(step_resources={"prepar": needed})

"""On a cluster, a step runs on a node that has what it asks for."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
import ray

from tests.support.training.learnable_flights import flights_model, flights_plan, write_flights
from tondo.app.errors import BadInput
from tondo.app.installation.home import Home
from tondo.app.models.runs.service.cluster_fit import check_schedulable
from tondo.app.models.runs.service.isolated_steps import IsolatedStepRunner
from tondo.app.models.runs.service.on_workers.driver import WorkerExecutor
from tondo.app.projects.apply.service.loading.paths import load_model
from tondo.features import minutes
from tondo.features.on_ray.capacity import read_capacity
from tondo.features.system.compute_time import total_worker_time
from tondo.features.testing import ManualClock
from tondo.training.artifacts import LocalArtifacts
from tondo.training.caching.cache import StepCache
from tondo.training.caching.keys import Project
from tondo.training.canvas import Resources
from tondo.training.dataset import TrainingFrame
from tondo.training.errors import TrainingError
from tondo.training.gallery import MemoryGallery
from tondo.training.progress import ignore_progress
from tondo.training.provenance import code_state
from tondo.training.run import RunPorts, run_model
from tondo.training.run_inputs import RunInputs
from tondo.training.stepping import CacheContext
from tondo.training.steps import RunContext, prepare
from tondo.training.trainers.xgboost import LocalTrainer

pytestmark = [pytest.mark.usefixtures("ray_session"), pytest.mark.thorough]
MODEL = """
from tests.support.training.learnable_flights import flights_model

MODEL = flights_model(1_000)
"""


def test_a_step_runs_on_a_node_that_has_its_resources(tmp_path: Path) -> None:
    """Its output is the one of this process; what no node has is refused without waiting."""
    file = tmp_path / "model.py"
    file.write_text(MODEL)
    frame = TrainingFrame(flights_plan(), (write_flights(tmp_path / "frame", 1_000),), {})
    clock = ManualClock(0)
    context = RunContext(
        load_model(file), frame, "r", tmp_path, LocalTrainer(), clock, ignore_progress
    )
    needed = Resources(memory=2_000_000_000, spot=False, time_limit=minutes(4))
    check_schedulable(flights_model(step_resources={"prepare": needed}), read_capacity())
    apart, before = IsolatedStepRunner(tmp_path / "home", file, lambda: ray), total_worker_time()
    dataset = apart.run("prepare", needed, context, [])
    assert dataset.train.table == prepare(context).train.table
    assert total_worker_time().cpu > before.cpu
    with pytest.raises(BadInput, match=r"requires 1 CPU, 1 GPU \(H100\), which no node has"):
        check_schedulable(
            flights_model(step_resources={"prepare": Resources(gpus=1, gpu_type="H100")}),
            read_capacity(),
        )


CUSTOM_MODEL = """
from pathlib import Path
from tests.support.training.learnable_flights import flights_model
from tondo.training import Resources, steps

def prepare(context):
    (context.folder / "note").write_text(Path(__file__).with_name("note.txt").read_text())
    return steps.prepare(context)

def train(context, dataset):
    assert context.model.rounds == 3, "wrong rounds"
    return steps.train(context, dataset)

MODEL = flights_model(
    1_000, rounds=3, baselines=(), prepare=prepare, train=train,
    step_resources={"prepare": Resources()},
)
"""


def test_steps_on_a_worker_give_the_same_version(tmp_path: Path) -> None:
    """The worker has only copies of the files. It uses the driver's cache, and leaves nothing."""
    file, home, exchange = tmp_path / "code" / "model.py", Home(tmp_path / "home"), tmp_path / "x"
    file.parent.mkdir()
    file.write_text(CUSTOM_MODEL)
    file.with_name("note.txt").write_text("from the project")
    model, clock = load_model(file), ManualClock(0)
    frame = TrainingFrame(flights_plan(), (write_flights(tmp_path / "frame", 1_000),), {})
    ports = RunPorts(MemoryGallery(clock), LocalArtifacts(home.artifacts), LocalTrainer(), clock)
    inputs = RunInputs("here", {model.service: frame}, tmp_path / "here", code_state(file.parent))
    expected = run_model(model, inputs, ports)

    caching = CacheContext(StepCache(home.steps), Project(file, (file.parent,)))
    inputs = replace(inputs, caching=caching, champion=expected.package)
    execute = WorkerExecutor(home.root, file, str(exchange))
    for name, is_cached in (("first", False), ("second", True)):
        run_inputs = replace(inputs, run_id=name, folder=tmp_path / name)
        result = run_model(model, run_inputs, ports, execute)
        assert result.version.digest == expected.version.digest
        assert result.version.metrics == expected.version.metrics
        assert {step.cached for step in result.steps[1:]} == {is_cached}  # prepare reads a file
    assert (tmp_path / "first" / "note").read_text() == "from the project"
    with pytest.raises(TrainingError, match=r"^model.py:11: AssertionError: wrong rounds"):
        run_model(replace(model, rounds=4), inputs, ports, execute)
    assert list(exchange.iterdir()) == []

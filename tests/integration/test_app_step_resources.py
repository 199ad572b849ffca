"""On a cluster, a step runs on a node that has what it asks for."""

from __future__ import annotations

from pathlib import Path

import pytest
import ray

from tests.support.training.learnable_flights import flights_model, flights_plan, write_flights
from tondo.app.errors import BadInput
from tondo.app.projects.service.loading.paths import load_model
from tondo.app.runs.service.cluster_fit import check_schedulable, live_nodes
from tondo.app.runs.service.isolated_steps import IsolatedStepRunner
from tondo.features import minutes
from tondo.features.system.compute_time import total_worker_time
from tondo.features.testing import ManualClock
from tondo.training.canvas import Resources
from tondo.training.dataset import TrainingFrame
from tondo.training.progress import ignore_progress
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
    check_schedulable(flights_model(step_resources={"prepare": needed}), live_nodes(ray))
    apart, before = IsolatedStepRunner(tmp_path / "home", file, lambda: ray), total_worker_time()
    dataset = apart.run("prepare", needed, context, [])
    assert dataset.train.table == prepare(context).train.table
    assert total_worker_time().cpu > before.cpu
    with pytest.raises(BadInput, match=r"requires 1 CPU, 1 GPU \(H100\), which no node has"):
        check_schedulable(
            flights_model(step_resources={"prepare": Resources(gpus=1, gpu_type="H100")}),
            live_nodes(ray),
        )

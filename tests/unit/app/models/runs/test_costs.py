"""What runs and predictions take is measured, and priced where the prices are known."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import Tondo
from tests.support.app.released_home import unpacked
from tondo.app.installation.settings import TrainingSettings
from tondo.app.models.runs.service.costs import compute_cost
from tondo.features.system.compute_time import ComputeMeter, ComputeTime, count, with_compute_time

pytestmark = pytest.mark.usefixtures("no_plots")


@pytest.mark.parametrize(
    ("taken", "prices", "cost"),
    [
        (ComputeTime(cpu=1800), (0.1, 0), 0.05),
        (ComputeTime(cpu=1800, gpu=7200), (0.1, 2), 4.05),
        (ComputeTime(cpu=1800), (0, 2), None),
        (ComputeTime(cpu=1800, gpu=7200), (0.1, 0), None),
    ],
)
def test_a_cost_needs_every_price(
    taken: ComputeTime, prices: tuple[float, float], cost: float | None
) -> None:
    """A GPU without a price is not taken for free."""
    cpu, gpu = prices
    assert (
        compute_cost(
            taken, TrainingSettings.model_construct(cpu_hour_price=cpu, gpu_hour_price=gpu)
        )
        == cost
    )


def test_children_and_workers_count() -> None:
    """A child process counts once it has ended, a worker once its time is known here.

    The differences of sums are off by a rounding error.
    """
    meter = ComputeMeter()
    spin = "import time\nwhile time.process_time() < 0.2: pass"
    subprocess.run([sys.executable, "-c", spin], check=True)
    child = meter.elapsed()
    assert (child.cpu > 0.15, child.gpu) == (True, 0)
    answer, taken = with_compute_time(
        lambda: count(ComputeTime(cpu=50, gpu=3)) or "done", gpus=0.5
    )()
    assert (answer, taken.cpu > 49.99, 3 < taken.gpu < 4) == ("done", True, True)
    assert meter.elapsed().cpu > 49.99 + child.cpu


def test_runs_and_versions_have_costs(
    tondo: Tondo, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A run that fails has them too, and can be found by them; those of release 0.1 have none."""
    project = unpacked(tmp_path)
    monkeypatch.setenv("TONDO_HOME", str(project / ".tondo"))
    monkeypatch.setenv("TONDO_TRAINING_CPU_HOUR_PRICE", "36")
    monkeypatch.chdir(project)
    empty = tondo("train", "shop.returned", "--local", "--set", "train_until=2026-07-01T00:00:00Z")
    assert "no labeled rows" in empty.err
    (run,) = tondo("runs", "list", "--where", "cost>0", "-o", "json").data
    assert (run["phase"], run["cpuSeconds"] > 0, run["gpuSeconds"]) == ("Failed", True, 0)
    assert run["cost"] == pytest.approx(run["cpuSeconds"] / 100, rel=0.01)

    shown = tondo("models", "show", "shop.returned:1", "-o", "json").data
    costs, row_us = shown["costs"], shown["profile"]["row_us"]
    assert costs["cpuSeconds"] == pytest.approx(row_us / 1e3, rel=0.01)
    assert costs["cost"] == pytest.approx(row_us / 1e5, rel=0.01)

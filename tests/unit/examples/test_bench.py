"""Benchmarks: found by name, each beside a named baseline, their reports of one shape."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest

from tests.conftest import ROOT, Tondo
from tests.unit.conftest import BODY
from tondo.app.errors import BadInput, Unavailable
from tondo.app.installation.compose import open_platform
from tondo.examples.bench.load import LoadTarget
from tondo.examples.bench.point_in_time import assert_values_close
from tondo.examples.bench.prediction_parts import split_by_component, time_handler_steps
from tondo.examples.bench.registry import BASELINES, run_bench
from tondo.examples.bench.training import create_job
from tondo.examples.bench.training_loops import compare_network, compare_search


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("name", "size"),
    [
        ("stream", 1_000),
        ("training", 1_000),
        pytest.param("gallery", 1_000, marks=pytest.mark.thorough),
        pytest.param("language", 1_000, marks=pytest.mark.thorough),
        pytest.param("models", 100, marks=pytest.mark.thorough),
        pytest.param("online-store", 1_000, marks=pytest.mark.thorough),
        pytest.param("growth", 200, marks=pytest.mark.thorough),
        pytest.param("wide", 100, marks=pytest.mark.thorough),
        pytest.param("replay", 10_000, marks=pytest.mark.thorough),
        pytest.param("breadth", 10, marks=pytest.mark.release),
        pytest.param("code", 1_000, marks=pytest.mark.release),
        pytest.param("console", 1, marks=pytest.mark.release),
        pytest.param("ingest", 1_000, marks=pytest.mark.release),
        pytest.param("scale", 10_000, marks=pytest.mark.release),
    ],
)
def test_the_smallest_one_has_its_figures(name: str, size: int) -> None:
    """It ends without an error, with values, and ratios to the baseline that it names.

    In a process of its own, because the memory that others have left would be used again.
    """
    command = [sys.executable, "-m", "tondo.app.cli", "bench", name, "--size", str(size)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout)
    assert list(found) == ["name", "seed", "baseline", "environment", "values", "ratios"]
    assert {"machine", "cpus", "memory_bytes", "python"} <= set(found["environment"])
    wrong = {what: count for what, count in found["values"].items() if "errors" in what}
    assert not any(wrong.values())
    assert min(ratio for ratio in found["ratios"].values() if ratio is not None) > 0


@pytest.mark.thorough
def test_the_plain_training_loops_run(tmp_path: Path) -> None:
    """The command skips them while the platform is down, although they need no cluster."""
    job = create_job(tmp_path, 1_000)
    assert min(compare_network(job)) > 0
    assert min(compare_search(job, tmp_path / "search").values()) > 0


def test_what_cannot_be_measured_says_so(tondo: Tondo) -> None:
    """A wrong name, a platform that is down, and a size from which no number could be had."""
    ran = tondo("bench", "point-in-tim")
    assert (ran.code, ran.out, "point-in-time" in ran.err) == (1, "", True)
    for name in BASELINES:
        if name in ("serving", "steady"):
            with pytest.raises(Unavailable) as error:
                run_bench(open_platform(), name)
            assert "tondo" in error.value.hint
        if name != "console":
            with pytest.raises(BadInput, match="too few to measure"):
                run_bench(open_platform(), name, 9)


@pytest.mark.parametrize(
    ("theirs", "differs"),
    [([1.0, None], False), ([1.0 + 1e-15, None], False), ([1.001, None], True), ([1.0, 0.0], True)],
)
def test_a_difference_is_an_error(theirs: list[float | None], differs: bool) -> None:
    """Values are compared, nulls with nulls; a benchmark of other answers is worth nothing."""
    ours, others = (pa.chunked_array([pa.array(v, pa.float64())]) for v in ([1.0, None], theirs))
    if differs:
        with pytest.raises(AssertionError, match="x: 1 of 2"):
            assert_values_close("x", ours, others)
    else:
        assert_values_close("x", ours, others)


def test_the_parts_of_a_prediction_are_all_of_it(replica: Any) -> None:
    """The steps of the handler add up, and each sample of a profile counts for one part."""
    model = replica.predictor.model("late")
    bodies = [json.dumps(BODY).encode()] * 3
    found = time_handler_steps(
        replica.app, model, LoadTarget("http://here/v1/models/late/predict", bodies)
    )
    whole = found.pop("handler")
    assert sum(found.values()) == pytest.approx(whole, abs=1)
    stacks = [
        "run (uvicorn/main.py);at_once (serving/web/shell.py);read (features/online/reader.py) 5",
        "run (uvicorn/main.py);at_once (serving/web/shell.py);dumps (json/encoder.py) 3",
        "main_loop (ray/_private/worker.py) 2",
    ]
    assert split_by_component(stacks, 200.0) == {
        "features": 100.0,
        "routing, key, answer": 60.0,
        "event loop, network, Ray": 40.0,
    }

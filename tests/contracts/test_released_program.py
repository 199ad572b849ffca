"""Programs written for earlier releases go on working, unchanged."""

from __future__ import annotations

import asyncio
import importlib.util
import os
import subprocess
import sys
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import orjson
import pytest

from tests.support.paths import ROOT

RELEASED = ROOT / "tests" / "released"


def test_a_released_program_runs(tmp_path: Path) -> None:
    """Its imports lack ``tondo.``, and its values are the same."""
    environ = {name: value for name, value in os.environ.items() if name != "TONDO_HOME"}
    done = subprocess.run(
        [sys.executable, str(RELEASED / "program" / "run.py")],
        cwd=tmp_path,
        env={**environ, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    answer = orjson.loads(done.stdout[done.stdout.index("{\n") :])
    assert answer["values"] == {
        "spending__orders_24h": 1,
        "spending__mean_7d": 50.0,
        "spending__last_2": [80.0, 20.0],
        "basket__against_usual": 2.0,
    }


def test_every_offered_module_is_found() -> None:
    """Documentation of release 0.1 named these modules, or they listed there what they offer."""
    import tondo  # noqa: F401 - which makes the short names importable

    names = (RELEASED / "modules.txt").read_text().split()
    assert [name for name in names if importlib.util.find_spec(name) is None] == []


@pytest.mark.parametrize("keyword", ["wanted", "desired"])
def test_a_predictor_loads_a_model_by_either_keyword(keyword: str) -> None:
    """The parameter of ``Predictor.having`` has one name in format 2, and another in format 3."""
    from tondo.serving import DesiredModel, Predictor

    cache, model = Mock(loaded=AsyncMock()), DesiredModel("fraud", 1, "path", "digest")
    predictor = Predictor(Mock(now=lambda: 0), Mock(), Mock(), cache)
    asyncio.run(predictor.having(**{keyword: model}))
    cache.loaded.assert_awaited_once_with(model)


@pytest.mark.parametrize("prefix", ["", "tondo."])
@pytest.mark.parametrize("name", ["demo", "bench.gateway"])
def test_a_moved_module_is_the_same_under_its_old_name(prefix: str, name: str) -> None:
    current = importlib.import_module(f"tondo.examples.{name}")
    assert importlib.import_module(f"{prefix}app.{name}") is current


def test_a_subclass_of_predictor_also_answers_after_a_load() -> None:
    from tondo.serving import DesiredModel, Predictor

    class Custom(Predictor):
        pass

    predictor = Custom(Mock(now=lambda: 0), Mock(), Mock(), Mock(loaded=AsyncMock()))
    assert type(asyncio.run(predictor.having(DesiredModel("fraud", 1, "path", "digest")))) is Custom


def test_ray_finds_what_it_recorded_before_an_upgrade() -> None:
    """`tondo restart` keeps Serve's controller and the job queue, which hold names of modules."""
    code = """
from tondo.app.lifecycle.replica import build_replica
from tondo.features.child_process import end_with_parent
from tondo.features.ray_internals import with_rules
import runpy, tondo.app.platform.job_clients
assert "main" in runpy.run_module("tondo.app.surface.training_job")
"""
    subprocess.run([sys.executable, "-c", code], cwd=ROOT, check=True)

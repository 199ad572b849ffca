"""What comes with an extra and is not installed is named with the command that installs it."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
import tomllib
from importlib.metadata import packages_distributions
from pathlib import Path
from typing import Any

import pytest
from packaging.requirements import Requirement

from tests.conftest import ROOT
from tests.support.environments import requirements_of
from tondo.app.errors import DefinitionError
from tondo.app.installation.compose import open_platform
from tondo.app.monitoring.diagnostics.service.doctor import _extras
from tondo.app.projects.apply.service.loading.paths import load_path
from tondo.features.system.extras import EXTRA_BY_MODULE, install_hint

WITHOUT = """
import sys
from importlib.machinery import PathFinder

hidden, found = sys.argv[1].split(","), PathFinder.find_spec
PathFinder.find_spec = lambda name, *more: (
    None if name.partition(".")[0] in hidden else found(name, *more)
)
exec(sys.argv[2])
"""
"""Hides modules from the import system, then runs some code."""
TONDO = "from tondo.app.cli import run; sys.exit(run(sys.argv[3:]))"
PARTS = """
from tondo.actors.online import cache_pool, event_writer, feature_cache, prediction_writer
from tondo.actors.online import stream_worker
from tondo.app.serving.llm.service.ledger import redis_ledger_config
from tondo.app.cluster.lifecycle.service import replica
from tondo.app.cluster.lifecycle.service.loop import on_ray
from tondo.app.monitoring.diagnostics.service import status
from tondo.app.installation.compose import open_platform
from tondo.training import run

platform = open_platform()
assert platform.shared_cache() is None
assert redis_ledger_config(platform.settings) is None
assert platform.store_reads() is not None
"""


def hinted(hint: str) -> set[Requirement]:
    """Parses the requirements in an install hint."""
    return set(map(Requirement, shlex.split(hint.partition("Run: pip install ")[2])))


def without(modules: str, code: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs code in a process that has none of these modules."""
    command = [sys.executable, "-c", WITHOUT, modules, code, *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def test_the_table_is_that_of_the_package() -> None:
    """Every requirement of an extra has its module in the table, and the table has no others."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    declared = {
        (_normal(requirement), extra)
        for extra, requirements in project["optional-dependencies"].items()
        if extra not in ("all", "dev")
        for requirement in requirements
        if not requirement.startswith("tondo")
        and _normal(requirement) not in map(_normal, project["dependencies"])  # a narrower range
    }
    known = packages_distributions() | {"presidio_analyzer": ["presidio-analyzer"]}
    told = {
        (_normal(name), extra)
        for module, extra in EXTRA_BY_MODULE.items()
        for name in known[module]
    }
    assert declared <= told
    assert {extra for _, extra in declared} == set(EXTRA_BY_MODULE.values())


def _normal(requirement: str) -> str:
    return re.split(r"[<>=\[]", requirement)[0].replace("_", "-").lower()


@pytest.mark.thorough
def test_nothing_else_needs_an_extra() -> None:
    """An installation with its defaults has all of its parts without them."""
    optional = ",".join(
        set(EXTRA_BY_MODULE) - {"httptools", "opentelemetry"}
    )  # Ray brings these two
    ran = without(optional, PARTS)
    assert ran.returncode == 0, ran.stderr


@pytest.mark.thorough
def test_a_command_that_needs_a_missing_module_says_how_to_install_it() -> None:
    """One error and its hint, no trace."""
    ran = without("genai_prices", TONDO, "llm", "routes")
    assert (ran.returncode, ran.stdout) == (1, "")
    error, hint = ran.stderr.splitlines()
    assert error == "Error: No module named 'genai_prices'"
    assert hinted(hint) == requirements_of("llm")


@pytest.mark.parametrize(
    ("variable", "value", "module", "extra"),
    [
        ("TONDO_ONLINE_STORE", "redis", "redis", "redis"),
        ("TONDO_ONLINE_STORE", "cassandra", "cassandra", "cassandra"),
        ("TONDO_ONLINE_CACHE_REDIS_URL", "redis://127.0.0.1:1", "redis", "redis"),
        ("TONDO_STREAM_LOG", "kafka", "confluent_kafka", "kafka"),
        ("TONDO_SERVING_GRPC_PORT", "20001", "tritonclient", "grpc"),
        ("TONDO_TRACES_URL", "http://127.0.0.1:1", "opentelemetry.exporter.otlp", "traces"),
    ],
)
def test_up_asks_for_the_clients_of_its_settings(
    tondo: Any, monkeypatch: pytest.MonkeyPatch, variable: str, value: str, module: str, extra: str
) -> None:
    """It starts nothing without them, and the doctor finds the same."""
    monkeypatch.setenv(variable, value)
    monkeypatch.setitem(sys.modules, module, None)
    ran = tondo("up")
    assert ran.code == 2
    assert module in ran.err
    assert hinted(ran.err) == requirements_of(extra)
    assert not open_platform().home.ray_log.exists()
    (found,) = _extras(open_platform())
    assert (found.state, hinted(found.hint)) == ("broken", requirements_of(extra))


def test_the_doctor_finds_every_client_installed(tondo_home: Path) -> None:
    """Of the defaults there is none to miss."""
    assert [finding.state for finding in _extras(open_platform())] == ["ok"]


def test_a_project_that_needs_a_missing_module_is_told_how_to_install_it(
    shop: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only modules that come with Tondo's extras; others are the project's own."""
    monkeypatch.setitem(sys.modules, "torch", None)
    for module, hint in (("torch", " 'torch<"), ("no_such", "Fix the error")):
        (shop / "definitions.py").write_text(f"import {module}\n")
        with pytest.raises(DefinitionError) as caught:
            load_path(shop)
        assert hint in caught.value.hint


def test_an_error_from_ray_has_the_same_hint() -> None:
    """Ray wraps what a task or an actor raised."""
    wrapped = RuntimeError("of a task")
    wrapped.cause = ModuleNotFoundError("x", name="redis.asyncio")  # type: ignore[attr-defined]
    assert hinted(install_hint(wrapped)) == requirements_of("redis")
    assert install_hint(ValueError("x")) == ""

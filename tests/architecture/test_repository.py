"""The furniture: lock file, cluster file, README, Makefile and decisions say what is true."""

from __future__ import annotations

import json
import os
import re
import subprocess
import tomllib
from itertools import chain
from pathlib import Path
from typing import Any

import jsonschema
import pytest
import yaml
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.support.paths import ROOT

RUNTIME, DEVELOPMENT = LOCKS = ("requirements.lock", "requirements-dev.lock")
CLUSTERS = ("cluster.yaml", "configs/on-premises.yaml")
PAGES = sorted(page.relative_to(ROOT).as_posix() for page in ROOT.glob("*.md")) + sorted(
    page.relative_to(ROOT).as_posix() for page in ROOT.glob("[a-z]*/**/*.md")
)


@pytest.mark.parametrize("lock", LOCKS)
def test_the_lock_names_no_index(root: Path, lock: str) -> None:
    """A lock file pins and hashes, and says nothing about where packages come from."""
    text = (root / lock).read_text()
    assert re.search(r"https?://|--(extra-)?index-url|--find-links|@ file", text) is None


@pytest.mark.parametrize("lock", LOCKS)
def test_everything_in_the_lock_is_pinned_and_hashed(root: Path, lock: str) -> None:
    """Each package in a lock file has one version and at least one hash."""
    joined = (root / lock).read_text().replace("\\\n", " ")
    packages = [line for line in joined.splitlines() if line and not line.lstrip().startswith("#")]
    assert packages
    assert [line for line in packages if "==" not in line or "--hash=sha256:" not in line] == []


@pytest.mark.parametrize("lock", LOCKS)
def test_the_lock_holds_what_the_project_asks_for(root: Path, lock: str) -> None:
    """For every dependency, and in one of the files every extra, it has a version in its range."""
    project = tomllib.loads((root / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"] if lock == DEVELOPMENT else {}
    asked = [Requirement(one) for one in chain(project["dependencies"], *extras.values())]
    locked = dict(_pins(root / lock))
    not_locked = {"presidio-analyzer", "tondo"}  # its language model cannot be locked; itself
    wanted = [one for one in asked if one.name not in not_locked]
    assert [
        str(one)
        for one in wanted
        if not one.specifier.contains(locked.get(canonicalize_name(one.name), "0"))
    ] == []


def test_tests_run_with_the_versions_that_setup_installs(root: Path) -> None:
    """What is in both lock files has the same version in both."""
    assert _pins(root / RUNTIME) <= _pins(root / DEVELOPMENT)


def test_setup_installs_nothing_for_gpus(root: Path) -> None:
    """These libraries are several times as large as everything else."""
    names = {name for name, _ in _pins(root / RUNTIME)}
    assert [name for name in names if re.match("cuda|nvidia|torch|triton", name)] == []


def _pins(lock: Path) -> set[tuple[str, str]]:
    """Names and versions in a lock file."""
    pins = re.findall(r"^([\w.-]+)==([\w.+-]+)", lock.read_text(), re.M)
    return {(canonicalize_name(name), version) for name, version in pins}


def cluster_file(name: str) -> dict[str, Any]:
    """What one of the files for `ray up` says."""
    return dict(yaml.safe_load((ROOT / name).read_text()))


@pytest.mark.parametrize("name", CLUSTERS)
def test_the_cluster_files_satisfy_ray(name: str) -> None:
    """They are valid by the schema that Ray itself ships."""
    import importlib.util

    found = importlib.util.find_spec("ray")
    assert found is not None
    assert found.origin is not None
    schema = json.loads(
        Path(found.origin).with_name("autoscaler").joinpath("ray-schema.json").read_text()
    )
    jsonschema.validate(cluster_file(name), schema)


def test_both_cluster_files_set_machines_up_alike() -> None:
    """They differ only in where the machines come from."""
    aws, premises = map(cluster_file, CLUSTERS)
    assert {key for key in aws if aws[key] != premises.get(key)} == {
        *("provider", "auth", "max_workers", "idle_timeout_minutes"),
        *("head_node_type", "available_node_types", "head_start_ray_commands"),
    }


@pytest.mark.parametrize("page", PAGES)
def test_links_lead_somewhere(root: Path, page: str) -> None:
    """Every file and heading that a page links to exists."""
    folder = (root / page).parent
    links = re.findall(r"\]\((?!https?://)([^)#\s]*)(?:#([^)]+))?\)", (root / page).read_text())
    lost = [
        f"{name}#{heading}"
        for name, heading in links
        if not (folder / name).exists()
        or (heading and heading not in _headings(folder / name if name else root / page))
    ]
    assert lost == []


def _headings(page: Path) -> set[str]:
    """The anchors of a page's headings, as GitHub makes them."""
    lines = re.findall(r"^#+ (.*)$", page.read_text(), flags=re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", line.lower()).replace(" ", "-") for line in lines}


def test_make_lists_every_target(root: Path) -> None:
    """`make` alone shows each target with a word about it."""
    makefile = (root / "Makefile").read_text()
    targets = re.search(r"^\.PHONY: (.*)$", makefile, flags=re.MULTILINE)
    assert targets is not None
    shown = _run(["make", "--no-print-directory"], root)
    assert [name for name in targets[1].split() if f"make {name} " not in shown] == []


@pytest.mark.parametrize(
    ("target", "runs"),
    [
        ("demo", "tondo demo"),
        ("test", "tests.suites run quick"),
        ("bench", "tondo bench"),
        ("check", "mypy"),
    ],
)
def test_make_runs_what_it_says(root: Path, target: str, runs: str) -> None:
    """A target of the Makefile ends in the command that the README promises."""
    assert runs in _run(["make", "--no-print-directory", "-n", target], root)


def test_ci_is_a_shell_script_without_mistakes(root: Path) -> None:
    """.ci/run parses, may be executed, and stops at the first error."""
    script = root / ".ci/run"
    assert os.access(script, os.X_OK)
    assert "set -euo pipefail" in script.read_text()
    _run(["bash", "-n", str(script)], root)


def test_the_licence_is_the_one_declared(root: Path) -> None:
    """LICENSE has the full text of the licence that pyproject.toml names."""
    project = tomllib.loads((root / "pyproject.toml").read_text())["project"]
    text = (root / "LICENSE").read_text()
    assert project["license"] == "Apache-2.0"
    assert "Version 2.0, January 2004" in text
    assert "END OF TERMS AND CONDITIONS" in text


def _run(command: list[str], folder: Path) -> str:
    done = subprocess.run(
        command, cwd=folder, capture_output=True, text=True, timeout=60, check=True
    )
    return done.stdout


def test_smaller_installations_have_the_same_ranges(root: Path) -> None:
    client = tomllib.loads((root / "configs/client/pyproject.toml").read_text())["project"]
    ranges = {*client["dependencies"], *client["optional-dependencies"]["tables"]}
    for file in root.glob("configs/edge/*.txt"):
        ranges.update(re.findall(r"^(?!uvloop)\w.*", file.read_text(), re.M))  # Ray brings uvloop
    project = tomllib.loads((root / "pyproject.toml").read_text())["project"]
    assert ranges - set(project["dependencies"]) == set()

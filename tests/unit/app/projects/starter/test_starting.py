"""A new project works from its first command to a registered model, and says what comes next."""

from __future__ import annotations

import errno
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest

import tondo
from tests.conftest import ROOT, Tondo
from tondo.app.installation.compose import open_platform
from tondo.app.monitoring.diagnostics.service.next_step import next_command
from tondo.app.projects.starter.service.templates import STARTERS, create_project

pytestmark = pytest.mark.usefixtures("no_plots")

OTHERS = sorted(STARTERS.keys() - {"classification"})
NOW = datetime(2026, 3, 1, 15, 30, tzinfo=UTC)


@pytest.mark.thorough
@pytest.mark.parametrize(
    "template",
    ["classification", *(pytest.param(each, marks=pytest.mark.thorough) for each in OTHERS)],
)
def test_a_template_trains_a_good_model(template: str, tmp_path: Path) -> None:
    """Its data fit its definitions, its tests pass, and its model passes its gates."""
    folder = tmp_path / "My-Shop"
    assert create_project(folder, template, NOW) == "my_shop"
    tests = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "."]
    done = subprocess.run(tests, cwd=folder, env={"PYTHONPATH": str(ROOT)}, check=False)
    assert done.returncode == 0
    store = tondo.open(tmp_path / "home")
    store.apply(folder)
    for file in (folder / "data").iterdir():
        assert store.ingest(file.stem, file)["refused"] == 0
    (family,) = [each["metadata"]["name"] for each in store.resources("ModelFamily")]
    made = store.train(family, local=True, promote=True, rounds=8)
    assert made["promoted"], made["why"]
    assert made["toMaterialize"]


def test_each_command_leads_to_the_next(tmp_path: Path, tondo_home: Path) -> None:
    """From an empty home to a model, as far as it goes without a cluster."""
    assert next_command(open_platform()) == "tondo apply PROJECT"
    create_project(tmp_path / "shop", "classification", NOW)
    store = tondo.open()
    store.apply(tmp_path / "shop")
    assert next_command(open_platform()) == "tondo features ingest orders FILE"
    for name in ("orders", "returns"):
        store.ingest(name, tmp_path / "shop" / "data" / f"{name}.csv")
    assert next_command(open_platform()) == "tondo up"


def test_nothing_is_overwritten(tondo: Tondo, tmp_path: Path) -> None:
    """A folder with files, an unknown template and a name that cannot be one are refused."""
    (tmp_path / "full").mkdir()
    (tmp_path / "full" / "mine.txt").write_text("mine")
    assert tondo("init", tmp_path / "full").code == 1
    wrong = tondo("init", tmp_path / "new", "--template", "regresion")
    assert (wrong.code, "regression" in wrong.err) == (2, True)
    assert tondo("init", tmp_path / "7").code == 2
    assert [path.name for path in tmp_path.glob("[fn7]*/*")] == ["mine.txt"]


def test_a_project_with_a_mistake_starts_nothing(tondo: Tondo, tmp_path: Path) -> None:
    """``deploy`` reads it before it starts the platform."""
    create_project(tmp_path / "shop", "classification", NOW)
    (tmp_path / "shop" / "definitions.py").write_text("DEFINITIONS = [1 / 0]\n")
    for project, told in ((tmp_path / "shop", "definitions.py"), (tmp_path / "no", "not exist")):
        ran = tondo("deploy", project)
        assert (ran.code, told in ran.err, "tondo up" in ran.err) == (1, True, False), ran.err
    assert {row["running"] for row in tondo("status", "-o", "json").data} == {"down"}


@pytest.mark.parametrize("earlier", [[], [".git"]])
def test_a_failed_write_leaves_no_half_project(tondo, tmp_path, monkeypatch, earlier):
    """So that the same command works once the disk has room."""
    (tmp_path / "t.csv").write_text("x,y\n" + "".join(f"{n % 9},{n % 2}\n" for n in range(99)))
    folder = tmp_path / "p"
    for name in earlier:
        (folder / name).mkdir(parents=True)
    command = ("init", folder, "--data", tmp_path / "t.csv", "--predict", "y")

    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr("shutil.copyfile", fail)
        assert tondo(*command).code
    assert [path.name for path in folder.glob("*")] == earlier
    assert tondo(*command).code == 0

"""Code that a release stored may import ``features`` for ``tondo.features``; a project may not."""

from __future__ import annotations

import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.support.app.released_home import unpacked, write_full_names
from tondo.app.installation.compose import open_platform
from tondo.app.models.registry.service.rebuild import restore_run_inputs
from tondo.app.models.runs.service.model_files import copy_to_run, load_project_model
from tondo.app.models.runs.service.request import RunRequest
from tondo.app.models.runs.service.training import run_in_process

pytestmark = [pytest.mark.thorough, pytest.mark.xdist_group("released homes")]
HINT = "Write tondo.features for features."


@pytest.fixture
def fleet(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The project of format 5 whose model ``fleet.long`` and custom class use short names."""
    monkeypatch.setenv("TONDO_HOME", str(unpacked(tmp_path, 5) / ".tondo"))
    monkeypatch.chdir(tmp_path / "fleet")
    return tmp_path / "fleet"


def run_command(*arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs a command in a process that no other test has loaded stored code into."""
    command = [sys.executable, "-m", "tondo", *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def test_a_custom_model_predicts(fleet: Path) -> None:
    ran = run_command(
        "models", "predict", "fleet.long:1", "--spine", "questions.csv", "--out", "scores.csv"
    )
    assert ran.returncode == 0, ran.stderr
    assert len((fleet / "scores.csv").read_text().splitlines()) == 3


def test_a_version_is_rebuilt(fleet: Path) -> None:
    ran = run_command("models", "rebuild", "fleet.long:1")
    assert ran.returncode == 0 or "same up to rounding" in " ".join(ran.stderr.split()), ran.stderr


def test_committed_and_uploaded_code_loads_after_the_upgrade_step(fleet: Path) -> None:
    platform = open_platform()
    upload = copy_to_run(platform.home, fleet / "models/long/model.py", "uploaded")
    git = ["git", "-c", "user.name=a", "-c", "user.email=a@example.com"]
    for arguments in (["init"], ["add", "."], ["commit", "--no-gpg-sign", "-m", "Old"]):
        subprocess.run([*git, *arguments], capture_output=True, check=True)
    write_full_names(fleet)
    with platform.gallery() as gallery:
        version = gallery.get("fleet.long", 1)
    version = replace(version, lineage=replace(version.lineage, commit="HEAD", dirty=False))
    with restore_run_inputs(platform, version) as run:
        assert run.file.read_text().startswith("import features\n")
    assert load_project_model(platform, upload).family == "fleet.long"


def test_a_schedule_trains_the_applied_files_but_a_user_must_change_them(
    fleet: Path, tondo: Any
) -> None:
    """The training leaves the short names in this process, which must not hide the mistake."""
    request = RunRequest("fleet.long", {}, applied=True)
    assert run_in_process(open_platform(), request, lambda *_: None)["version"] == 2
    ran = tondo("apply", fleet, "--yes")
    assert "long/model.py:1" in ran.err
    assert HINT in ran.err

    model = fleet / "models/long/model.py"
    old_text = model.read_text()
    write_full_names(fleet)
    ran = tondo("apply", fleet, "--yes")
    assert ran.code == 0, ran.err
    model.write_text(old_text)
    assert HINT in tondo("train", "fleet.long", "--local").err

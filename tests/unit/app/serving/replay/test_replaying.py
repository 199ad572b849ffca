"""Replays the prediction logs that released versions wrote."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

import tondo
from tests.support.app.released_home import unpacked


@pytest.mark.parametrize(
    ("home_format", "deployment", "rows_by_arm"),
    [
        (1, "returned", {"champion": 6}),
        (3, "returned", {"champion": 12}),
        (3, "trial", {"champion": 12, "deeper.control": 10, "deeper.deeper": 2}),
    ],
)
def test_a_released_log_is_reproduced_and_its_project_changes_nothing(
    home_format: int,
    deployment: str,
    rows_by_arm: dict[str, int],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    project, rows = unpacked(tmp_path, home_format), sum(rows_by_arm.values())
    monkeypatch.setenv("TONDO_HOME", str(project / ".tondo"))
    monkeypatch.chdir(project)
    report: Any = tondo.open().replay_deployment(deployment, since="2000-01-01Z", project=project)
    assert {each["arm"]: each["rows"] for each in report["versions"]} == rows_by_arm
    assert report["reproduction"]["reproduced"] == report["comparison"]["rows"] == rows
    # The upgrade step has edited the imports in format 1's model file, so it is trained again.
    changed = rows if home_format == 1 else 0
    assert (report["comparison"]["changed"], report["verdict"]["passed"]) == (changed, True)

"""The remarks that releases stored as text are read as findings."""

from __future__ import annotations

import json
from html import unescape
from pathlib import Path

import pytest

from tests.support.app.released_home import unpacked
from tests.support.findings.texts import finding_texts
from tondo.app.installation.compose import open_platform
from tondo.app.models.runs.service.runs import load_training_result
from tondo.training.evaluation_page.rendering import render

pytestmark = [pytest.mark.thorough, pytest.mark.xdist_group("released homes")]


@pytest.mark.parametrize("home_format", [3, 5])
def test_runs_and_evaluation_pages_keep_their_remarks(home_format: int, tmp_path: Path) -> None:
    platform = open_platform(home=unpacked(tmp_path, home_format) / ".tondo")
    run_remarks, page_remarks = [], []
    for file in platform.home.training.glob("*/result.json"):
        stored, result = json.loads(file.read_text()), load_training_result(file.parent)
        assert "remarks" not in result
        if "remarks" in stored:
            assert finding_texts(result) == stored["remarks"]
            run_remarks += stored["remarks"]
        if not stored.get("version"):
            continue
        with platform.gallery() as gallery:
            version = gallery.get(stored["family"], stored["version"])
        if version.evaluation:
            data = json.loads(platform.artifacts().path(version.evaluation).read_bytes())
            page = unescape(render(data, version))
            assert all(remark in page for remark in data["remarks"])
            page_remarks += data["remarks"]
    assert run_remarks
    assert page_remarks

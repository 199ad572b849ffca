"""``tondo models report`` writes the page of any version, with the reader's own costs."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

from tests.support.training.evaluation_page import numbers_of
from tests.support.training.learnable_flights import START, flights_frame
from tests.support.training.learnt import learnt
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.features.testing import ManualClock
from tondo.training.evaluation_page import write_numbers
from tondo.training.gallery import ModelVersion


def test_a_page_is_written_from_what_is_kept_with_the_version(tmp_path: Path, tondo: Any) -> None:
    """The run's folder is not needed; a version of release 0.1 has no page, which is said."""
    made = learnt(tmp_path, flights_frame(1_000))
    platform = Platform(load_settings(None), ManualClock(START))
    kept = platform.artifacts().put(write_numbers(tmp_path / "numbers.json", numbers_of(made)))
    inputs = {"features": []}
    with platform.gallery_writer("test") as gallery:
        for evaluation in ("", kept):
            draft = ModelVersion("flights.late", "d" * 64, "late", inputs=inputs)
            gallery.create(replace(draft, evaluation=evaluation))
    assert (
        "evaluation: tondo models report flights.late:2"
        in tondo("models", "show", "flights.late").out
    )
    out = tmp_path / "page.html"
    assert tondo("models", "report", "flights.late", "--miss", 12.5, "--out", out).code == 0
    assert "a false alarm costs 1 and a miss 12.5" in out.read_text()
    old = tondo("models", "report", "flights.late:1")
    assert (old.code, "has no evaluation page" in old.err) == (1, True)

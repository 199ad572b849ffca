"""The table of detectors in the reference for guardrails is what the command prints."""

from __future__ import annotations

import pytest

from tests.support.paths import ROOT
from tondo.app.cli import run

PAGE = ROOT / "docs/reference/guardrails.md"


@pytest.mark.thorough
def test_the_reference_says_what_is_measured(capsys: pytest.CaptureFixture[str]) -> None:
    """Line by line: a detector that becomes better or worse changes the page, or fails here."""
    assert run(["llm", "detectors"]) == 0
    printed = capsys.readouterr().out
    assert "injection" in printed
    assert printed in PAGE.read_text()

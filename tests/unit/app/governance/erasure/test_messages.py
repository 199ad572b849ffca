"""Tests the hints that an erasure prints."""

import traceback

import pytest

from tondo.app.governance.erasure.service.job import _removal_hint
from tondo.app.installation.home import Home
from tondo.app.installation.pending_erasures import StreamPaused, check_not_paused
from tondo.app.monitoring.diagnostics.commands.logs import _format_message


def test_the_log_shows_why_a_stream_is_paused():
    with pytest.raises(StreamPaused) as paused:
        check_not_paused("s", ["s"])
    about = {"error": "".join(traceback.format_exception(paused.value))}
    assert "paused for an erasure" in _format_message({"text": "step failed", "about": about})


def test_a_package_is_deleted_whole(tmp_path):
    assert "models prune" in _removal_hint(Home(tmp_path), "artifacts/sha256/0f/0f/samples.arrow")
    assert "remove the file" in _removal_hint(Home(tmp_path), "notes.txt")

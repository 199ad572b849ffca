"""Background work that meets an erasure's locks is repeated after it."""

import pytest

from tondo.app.errors import Conflict
from tondo.app.installation import pending_erasures
from tondo.app.installation.compose import open_platform
from tondo.app.installation.pending_erasures import (
    ErasureRequest,
    edit_pending,
    retry_after_erasures,
)
from tondo.features.errors import StreamPaused, TablePaused


@pytest.mark.parametrize("refusal", [Conflict, StreamPaused, TablePaused])
def test_only_a_refusal_during_an_erasure_is_retried(monkeypatch, refusal):
    home, attempts = open_platform().home, []

    def load():
        attempts.append(None)
        if len(attempts) < 3:
            raise refusal("locked")
        return "loaded"

    def finish_erasure(record):
        with edit_pending(home) as pending:
            pending.requests.clear()

    with pytest.raises(refusal, match="locked"):
        retry_after_erasures(home, load)
    with edit_pending(home) as pending:
        pending.requests["e"] = ErasureRequest("e", None, [], [], [], "", False, {}, {}, {}, [])
    monkeypatch.setattr(pending_erasures, "running_cluster", lambda path: True)
    # It ends when the wait is logged.
    monkeypatch.setattr(pending_erasures._log, "filters", [finish_erasure])
    assert retry_after_erasures(home, load) == "loaded"
    assert not pending_erasures.read_pending(home).requests


def test_an_erasure_that_came_and_went_explains_a_refusal():
    home = open_platform().home

    def load():
        if home.pending_erasures.exists():
            return "loaded"
        for paused_workers in (["orders"], []):
            with edit_pending(home) as pending:
                pending.paused_workers = paused_workers
        raise StreamPaused("paused")

    assert retry_after_erasures(home, load) == "loaded"

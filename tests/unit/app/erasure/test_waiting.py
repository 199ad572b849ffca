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


def test_only_a_conflict_during_an_erasure_is_retried(monkeypatch):
    home, attempts = open_platform().home, []

    def load():
        attempts.append(None)
        if len(attempts) < 3:
            raise Conflict("locked")
        return "loaded"

    def finish_erasure(record):
        with edit_pending(home) as pending:
            pending.requests.clear()

    with pytest.raises(Conflict, match="locked"):
        retry_after_erasures(home, load)
    with edit_pending(home) as pending:
        pending.requests["e"] = ErasureRequest("e", None, [], [], [], "", False, {}, {}, {}, [])
    monkeypatch.setattr(pending_erasures, "running_cluster", lambda path: True)
    # It ends when the wait is logged.
    monkeypatch.setattr(pending_erasures._log, "filters", [finish_erasure])
    assert retry_after_erasures(home, load) == "loaded"
    assert not pending_erasures.read_pending(home).requests

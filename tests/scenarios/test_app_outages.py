"""Each part that stops is soon on the home page, alone, and no longer when it is back."""

from __future__ import annotations

import os
import signal

import pytest

from tests.installation import REPLICA, Installation, wait_until
from tests.scenarios.support import (
    ALERT_S,
    RECOVERY_S,
    stopped,
)
from tests.shop import (
    STREAM_WORKER,
)

pytestmark = [pytest.mark.thorough, pytest.mark.disruptive, pytest.mark.timeout(600)]


def test_a_killed_replica_is_told(platform: Installation, served: int) -> None:
    """Until Ray Serve has replaced it."""

    def killed() -> set[str]:
        """Kills one whenever there are two: a quiet machine replaces it between two looks."""
        if not (found := stopped(platform)):
            for pid in sorted(platform.pids(REPLICA))[1:]:
                os.kill(pid, signal.SIGKILL)
        return found

    found = wait_until(killed, ALERT_S, "it is on the home page")
    assert found == {"Platform/predictors"}
    wait_until(lambda: not stopped(platform), RECOVERY_S, "it is replaced")


def test_a_stopped_stream_is_told(platform: Installation, served: int) -> None:
    """A worker that no longer moves answers nobody, and looks alive to Ray."""
    worker = platform.pid(STREAM_WORKER)
    os.kill(worker, signal.SIGSTOP)
    try:
        found = wait_until(lambda: stopped(platform), ALERT_S, "it is on the home page")
        assert found == {"Source/orders"}
    finally:
        os.kill(worker, signal.SIGCONT)
    wait_until(lambda: not stopped(platform), 60, "it goes on")

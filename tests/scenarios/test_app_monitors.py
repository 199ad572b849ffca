"""Monitors on a running platform."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from tests.installation import Installation, assert_eventually, wait_until
from tests.scenarios.support import (
    apply,
    stopped,
)
from tests.shop import (
    FAMILY,
    FEATURES,
    TODAY,
    Body,
)
from tests.traffic import ask

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(600)]


def test_monitors_count_recent_predictions(platform: Installation, bodies: Sequence[Body]) -> None:
    """The replicas count them, so a check does not wait for the prediction log."""
    spec = {"family": FAMILY, "rows": "served", "window": "1h", "every": "0s"}
    for name in ("live", "more"):
        apply(platform, "Monitor", name, spec)
    with platform.client() as client:
        assert ask(client, bodies[0]).status == 200
        before = platform.data("monitor", "check", "live")["rows"]
        assert {ask(client, body).status for body in bodies} == {200}
    result = platform.data("monitor", "check", "live")
    assert result["rows"] == before + len(bodies)
    assert result["compared"] == len(result["columns"]) == FEATURES + 1  # and the prediction
    platform.tondo("monitor", "check", "live", "--act", "--also=more")
    for name in ("live", "more"):
        assert platform.api.resource("Monitor", name)["status"]["phase"] in ("Drifted", "Steady")
        platform.api.delete("Monitor", name)


def test_drift_is_reported(platform: Installation) -> None:
    """It is on the home page, and is not an outage.

    The 30-day counts have drifted because they were still filling up in the training data.
    """
    wait_until(lambda: not stopped(platform, ["drift"]), 60, "no other monitor reports drift")
    apply(platform, "Monitor", "recent", {"family": FAMILY, "window": "14d", "every": "0s"})
    platform.tondo("monitor", "check", "recent", "--until", TODAY.isoformat(), "--act")
    drifted = assert_eventually(lambda: stopped(platform, ["drift"]), 60, "it is on the home page")
    assert (drifted, stopped(platform)) == ({"Monitor/recent"}, set())
    platform.api.delete("Monitor", "recent")
    wait_until(lambda: not stopped(platform, ["drift"]), 60, "the alert has ended")

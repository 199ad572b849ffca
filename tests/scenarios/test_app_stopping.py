"""``tondo down`` saves the counts of the last requests, and ``tondo up`` brings the API back."""

from __future__ import annotations

import pytest

from tests.scenarios.support import RECOVERY_S, is_healthy
from tests.support.app.installation import wait_until
from tests.support.app.shop import FAMILY
from tests.support.app.traffic import ask

pytestmark = [pytest.mark.thorough, pytest.mark.disruptive, pytest.mark.timeout(900)]
REQUESTS = 25


def answered(platform) -> int:
    """The requests that the shop's model has answered, according to ``tondo slo``."""
    (month,) = (row["month"] for row in platform.data("slo") if row["model"] == FAMILY)
    return month["requests"] - month["failed"]


def test_the_last_requests_are_counted_once(platform, bodies):
    """Both the front door and the replicas have counted them, and neither has reported yet."""
    platform.tondo("down")  # saves what earlier tests and health checks have sent
    before = answered(platform)
    platform.tondo("up")
    assert platform.api.status(), "the control API answers as soon as up returns"

    with platform.client() as client:
        ready = f"/v2/models/{FAMILY}/ready"
        wait_until(lambda: client.get(ready).is_success, RECOVERY_S, "the model is served")
        successes = sum(ask(client, bodies[0]).version == 1 for _ in range(REQUESTS))
    assert "warning" not in platform.tondo("down")
    assert answered(platform) - before == successes > 0

    platform.tondo("up")
    wait_until(lambda: is_healthy(platform, bodies[0]), RECOVERY_S, "the platform is healthy")

"""A heavy model on a running platform gets replicas of its own under load, and gives them back."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator, Sequence

import pytest

from tests.scenarios.support import RECOVERY_S, change_deployment, haproxy_rows, running, wait_for
from tests.support.app.installation import Installation, wait_until
from tests.support.app.shop import DEPLOYMENT, FAMILY, Body
from tests.support.app.traffic import Traffic

OWN = f"tondo-own-{FAMILY}"
SHARED = "tondo"

pytestmark = [pytest.mark.thorough, pytest.mark.disruptive, pytest.mark.timeout(600)]


def asked(platform: Installation, application: str) -> int:
    """How many requests HAProxy has led to an application's replicas since it knows them all."""
    return sum(int(row["stot"]) for row in haproxy_rows(platform, application))


def led_to(platform: Installation, traffic: Traffic, application: str) -> None:
    """Waits until requests come to an application."""

    def comes() -> bool:
        before = asked(platform, application)
        traffic.goes_on(20)
        return asked(platform, application) > before

    wait_until(comes, 120, f"{application} is asked")


@pytest.fixture
def shared_again(platform: Installation, served: int) -> Iterator[None]:
    """For tests that give the model replicas of its own: whatever came of it, they are gone."""
    yield
    change_deployment(platform, replicas="shared")
    wait_until(lambda: not platform.pids(f"ServeReplica:{OWN}:Predictor"), 60, "they are gone")


@pytest.mark.release
def test_a_model_gets_own_replicas_and_gives_them_back(
    platform: Installation, shared_again: None, bodies: Sequence[Body]
) -> None:
    """No request fails on the way there and back, when they die, and when they are replaced."""
    with Traffic(platform, bodies, connections=6, pause_s=0.01) as traffic:
        change_deployment(platform, replicas="own")
        wait_for(platform, DEPLOYMENT, "Apart", RECOVERY_S)
        led_to(platform, traffic, OWN)
        # When the route changes, Serve takes each replica out for a moment to reconfigure it.
        row = f"predictor replicas, {FAMILY}"
        wait_until(lambda: running(platform)[row][1] == "2", 10, "both replicas run")
        assert traffic.failures == {}, "on the way there"
        for pid in platform.pids(f"ServeReplica:{OWN}:Predictor"):
            os.kill(pid, signal.SIGKILL)
            traffic.goes_on(100)
        led_to(platform, traffic, OWN)
        assert traffic.failures == {}, "when they died"
        before = platform.pids(f"ServeReplica:{OWN}:Predictor")
        platform.tondo("restart")
        wait_for(platform, DEPLOYMENT, "Apart", RECOVERY_S)
        led_to(platform, traffic, OWN)
        assert not platform.pids(f"ServeReplica:{OWN}:Predictor") & before
        assert traffic.failures == {}, "when they were replaced"
        change_deployment(platform, replicas="shared")
        led_to(platform, traffic, SHARED)
        traffic.goes_on(200)
    assert traffic.failures == {}


@pytest.mark.newest_ray
def test_own_replicas_follow_the_alias(
    platform: Installation,
    second: int,
    movable: None,
    shared_again: None,
    bodies: Sequence[Body],
) -> None:
    """A new version reaches them as it does the others, over /v2 as well."""
    change_deployment(platform, replicas="own")
    wait_for(platform, DEPLOYMENT, "Apart", RECOVERY_S)
    with Traffic(platform, bodies) as traffic:
        led_to(platform, traffic, OWN)
        platform.tondo("models", "promote", f"{FAMILY}:{second}")
        traffic.answered_by(second)
    assert traffic.failures == {}
    before = asked(platform, OWN)
    with platform.client() as client:
        assert client.get(f"/v2/models/{FAMILY}").json()["versions"] == [str(second)]
    wait_until(lambda: asked(platform, OWN) > before, 10, "the own replicas were asked")

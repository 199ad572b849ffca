"""Deployments on a running platform scale independently, within their own limits."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from typing import Any

import orjson
import pytest

from tests.scenarios.support import apply, haproxy_rows, wait_for
from tests.support.app.installation import Installation, wait_until
from tests.support.app.shop import FAMILY, Body
from tests.support.app.traffic import Traffic

BUSY, RARE = "busy", "rare"

pytestmark = [pytest.mark.thorough, pytest.mark.disruptive, pytest.mark.timeout(900)]


def deploy(platform: Installation, model: str, **limits: Any) -> None:
    """Serves the shop's model under another name, with a deadline that suits a slow machine."""
    spec = {"family": FAMILY, "model": model, "replicas": "own", "deadline": "20s", "cpus": 0.25}
    apply(platform, "Deployment", model, {**spec, "scale_down_after": "10s", **limits})


def replica_pids(platform: Installation, model: str) -> set[int]:
    """Returns the processes of a model's dedicated replicas."""
    return platform.pids(f"ServeReplica:tondo-own-{model}:Predictor")


def wait_for_replicas(platform: Installation, model: str, count: int) -> None:
    """Waits until a model has exactly this many replicas, and each has received requests."""

    def has_scaled() -> bool:
        rows = haproxy_rows(platform, f"tondo-own-{model}")
        are_used = [int(row["stot"]) > 0 for row in rows]
        return are_used == [True] * count and len(replica_pids(platform, model)) == count

    wait_until(has_scaled, 180, f"{model} has {count} replicas")


def replica_status(platform: Installation, model: str) -> tuple[str, str]:
    """Returns the desired and running replicas that ``tondo status`` shows."""
    (row,) = (r for r in platform.api.status() if r["process"] == f"predictor replicas, {model}")
    return row["desired"], row["running"]


@pytest.fixture
def deployments(platform: Installation) -> Iterator[None]:
    """Two deployments with different limits."""
    deploy(platform, BUSY, min_replicas=1, max_replicas=2)
    deploy(platform, RARE, min_replicas=0, max_replicas=1)
    for model in (BUSY, RARE):
        wait_for(platform, f"Deployment/{model}", "Ready", 120)
    yield
    for model in (BUSY, RARE):
        platform.tondo("delete", f"Deployment/{model}", "--yes")
    for model in (BUSY, RARE):
        wait_for_replicas(platform, model, 0)


def test_deployments_scale_independently_without_a_failed_request(
    platform: Installation, deployments: None, bodies: Sequence[Body]
) -> None:
    """One follows its load, and the other goes to zero and back and then gets new limits."""
    # Encoded once, or the client would be slower than the replica.
    batch = orjson.dumps({"rows": list(itertools.islice(itertools.cycle(bodies), 2_000))})
    with Traffic(platform, bodies, connections=2, pause_s=0.05, model=BUSY) as steady:
        wait_for_replicas(platform, BUSY, 1)
        assert replica_status(platform, RARE) == ("0 to 1", "0")
        with Traffic(platform, [batch], connections=4, pause_s=0, model=BUSY) as peak:
            wait_for_replicas(platform, BUSY, 2)
            assert replica_status(platform, BUSY) == ("1 to 2", "2")
            assert not replica_pids(platform, RARE)
        with Traffic(platform, bodies, connections=1, model=RARE) as first_visit:
            wait_for_replicas(platform, RARE, 1)
        wait_for_replicas(platform, RARE, 0)
        with Traffic(platform, bodies, model=RARE) as second_visit:
            wait_for_replicas(platform, RARE, 1)
            wait_for_replicas(platform, BUSY, 1)
            original_pids = replica_pids(platform, RARE)
            deploy(platform, RARE, min_replicas=2, max_replicas=2)
            wait_for_replicas(platform, RARE, 2)
            assert original_pids < replica_pids(platform, RARE), "new limits restart nothing"
            deploy(platform, RARE, min_replicas=0, max_replicas=1)
            wait_for_replicas(platform, RARE, 1)
            assert replica_status(platform, BUSY) == ("1 to 2", "1")
    assert [each.failures for each in (steady, peak, first_visit, second_visit)] == [{}] * 4

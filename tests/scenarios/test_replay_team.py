"""Requests that raced with a stream are replayed through the control API."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.support.app.installation import Installation, assert_eventually
from tests.support.app.shop import EVENTS_PATH, FAMILY, Body, order, replace_in

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(600)]


def test_streamed_requests_are_reproduced_and_compared(
    platform: Installation, bodies: Sequence[Body], tmp_path: Path
) -> None:
    since, counts = datetime.now(UTC), list[int]()
    with platform.client() as client:

        def push_and_predict() -> bool:
            # Replicas cache a customer for a minute, so each request is for a new one.
            customers = [f"replayed{len(counts) + ahead}" for ahead in range(100)]
            events = [order(customer, len(counts)) for customer in customers]
            client.post(EVENTS_PATH, json=events).raise_for_status()
            body = {**bodies[0], "entities": {"customer_id": customers[0]}}
            response = client.post(f"/v1/models/{FAMILY}/predict?explain=1", json=body)
            features = response.raise_for_status().json()["provenance"][0]
            counts.append(features["buying__orders_30d"]["value"])
            return len(set(counts)) > 3

        assert_eventually(push_and_predict, 60, "requests see new orders")
    project = shutil.copytree(platform.folder, tmp_path / "shop")
    replace_in(project / "definitions.py", "f.count()", 'f.count(f.col("amount"))')
    report = platform.api.replay_deployment(FAMILY, since=since, project=project, train=True)
    reproduction, candidate, comparison = (
        report["reproduction"],
        report["candidate"],
        report["comparison"],
    )
    assert (reproduction["reproduced"], reproduction["reasons"]) == (len(counts), [])
    assert candidate is not None
    assert comparison is not None
    assert (candidate["trained"], len(candidate["features"])) == (True, 1)
    assert (comparison["rows"], comparison["changed"]) == (len(counts), 0)

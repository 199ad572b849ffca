"""A recommender is deployed, replaced by one with other towers, and loses an item, under load."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest

from tests.scenarios.support import wait_for
from tests.support.app.bookshop import BY_TOWERS, FAMILY, TOWERS, USERS, tables, write_project
from tests.support.app.installation import Installation, assert_eventually, wait_until
from tests.support.app.traffic import Traffic

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(1200)]
DEPLOYMENT = f"""
apiVersion: tondo/v1
kind: Deployment
metadata: {{name: top-books}}
spec: {{family: {FAMILY}}}
"""
BODIES = [{"entities": {"user_id": user}, "k": 100} for user in range(USERS)]


def test_recommendations_survive_new_towers_and_an_erasure(
    platform: Installation, tmp_path: Path
) -> None:
    project = write_project(tmp_path / "books", nearest=BY_TOWERS)
    (project / "deployment.yaml").write_text(DEPLOYMENT)
    team = Installation(platform.environment, project, platform.python)
    team.tondo("apply", ".", "--yes")
    for source, rows in tables().items():
        team.api.ingest(source, pa.Table.from_pylist(rows))
    for view in ("reader", "book", "bought", "till"):
        team.api.materialize(view)

    def train(version: int) -> None:
        for family in (TOWERS, FAMILY):
            team.tondo("train", family, "--local", "--set", f"rounds={3 * version}")
            team.api.promote(f"{family}:{version}", reason="a test", force=True)

    def lists(version: int) -> list[set[int]]:
        """Each user's items, or nothing unless that version served all without degradation."""
        with platform.client() as client:
            responses = [client.post(f"/v1/models/{FAMILY}/predict", json=each) for each in BODIES]
        answers: list[Any] = [each.json() for each in responses if each.status_code == 200]
        states = [(each["model"]["version"], each["degradation"]["level"]) for each in answers]
        return [{*each["items"]} for each in answers] if states == [(version, 0)] * USERS else []

    train(1)
    wait_for(team, "Deployment/top-books", "Ready", 300)
    first = wait_until(lambda: lists(1), 60, "version 1 recommends")
    best = team.api.predict(FAMILY, {"user_id": 0}, k=3)["items"]
    command = "predict", FAMILY, "--json", '{"entities": {"user_id": 0}}', "--k", "3"
    assert len(best) == 3
    assert team.data(*command)["items"] == best
    with Traffic(platform, BODIES, 1, 0.2, model=FAMILY) as traffic:
        train(2)
        second = wait_until(lambda: lists(2), 300, "version 2 recommends")
        assert second != first
        item = max(second[0], key=lambda item: sum(item in items for items in second))
        proof = team.data("features", "erase", "book", f"--key=item_id={item}", "--yes")
        assert proof["complete"]
        assert item not in team.api.predict(FAMILY, {"user_id": 0}, k=100)["items"]
        third = assert_eventually(lambda: lists(2), 120, "nothing is degraded any more")
        assert all(len(items) >= 10 and item not in items for items in third)
    assert traffic.failures == {}

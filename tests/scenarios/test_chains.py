"""Several models that answer together on a running platform."""

from __future__ import annotations

import os
import signal
from collections.abc import Sequence

import orjson
import pandas as pd
import pytest

from tests.scenarios.support import RECOVERY_S, apply
from tests.support.app.installation import REPLICA, Installation, assert_eventually, wait_until
from tests.support.app.shop import FAMILY, Body
from tests.support.app.traffic import Traffic

pytestmark = [pytest.mark.thorough, pytest.mark.disruptive, pytest.mark.timeout(600)]


def test_no_answer_mixes_versions(
    platform: Installation,
    served: int,
    second: int,
    movable: None,
    bodies: Sequence[Body],
) -> None:
    """While one part gets another version and a replica is killed; the log names the versions."""
    parts = [{"name": "moving", "model": FAMILY}, {"name": "steady", "model": "steady"}]
    apply(
        platform, "Deployment", "steady", {"family": FAMILY, "version": served, "model": "steady"}
    )
    apply(platform, "Chain", "both", {"parts": parts, "weights": {"moving": 3, "steady": 1}})
    with platform.client() as client, Traffic(platform, bodies, connections=1) as others:

        def ask(model: str) -> dict:
            return client.post(f"/v1/models/{model}/predict", json=bodies[0]).json()

        wait_until(lambda: "predictions" in ask("both"), 60, "the chain answers")
        alone, together = {served: ask(FAMILY)["predictions"][0]}, [ask("both")]
        # A replica that is killed loses the last half second of its log.
        assert_eventually(lambda: together[0]["request_id"] in logged(platform), 60, "it is logged")
        platform.api.promote(f"{FAMILY}:{second}")
        os.kill(min(platform.pids(REPLICA)), signal.SIGKILL)

        def is_new() -> bool:
            together.append(ask("both"))
            return together[-1]["parts"]["moving"]["version"] == second

        wait_until(is_new, RECOVERY_S, "the new version is part of the answer", max_pause_s=0.1)
        others.answered_by(second)
        alone[second] = ask(FAMILY)["predictions"][0]
    assert alone[served] != alone[second]
    for answer in together:
        moving = alone[answer["parts"]["moving"]["version"]]
        expected = (3 * moving + alone[served]) / 4
        assert answer["predictions"] == pytest.approx([expected], abs=1e-6)
    typed = platform.data("predict", "both", "--json", orjson.dumps(bodies[0]).decode())
    assert typed["predictions"] == pytest.approx(together[-1]["predictions"])
    frame = pd.DataFrame([body["entities"] | body["request"] for body in bodies[:2]] * 600)
    alike = [platform.api.predict_raw("both", body)["predictions"][0] for body in bodies[:2]]
    assert platform.api.predict("both", frame)["predictions"] == pytest.approx(alike * 600)
    whole = platform.api.predict("steady", frame)
    assert whole["predictions"][::2] == pytest.approx([alone[served]] * 600)
    assert (len({*whole["request_ids"]}), {*whole["versions"]}) == (1_200, {served})
    versions = {a["request_id"]: a["parts"]["moving"]["version"] for a in together}
    assert_eventually(lambda: versions.items() <= logged(platform).items(), 60, "the log has them")
    platform.api.delete("Chain", "both")
    platform.api.delete("Deployment", "steady")


def logged(platform: Installation) -> dict[str, int]:
    """The version of the moving part behind each answer in the lake."""
    from tondo.features.offline.iceberg import IcebergLake

    lake = IcebergLake(platform.home / "lake")
    if "lake.predictions_both" not in lake.tables():
        return {}
    rows = lake.scan("lake.predictions_both", columns=["request_id", "moving_version"])
    return dict(zip(*(column.to_pylist() for column in rows), strict=True))

"""Tiers with replicas of their own: who serves what, and who is sent where."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.unit.conftest import START, Bench
from tondo.features.testing import ManualClock
from tondo.serving.capacity.dedicated_replicas import SHARED_GROUP, ReplicaGroup, ReplicaPlacement
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.models.slots import ModelSlots
from tondo.serving.web.access import ApiKeyValidator, FileKeyValidator, OpenAccess
from tondo.serving.web.shell import PredictionApp
from tondo.serving.web.tier_path import TierRouter

APART = frozenset({1, 4})
MODELS = tuple(DesiredModel(f"m{tier}", tier, "/p", f"d{tier}", tier=tier) for tier in (1, 2, 3, 4))


class Apart(Bench):
    """A replica of one place, told of models of every tier."""

    def __init__(
        self, folder: Path, mine: ReplicaGroup, keys: ApiKeyValidator | None = None
    ) -> None:
        super().__init__(folder)
        keys = keys or OpenAccess()
        place = ReplicaPlacement(APART, mine)
        self.slots = ModelSlots(self.predictor, self.cache, self.load_service, place=place)
        app = PredictionApp(self.predictor, keys, self.metrics)
        self.path = TierRouter(app, app.handler, place)
        self.said = self.slots.apply(DesiredState(MODELS, (), 1))

    def asked(self, path: str) -> tuple[int, str | None]:
        """The status of a request, and where it is sent."""
        status, headers, _ = self.ask(path, app=self.path, query=b"explain=1")
        return status, headers.get("location")


@pytest.mark.parametrize(
    ("mine", "loaded"),
    [(SHARED_GROUP, {"d2", "d3"}), (1, {"d1"}), (4, {"d4"}), ("m3", {"d3"}), ("m4", {"d4"})],
)
def test_a_replica_holds_the_models_of_its_place(
    tmp_path: Path, mine: ReplicaGroup, loaded: set[str]
) -> None:
    """The others are known, ready to be loaded, and take no memory."""
    replica = Apart(tmp_path, mine)
    assert set(replica.loaded) == loaded
    assert all(status.ready for status in replica.said)


def test_every_model_has_one_path(tmp_path: Path) -> None:
    """There it is answered; from everywhere else the answer is where it is."""
    homes = {"m1": "/t1", "m2": "", "m3": "", "m4": "/t4"}
    for mine, prefix in ((SHARED_GROUP, ""), (1, "/t1"), (4, "/t4")):
        replica = Apart(tmp_path, mine)
        for name, home in homes.items():
            path = f"/v1/models/{name}/predict"
            found = replica.asked(f"{prefix}{path}")
            assert found == ((200, None) if home == prefix else (308, f"{home}{path}?explain=1"))


def test_events_go_to_the_shared_replicas(tmp_path: Path) -> None:
    """A request that must not be repeated is known by its path."""
    found = Apart(tmp_path, 4).asked("/t4/v1/sources/landings/events")
    assert found == (308, "/v1/sources/landings/events?explain=1")


def test_who_is_sent_on_is_counted(tmp_path: Path) -> None:
    """Clients that ask at the wrong path for every prediction can be seen, and told."""
    replica = Apart(tmp_path, 1)
    replica.asked("/t1/v1/models/m4/predict")
    replica.metrics.flush()
    labels = {"route": "predict", "status": "308"}
    assert ("tondo_requests_total", 1, labels) in replica.exporter.counts


def test_a_mistake_is_told_where_it_is_made(tmp_path: Path) -> None:
    """Unknown models and paths are sent nowhere, and strangers are told nothing of any model."""
    assert Apart(tmp_path, 1).asked("/t1/v1/models/none/predict") == (404, None)
    assert Apart(tmp_path, 1).asked("/t1/v1/nothing") == (404, None)
    keys = FileKeyValidator(tmp_path / "keys.json", ManualClock(START))
    for name in ("m1", "m4", "none"):
        assert Apart(tmp_path, 1, keys).asked(f"/t1/v1/models/{name}/predict") == (401, None)

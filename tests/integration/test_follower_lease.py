"""A follower serves its copy only for the lease that its platform states."""

from __future__ import annotations

from contextlib import ExitStack

import orjson
import pytest
from starlette.testclient import TestClient

from tests.support.app.edge_shop import ROWS, EdgeShop
from tests.support.app.follower_world import World
from tests.support.app.released_home import unpacked
from tondo.app.governance.erasure.service.followers import lease_ends
from tondo.app.serving.edge.service.following import follower as follower_module
from tondo.app.serving.edge.service.following.record import RecordFile
from tondo.app.times import parse_time
from tondo.features.durations import DAY, HOUR, MINUTE
from tondo.serving.rpc import OPERATIONS

pytestmark = pytest.mark.thorough


@pytest.fixture
def world(tmp_path):
    with ExitStack() as stack:
        yield World(EdgeShop(tmp_path, TONDO_FOLLOWERS_LEASE_S="7200"), stack)


def ask(follower, key):
    follower.replica.predictor.may_wait = True
    headers = {"authorization": f"Bearer {key}", "x-request-timeout-seconds": "60"}
    path, client = "/v1/models/returns/predict?explain=1", TestClient(follower.replica.app)
    return client.post(path, json=ROWS[0], headers=headers)


def test_it_refuses_after_its_lease_even_if_restarted_and_then_recovers(world):
    store, clock = world.shop.store, world.shop.clock
    revoked, kept = store.create_key("revoked"), store.create_key("kept")
    follower = world.started()
    world.link.is_cut = True
    store.revoke_key("revoked")
    proof = world.erase(0)
    ends_at = parse_time(lease_ends(world.shop.platform.home, [proof["erasure"]])["store-1"])
    assert ends_at == parse_time(world.listed()["store-1"]["leaseEnds"])
    clock.advance(ends_at - clock.now() - MINUTE)
    follower = world.started()
    assert ask(follower, revoked).status_code == 200

    clock.advance(MINUTE)
    for each in (follower, world.started(poll=DAY, alert_after=9 * DAY)):
        response, probes = ask(each, revoked), TestClient(each.replica.app)
        assert (response.status_code, "lease ended at" in response.text) == (503, True)
        assert [probes.get(path).status_code for path in ("/v2/health/ready", "/healthz")] == [
            503,
            200,
        ]
        assert not OPERATIONS["ServerReady"].answer(each.replica.predictor, None).ready

    world.link.is_cut = False
    follower.follower.heartbeat()
    assert ask(follower, kept).status_code == 503  # it still has the erased features
    follower.step()
    assert ask(follower, revoked).status_code == 401
    assert ask(follower, kept).json()["provenance"][0]["buying__orders"]["value"] == 0
    assert world.listed()["store-1"]["problems"] == []


def test_contact_renews_the_lease_only_while_revocations_take_effect(world, monkeypatch):
    key, follower = world.shop.store.create_key("app"), world.started()
    for _ in range(3):
        world.shop.clock.advance(HOUR)
        follower.step()
    assert ask(follower, key).status_code == ask(world.follower(), key).status_code == 200
    monkeypatch.setattr(follower_module, "write_private_file", lambda *_: 1 / 0)
    world.shop.store.revoke_key("app")
    for _ in range(2):
        world.shop.clock.advance(HOUR)
        follower.step()
    assert ask(follower, key).status_code == 503
    assert "its lease has ended, so it refuses requests" in world.listed()["store-1"]["problems"]


def test_a_reset_clock_or_a_removal_ends_the_lease(world):
    key, follower = world.shop.store.create_key("app"), world.started()
    world.shop.clock.advance(-DAY)
    assert "clock was set back" in ask(follower, key).text
    world.shop.clock.advance(DAY)
    world.shop.store.remove_follower("store-1")
    follower.follower.heartbeat()
    assert "has no lease" in ask(world.follower(), key).text


@pytest.mark.parametrize("version", [4, 5])
def test_a_released_folder_has_a_day_from_its_last_update(tmp_path, version):
    path = unpacked(tmp_path, version).parent / "kiosk" / "follower" / "follower.json"
    old = orjson.loads(path.read_bytes())
    assert old.pop("format") == 1
    for _ in range(2):
        assert RecordFile(path, "", "host").record.lease_ends_at == old["updated_at"] + DAY
    assert orjson.loads(path.read_bytes()).items() >= {**old, "format": 2}.items()

"""A follower serves what its platform does, whatever happens to the link between them."""

from __future__ import annotations

import errno
import io
import shutil
from contextlib import ExitStack
from dataclasses import replace

import httpx
import orjson
import pytest
from starlette.testclient import TestClient

from tests.support.app.edge_shop import (
    ROWS,
    EdgeShop,
    flip_bit,
    rewrite_zip,
)
from tests.support.app.follower_world import LOG, World
from tests.support.app.replay_shop import FAMILY
from tondo.app.catalog.changes import Put
from tondo.app.catalog.version_checks import TENSOR_USE, record_tensor_use, tensor_use
from tondo.app.errors import BadInput, Conflict, DamagedData, NotFound
from tondo.app.governance.erasure.service.proof import read_proofs
from tondo.app.governance.erasure.service.requests import accept_request, list_erasures
from tondo.app.governance.erasure.service.scope import compute_scope
from tondo.app.installation.follower_registry import FollowerRegistry
from tondo.app.monitoring.alerts.service.follower_alerts import follower_alerts
from tondo.app.serving.edge.service.following import follower as follower_module
from tondo.app.serving.edge.service.following import record as record_module
from tondo.app.serving.edge.service.following.features import CopiedFeatures
from tondo.app.serving.edge.service.following.updates import Updater
from tondo.features.durations import DAY, HOUR, MINUTE, SECOND
from tondo.features.errors import Unavailable
from tondo.features.offline.tables.maintenance import RetentionPlan
from tondo.features.values.keys import key_bytes
from tondo.serving.arms.split import Split
from tondo.serving.errors import Forbidden, Unauthorized
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.prediction_logs import outbox
from tondo.serving.refusals import RejectedRequest

pytestmark = pytest.mark.thorough


@pytest.fixture
def world(tmp_path):
    with ExitStack() as stack:
        yield World(EdgeShop(tmp_path), stack)


def test_it_follows_features_promotions_and_rollbacks(world):
    shop, follower = world.shop, world.started()
    assert follower.answers() == shop.answers()
    world.link.paths.clear()
    follower.step()
    assert not any(path.endswith("/features") for path in world.link.paths)
    world.next_day()
    follower.follower.heartbeat()
    assert world.listed()["store-1"]["featureLag"] >= DAY / SECOND
    follower.step()
    assert follower.answers() == shop.answers()
    world.second_version()
    for version in (2, 1):
        shop.serve(version)
        follower.step()
        assert follower.answers() == shop.answers()
        row = world.listed()["store-1"]
        assert (row["models"], row["modelLag"], row["featureLag"]) == ({"returns": version}, 0, 0)
        assert (row["state"], row["problems"]) == ("following", [])


def test_it_answers_after_a_restart_without_its_platform(world):
    world.started().follower.close()
    world.link.is_cut = True
    follower = world.started()
    assert follower.answers() == world.shop.answers()
    world.shop.clock.advance(2 * HOUR)
    assert follower.predict()["degradation"]["level"] == 1
    world.link.is_cut = False
    follower.step()
    assert follower.predict()["degradation"]["level"] == 0


def test_it_keeps_its_model_while_a_restarted_platform_has_none(world):
    shop, policy = world.shop, ServingPolicy("returns", FAMILY, fallback="spare")
    shop.serve(1, shop.model(1, "spare"), policies=(policy,))
    key = f"Bearer {shop.store.create_key('shop/app', only=['models/*'])}".encode()
    follower, expected = world.started(), shop.answers()[0]
    served = follower.replica.slots.desired
    shop.platform.home.serving_state.unlink()
    follower.step()
    follower.step()
    assert follower.answers()[0] == expected
    assert follower.replica.slots.desired == served
    assert follower.replica.app.handler.keys.allows(key)
    assert "does not serve returns" in world.listed()["store-1"]["problems"][0]


def test_it_stops_serving_a_deleted_deployment(world):
    follower = world.started()
    world.shop.store.delete("Deployment", "returns")
    follower.step()
    with pytest.raises(NotFound):
        follower.predict()
    assert world.listed()["store-1"]["problems"] == ["deployment returns not found"]


def test_a_canary_ends_when_the_platform_could_no_longer_abort_it(world):
    world.second_version()
    split = Split("returns", "salt", "canary", {"canary": 1.0})
    world.shop.serve(1, world.shop.model(2, "returns@canary", arm="canary"), splits=(split,))
    follower = world.started()
    assert follower.predict()["model"]["version"] == 2
    world.link.is_cut = True
    assert world.follower().predict()["model"]["version"] == 1  # after a restart
    world.shop.clock.advance(2 * MINUTE)
    follower.step()
    assert follower.predict()["model"]["version"] == 1


def test_a_long_download_does_not_delay_the_end_of_a_canary(world, monkeypatch):
    world.second_version()
    split = Split("returns", "salt", "canary", {"canary": 1.0})
    world.shop.serve(1, world.shop.model(2, "returns@canary", arm="canary"), splits=(split,))
    follower, seen, update = world.started(), [], CopiedFeatures.update

    def abort_during_the_download(*arguments):
        world.shop.serve(1)
        world.shop.clock.advance(2 * MINUTE)
        follower.follower.heartbeat()
        follower.follower.heartbeat()
        seen.append((follower.predict()["model"]["version"], world.listed()["store-1"]["problems"]))
        update(*arguments)

    monkeypatch.setattr(CopiedFeatures, "update", abort_during_the_download)
    follower.follower.update()
    assert seen[0] == (1, ["an update has been running for more than a minute"])
    assert follower.predict()["model"]["version"] == 1


def test_a_disk_that_cannot_be_written_is_reported_and_the_log_still_leaves(world, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    follower = world.started()
    follower.predict(ROWS[:1])
    for module in (follower_module, record_module):
        monkeypatch.setattr(module, "write_private_file", fail)
    world.shop.store.create_key("app", only=["models/returns"])
    follower.step()
    world.shop.clock.advance(2 * MINUTE)  # the counters are saved once a minute
    follower.step()
    failures = [text.partition(" failed")[0] for text in world.listed()["store-1"]["problems"]]
    assert sorted(failures) == ["saving the API keys", "saving the counters"]
    assert world.logged() == [("r", 0)]


def test_a_response_to_an_altered_request_is_refused(world):
    follower = world.started()
    world.link.alter_request = lambda body: body.replace(b'"release":"1"', b'"release":"2"')
    with pytest.raises(DamagedData, match="altered on the way"):
        follower.follower.heartbeat()


def alter_package(path, body):
    if "/packages/" not in path:
        return body
    target = io.BytesIO()
    rewrite_zip(io.BytesIO(body), target, lambda n, d: flip_bit(d) if "model" in n else d)
    return target.getvalue()


@pytest.mark.parametrize(
    "alter",
    [
        alter_package,
        lambda path, body: flip_bit(body) if path.endswith("/features") else body,
        lambda path, body: body[:-30] if path.endswith("/features") else body,
        lambda path, body: body.replace(b'"tier":3', b'"tier":2'),
    ],
    ids=["package", "features", "truncated features", "state"],
)
def test_an_altered_download_changes_nothing(world, alter):
    follower, before = world.started(), world.shop.answers()[0]
    world.second_version()
    world.shop.serve(2)
    world.link.alter = alter
    follower.step()
    assert follower.answers()[0] == world.follower().answers()[0] == before
    assert world.listed()["store-1"]["models"] == {"returns": 1}
    world.link.alter = lambda path, body: body
    follower.step()
    assert follower.answers() == world.shop.answers()


def test_a_package_that_was_damaged_on_disk_is_downloaded_again(world):
    for file in world.started().home.artifacts.rglob("manifest.json"):
        file.write_bytes(file.read_bytes() + b" ")
    assert world.started().answers() == world.shop.answers()


def test_only_a_trusted_platform_is_followed(world):
    with pytest.raises(BadInput, match="is not trusted"):
        world.follower(trust=["ed25519:" + "ab" * 32]).follower.first_update()
    follower = world.started()
    world.shop.platform.home.signing_key.unlink()
    with pytest.raises(BadInput, match="is not trusted"):
        follower.follower.heartbeat()


def test_the_log_arrives_once_although_receipts_are_lost(world, monkeypatch):
    monkeypatch.setattr(outbox, "_UPLOAD_BYTES", 5_000)
    follower, expected = world.started(), []
    for attempt in range(4):
        for number in range(3):
            follower.predict(ROWS, request_id := f"r{attempt}.{number}")
            expected += [(request_id, customer) for customer in range(len(ROWS))]
        uploads = []

        def lose_a_receipt(path, body, uploads=uploads, attempt=attempt):
            uploads += [path] * ("/predictions/" in path)
            return b"<html>" if "/predictions/" in path and len(uploads) > attempt else body

        world.link.alter = lose_a_receipt
        follower.step()
        follower = world.follower()  # the process was killed
    assert 0 < len(world.logged()) < len(expected)
    world.link.alter = lambda path, body: body
    follower.step()
    assert world.logged() == sorted(expected)
    assert world.listed()["store-1"]["unsentBytes"] == 0
    assert world.shop.replay()["reproduction"]["reproduced"] == len(expected)


def test_the_log_arrives_once_although_its_first_commit_has_expired(world):
    away, other, lake = world.started(), world.started("store-2"), world.shop.platform.lake()
    away.predict(ROWS[:2], "away")
    world.link.alter = lambda path, body: b"" if "/predictions/" in path else body
    away.step()
    world.link.alter = lambda path, body: body
    (digest,) = lake.describe(LOG).digests
    (snapshot,) = lake.history(LOG).snapshots
    world.shop.clock.advance(2 * DAY)
    other.predict(ROWS[:1], "other")
    other.step()
    lake.retain(LOG, RetentionPlan(gone=frozenset({snapshot.id})), unfinished=0)
    assert digest not in lake.describe(LOG).digests
    away.predict(ROWS[:1], "back")
    away.step()
    assert world.logged() == [("away", 0), ("away", 1), ("back", 0), ("other", 0)]


def test_a_full_log_refuses_predictions_until_it_is_sent(world):
    follower = world.started(log_bytes=5 * 4_096)
    world.link.is_cut = True
    for number in range(5):
        follower.predict(ROWS[:1], f"r{number}")
        follower.replica.log.flush()
    with pytest.raises(Unavailable, match="unsent predictions have reached their limit"):
        follower.predict(ROWS[:1], "refused")
    world.link.is_cut = False
    follower.step()
    follower.predict(ROWS[:1], "r5")
    follower.step()
    assert world.logged() == [(f"r{number}", 0) for number in range(6)]
    assert world.listed()["store-1"]["droppedPredictions"] == 0


def test_features_still_arrive_while_another_followed_deployment_is_missing(world):
    key = world.shop.store.create_key("wider", only=["follow/returns", "follow/gone"])
    with world.shop.platform.catalog_writer("a test") as catalog:
        spec = catalog.get("Deployment", "returns").resource
        catalog.write([Put(replace(spec, name="gone"), 0)], "a test", "")
    follower = world.started(key=key, deployments=("returns", "gone"), name="store-2")
    world.shop.store.delete("Deployment", "gone")
    world.next_day()
    follower.step()
    assert follower.answers() == world.shop.answers()
    assert world.listed()["store-2"]["problems"] == ["deployment gone not found"]


def test_keys_and_their_revocation_reach_it(world):
    store, follower = world.shop.store, world.started()
    key = f"Bearer {store.create_key('app', only=['models/returns'])}".encode()
    store.create_key("admin", role="operator")
    follower.step()
    keys = follower.replica.app.handler.keys
    assert keys.allows(key)
    assert [each["name"] for each in orjson.loads(follower.home.keys.read_bytes())] == ["app"]
    store.revoke_key("app")
    follower.step()
    assert not keys.allows(key)
    refusals = follower.replica.app.handler.refusals
    refusals.add(RejectedRequest("unknown", "serving", "/v1/models", "HTTP: Unauthorized"))
    assert refusals.flush()
    assert "reported by follower store-1" in world.shop.platform.home.changes.read_text()


def test_its_copies_lookups_and_callers_are_audited_also_after_an_outage(world):
    store, follower = world.shop.store, world.started()
    headers = {"authorization": f"Bearer {store.create_key('app')}"}
    follower.step()
    follower.replica.predictor.may_wait = world.link.is_cut = True
    path, client = "/v1/models/returns/predict?explain=1", TestClient(follower.replica.app)
    headers["x-request-timeout-seconds"] = "60"
    assert client.post(path, json={"rows": ROWS}, headers=headers).status_code == 200
    follower.replica.flush()
    world.link.is_cut = False
    follower.replica.flush()
    follower.step()
    assert {(row["actor"], row["action"]) for row in store.audit_reads("FeatureView/buying")} == {
        ("key:edge", "copy"),
        ("key:app", "look up"),
    }
    assert store.audit_reads("Package", "key:edge")
    assert set(world.shop.platform.lake().scan(LOG)["_caller"].to_pylist()) == {"key:app"}


def test_only_a_key_for_the_deployment_may_follow_it(world):
    create = world.shop.store.create_key
    for number, options in enumerate(
        ({}, {"only": ["models/*"]}, {"role": "owner"}, {"only": ["follow/other"]})
    ):
        with pytest.raises(Forbidden, match="may not follow"):
            world.follower(key=create(f"k{number}", **options)).follower.first_update()
    with pytest.raises(Unauthorized):
        world.follower(key="").follower.first_update()
    with pytest.raises(NotFound, match="'retruns' not found"):
        world.follower(
            key=create("all", only=["follow/*"]), deployments=["retruns"]
        ).follower.first_update()
    assert world.started(key=create("shop/edge", only=["follow/*"])).predict()
    headers = {"Authorization": f"Bearer {world.key}"}
    assert httpx.get(f"{world.url}/api/v1/models", headers=headers).status_code == 403


def test_a_follower_cannot_reach_beyond_its_deployments(world):
    world.started()
    world.second_version()
    (record,) = FollowerRegistry(world.shop.platform.home).followers()
    other_key = world.shop.store.create_key("other", only=["follow/returns"])
    with httpx.Client(
        base_url=f"{world.url}/api/v1/following/{record.id}",
        headers={"Authorization": f"Bearer {world.key}"},
    ) as client:
        assert client.get(f"/packages/{world.shop.model(2).digest}").status_code == 404
        statuses = [
            client.post("/features", json={"view": view}).status_code
            for view in world.shop.platform.online().views()
        ]
        assert sorted(statuses) == [200, 404]
        assert client.put(f"/predictions/lake.orders/{'0' * 64}-0").status_code == 403
        headers = {"Authorization": f"Bearer {other_key}"}
        assert client.get(f"/packages/{record.digests[0]}", headers=headers).status_code == 404
    with pytest.raises(Conflict, match="another API key"):
        world.follower(key=other_key).follower.heartbeat()
    world.shop.store.revoke_key("edge")
    world.follower(key=other_key).follower.heartbeat()


def test_a_new_key_with_an_old_name_gets_only_its_own_scope(world):
    world.started()
    (record,) = FollowerRegistry(world.shop.platform.home).followers()
    world.shop.store.revoke_key("edge")
    key = world.shop.store.create_key("edge", only=["follow/other"])
    url = f"{world.url}/api/v1/following/{record.id}/packages/{record.digests[0]}"
    assert httpx.get(url, headers={"Authorization": f"Bearer {key}"}).status_code == 403


def test_two_followers_cannot_share_a_name(world):
    world.started()
    shutil.rmtree(world.shop.folder / "store-1")
    with pytest.raises(Conflict, match="an operator can remove it"):
        world.follower().follower.first_update()
    world.shop.store.remove_follower("store-1")
    assert world.started().predict()


def test_a_silent_follower_raises_an_alert_until_it_is_removed(world):
    def alerts():
        findings = follower_alerts(world.shop.platform.home, 0, world.shop.clock.now())
        return [alert.text for alert in findings]

    silent, other = world.started(), world.started("store-2")
    assert alerts() == []
    world.shop.clock.advance(6 * MINUTE)
    other.step()
    assert alerts() == ["silent followers: store-1"]
    world.shop.store.remove_follower("store-1")
    assert alerts() == []
    silent.step()
    assert "was removed" in silent.follower.removal.what
    assert [*world.listed()] == ["store-2"]


def test_a_pending_erasure_hides_its_key_at_once(world):
    follower = world.started()
    accept_request(compute_scope(world.shop.platform, *world.subject(0)))
    follower.step()
    assert follower.predict(ROWS[:2])["provenance"][0]["buying__orders"]["value"] == 0
    follower.step()
    assert world.logged() == [("r", 1)]


def test_an_erasure_reaches_a_follower_that_was_cut_off(world):
    away, present = world.started(), world.started("store-2")
    away.predict(ROWS[:2], "before")
    proof = world.erase(0)
    assert proof["unconfirmedFollowers"] == ["store-1", "store-2"]
    present.step()
    (status,) = list_erasures(world.shop.platform.home)
    end = world.listed()["store-1"]["leaseEnds"]
    assert status["problems"] == [
        f"follower store-1 has not confirmed, and serves until {end} at the latest"
    ]

    assert away.predict(ROWS[:2], "after")["provenance"][0]["buying__orders"]["value"] > 0
    world.link.alter = lambda path, body: b"" if "/predictions/" in path else body
    away.step()
    assert world.listed()["store-1"]["unconfirmedErasures"] == [proof["erasure"]]
    world.link.alter = lambda path, body: body
    away.step()
    assert world.logged() == [("after", 1), ("before", 1)]
    (stored,) = read_proofs(world.shop.platform.home.erasures)
    assert (stored["unconfirmedFollowers"], len(stored["confirmedFollowers"])) == ([], 2)
    for file in away.home.root.glob("features.db*"):
        assert key_bytes([0]) not in file.read_bytes()
    assert key_bytes([1]) in (away.home.root / "features.db").read_bytes()

    assert away.predict(ROWS[:1], "new")["provenance"][0]["buying__orders"]["value"] == 0
    away.step()
    assert ("new", 0) in world.logged()


def test_a_second_erasure_from_the_same_version_reaches_it_too(world):
    follower = world.started()
    for customer in (0, 1):
        world.erase(customer)
        follower.step()
        assert follower.answers() == world.shop.answers()


def test_a_repeated_erasure_waits_for_the_followers_again(world):
    follower = world.started()
    world.erase(0)
    follower.step()
    follower.predict(ROWS[:1])
    assert world.erase(0)["unconfirmedFollowers"] == ["store-1"]
    world.shop.store.remove_follower("store-1")
    assert world.erase(0)["unconfirmedFollowers"] == ["store-1"]


def test_a_failed_batch_of_erasures_stops_filtering_once_its_parts_are_done(world):
    follower, registry = world.started(), FollowerRegistry(world.shop.platform.home)
    rows = {"salt": "", "digests": [], "keys": {}, "features": {}}
    registry.record_erasure({"a", "b"}, lambda: rows, is_finished=False)
    for proof in "ab":
        registry.record_erasure({proof}, lambda: rows, is_finished=True)
    follower.step()
    assert registry.erased_rows(registry.followers()[0].id) == []


def test_an_erasure_reaches_the_features_of_a_version_that_never_served(world, monkeypatch):
    follower = world.started()
    world.second_version()
    world.shop.serve(2)
    with monkeypatch.context() as patch:
        patch.setattr(Updater, "_apply", lambda *_: 1 / 0)
        follower.step()
    world.shop.serve(1)
    world.erase(0)
    follower.step()
    assert world.listed()["store-1"]["unconfirmedErasures"] == []
    assert key_bytes([0]) not in (follower.home.root / "features.db").read_bytes()


def test_the_check_of_promotions_learns_of_a_followers_tensor_clients(world):
    platform, follower = world.shop.platform, world.started()

    def recorded_uses():
        follower.step()
        with platform.catalog_writer("a test") as catalog:
            now = platform.clock.now()
            record_tensor_use(catalog, FollowerRegistry(platform.home).tensor_uses(now), now)
            events = catalog.events("ModelFamily", FAMILY, action=TENSOR_USE)
            return tensor_use(catalog, FAMILY, now), len(events)

    assert recorded_uses() == ("", 0)
    client, headers = TestClient(follower.replica.app), {"x-request-timeout-seconds": "60"}
    headers["authorization"] = f"Bearer {world.shop.store.create_key('client')}"
    follower.step()
    width = client.get("/v2/models/returns", headers=headers).json()["inputs"][0]["shape"][1]
    tensor = {"name": "features", "shape": [1, width], "datatype": "FP32", "data": [0] * width}
    response = client.post("/v2/models/returns/infer", json={"inputs": [tensor]}, headers=headers)
    assert response.status_code == 200, response.text
    assert recorded_uses() == recorded_uses() == ("positional", 1)

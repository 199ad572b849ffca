"""Refusals through every interface are in the audit log, and a flood cannot fill the disk."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import grpc
import pytest
from starlette.testclient import TestClient
from starlette.websockets import WebSocketDisconnect
from tritonclient.grpc import service_pb2 as messages

from tests.conftest import Tondo
from tests.support.app.installation import wait_until
from tondo.app.api.application import ROUTE_GROUPS, build_app
from tondo.app.api.console.rendering import CONSOLE_PATH
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.governance.audit.service.log import list_changes, verify_logs
from tondo.app.installation.audit_log import refusal_limits
from tondo.app.installation.audit_log.record import flush_audit_log, record_refusals
from tondo.app.installation.compose import Platform, open_platform
from tondo.features.durations import DAY, MINUTE
from tondo.features.testing import ManualClock
from tondo.serving.inputs.call import Call
from tondo.serving.refusals import RefusalBuffer, RejectedRequest
from tondo.serving.rpc import RpcServer


class NoMetrics:
    """Drops all metrics."""

    def __getattr__(self, name: str) -> Any:
        return lambda *arguments, **options: None


@pytest.fixture
def platform(tondo: Tondo, shop: Path) -> Platform:
    """The applied project ``shop``."""
    assert tondo("apply", shop, "--yes").code == 0
    return open_platform()


@pytest.fixture
def client(platform: Platform) -> Iterator[TestClient]:
    """The control API."""
    with TestClient(build_app(platform), follow_redirects=False) as client:
        yield client


def bearer(platform: Platform, name: str, role: str = "", *projects: str, **more: Any) -> Any:
    key = platform.keys().create(name, role=role, projects=projects, **more)
    return {"authorization": f"Bearer {key}"}


def counted(platform: Platform, outcome: str = "refused") -> Counter[tuple[str, str]]:
    """The number of attempts with an outcome, by actor and subject."""
    counts = Counter[tuple[str, str]]()
    for row in list_changes(platform):
        if row["outcome"] == outcome:
            counts[row["actor"], row["subject"].removeprefix("Access/")] += row["count"]
    return counts


@pytest.mark.thorough
def test_every_route_records_a_caller_without_a_role(platform: Platform) -> None:
    """Once for each request, at the latest when the API shuts down."""
    nobody, expected = bearer(platform, "nobody"), Counter[tuple[str, str]]()
    with TestClient(build_app(platform)) as client:
        for method, route in (each for group in ROUTE_GROUPS for each in group.needs):
            path = "/api/v1" + route.replace("{kind}", "Source").replace("{", "").replace("}", "")
            assert client.request(method, path, headers=nobody).status_code in (403, 404), path
            assert client.request(method, path).status_code == 401
            expected.update([("key:nobody", path), ("unknown", path)])
    assert counted(platform) == expected
    assert nobody["authorization"].split()[1] not in platform.home.changes.read_text()


def test_hidden_things_are_refusals_but_own_mistakes_are_not(
    platform: Platform, client: Any
) -> None:
    """The entry does not tell whether the other project's thing exists."""
    bob, ann = bearer(platform, "bob", "owner", "garden"), bearer(platform, "ann", "owner", "shop")
    paths = [f"/api/v1/resources/Deployment/{name}" for name in ("fraud", "absent")]
    paths += [f"{CONSOLE_PATH}/deployments/fraud"]
    for path in paths:
        assert client.get(path, headers=bob).status_code == 404
    assert client.get("/api/v1/no-such-route", headers=bob).status_code == 404
    assert client.get(paths[1], headers=bearer(platform, "op", "operator")).status_code == 404
    alias = "/api/v1/families/shop.fraud/aliases/champion"
    assert client.put(alias, json={"version": 9}, headers=ann).status_code == 404
    assert client.put(alias, json={}, headers=ann).status_code == 400
    client.app.state.refusals.write()
    assert counted(platform) == {("key:bob", path): 1 for path in paths}
    assert counted(platform, "failed") == {
        ("key:ann", "shop.fraud@champion"): 1,
        ("key:ann", alias): 1,
    }


def test_a_quota_and_a_missing_role_inside_an_operation_are_refusals(
    platform: Platform, client: Any, tondo: Tondo, tmp_path: Path
) -> None:
    """Each is recorded once, however many layers see the error."""
    quota = tmp_path / "quota.yaml"
    quota.write_text(
        "apiVersion: tondo/v1\nkind: Quota\nmetadata: {name: q}\nspec: {given: '*', tier: 3}"
    )
    assert tondo("apply", quota, "--yes").code == 0
    ann = bearer(platform, "ann", "owner", "shop")
    project = {"apiVersion": "tondo/v1", "kind": "Project", "metadata": {"name": "shop"}}
    body = {"resources": [{**project, "spec": {"tier": 1}}]}
    assert "(Quota/q)" in client.post("/api/v1/apply", json=body, headers=ann).text
    elsewhere = {**ann, "tondo-project": "garden"}
    prompt = {"model": "small", "messages": []}
    for _ in range(30):
        answer = client.post("/api/v1/llm/prompts/hi", json=prompt, headers=elsewhere)
        assert answer.status_code == 403
    client.app.state.refusals.write()
    assert sorted(counted(platform).values()) == [1, 30]
    assert len(platform.home.changes.read_text().splitlines()) == 2


def test_members_do_not_read_the_errors_of_others(platform: Platform, client: Any) -> None:
    """Those may name resources of other projects."""
    operator, ann = bearer(platform, "op", "operator"), bearer(platform, "ann", "owner", "shop")
    assert client.delete("/api/v1/resources/Source/payments", headers=operator).is_error
    rows = [client.get("/api/v1/changes", headers=h).json()["changes"][-1] for h in (operator, ann)]
    assert [(row["outcome"], bool(row["reason"])) for row in rows] == [
        ("failed", True),
        ("failed", False),
    ]


def test_a_key_that_is_not_made_is_not_listed_as_granted(
    platform: Platform, client: Any, tondo: Tondo
) -> None:
    """It has one row, although both the operation and the key's own code see the error."""
    body = {"name": "never", "role": "operator", "projects": ["shop"]}
    assert client.post(
        "/api/v1/keys", json=body, headers=bearer(platform, "o", "operator")
    ).is_error
    client.app.state.refusals.write()
    (line,) = [line for line in tondo("audit").out.splitlines() if "key:o" in line]
    assert ("failed" in line, "never" in line) == (True, True)


@pytest.mark.thorough
def test_background_work_records_its_refusal_once(platform: Platform, client: Any) -> None:
    """With the caller as its actor, however often they ask for the result."""
    bob = bearer(platform, "bob", "owner", "garden")
    body = {"features": "spending:*", "from": "2013-01-01Z", "until": "2013-01-02Z"}
    work = client.post("/api/v1/joins", json=body, headers=bob).json()["work"]
    for _ in range(2):
        assert client.get(f"/api/v1/work/{work}?wait=60", headers=bob).status_code in (403, 404)
    client.app.state.refusals.write()
    assert counted(platform) == {("key:bob", "/api/v1/joins"): 1}


def test_the_console_and_websockets_record_refusals(platform: Platform, client: Any) -> None:
    """A browser that is only asked to sign in is no refusal. An expired key is named."""
    assert client.get(f"{CONSOLE_PATH}/deployments").status_code == 303
    assert client.post(f"{CONSOLE_PATH}/sign-in", data={"key": "wrong"}).status_code == 401
    assert client.get(f"{CONSOLE_PATH}/enter?ticket=wrong").status_code == 401
    viewer, tail = bearer(platform, "eve", "viewer", "shop"), "/api/jobs/a/logs/tail"
    assert client.post(f"{CONSOLE_PATH}/deployments/fraud", headers=viewer).status_code == 403
    assert client.post("/api/jobs/", json={}, headers=viewer).status_code == 403
    with pytest.raises(WebSocketDisconnect), client.websocket_connect(tail):
        pass
    client.app.state.refusals.write()
    assert counted(platform) == {
        ("unknown", f"{CONSOLE_PATH}/sign-in"): 1,
        ("unknown", f"{CONSOLE_PATH}/enter"): 1,
        ("key:eve", f"{CONSOLE_PATH}/deployments/fraud"): 1,
        ("key:eve", "/api/jobs/"): 1,
        ("unknown", tail): 1,
    }
    assert "wrong" not in platform.home.changes.read_text()


def test_an_expired_key_is_named(platform: Platform, client: Any) -> None:
    """Without anybody asking for it, within a moment."""
    old = bearer(platform, "old", "operator", length=-1)
    assert client.get("/api/v1/me", headers=old).status_code == 401
    wait_until(lambda: counted(platform) == {("key:old", "/api/v1/me"): 1}, 20, "it is recorded")


def test_mcp_records_refusals(platform: Platform, client: Any) -> None:
    """Although their HTTP status is 200."""
    headers = bearer(platform, "agent", "viewer", "shop")
    headers["accept"] = "application/json, text/event-stream"
    call = {"name": "people_verify_audit", "arguments": {}}
    body = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": call}
    assert client.post("/api/v1/mcp", json=body, headers=headers).json()["result"]["isError"]
    (row,) = list_changes(platform, "Access")
    assert (row["actor"], row["what"]) == ("key:agent", "GET via MCP: Forbidden")


def test_a_replica_records_refusals_over_http_the_fast_lane_and_grpc(platform: Platform) -> None:
    """At the latest when it closes."""
    partner = bearer(platform, "partner", only=["models/mine"])
    replica = create_replica(platform, NoMetrics())
    client = TestClient(replica.app)
    paths = ["/v1/models/m/predict", "/v1/features/f", "/v1/sources/s/events"]
    for path in paths:
        assert client.post(path, json={}).status_code == 401
        assert client.post(path, json={}, headers=partner).status_code == 403
    assert client.post("/v1/models/mine/predict", json={}, headers=partner).status_code == 404
    assert replica.app.at_once(Call(paths[0], {}, b"{}"))[0] == 401

    async def infer() -> None:
        server = RpcServer(replica.app.handler, "127.0.0.1:0")
        async with grpc.aio.insecure_channel(f"127.0.0.1:{await server.start()}") as channel:
            send = channel.unary_unary("/inference.GRPCInferenceService/ModelInfer")
            request = messages.ModelInferRequest(model_name="m").SerializeToString()
            with pytest.raises(grpc.aio.AioRpcError, match="PERMISSION_DENIED"):
                await send(request, metadata=[*partner.items()])
        await server.stop(0)

    asyncio.run(infer())
    replica.close()
    expected = Counter((actor, path) for actor in ("unknown", "key:partner") for path in paths)
    expected.update([("unknown", paths[0]), ("key:partner", "/v2/models/m")])
    assert counted(platform) == expected


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(2))
def test_a_flood_is_bounded_counted_exactly_and_hides_nobody(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """For a day, with varying paths, from any number of processes: they share only the home."""
    monkeypatch.setattr(refusal_limits, "MAX_REFUSALS_PER_DAY", 20)
    clock, rng = ManualClock(20_000 * DAY), random.Random(seed)
    platform, sent = replace(open_platform(), clock=clock), Counter[str]()
    for step in range(24 * 3):
        flood = {
            RejectedRequest(
                actor, "serving", f"/{rng.randrange(10 ** rng.randint(1, 6))}", "", "", denied
            ): n
            for actor in ("unknown", "key:noisy")
            for n, denied in enumerate((True, False) * 10, 1)
        }
        record_refusals(platform, flood)
        for refusal, count in flood.items():
            sent[refusal.actor] += count
        if step == 70:
            quiet = [
                RejectedRequest("key:bob", "serving", "/b", ""),
                RejectedRequest("unknown", "API", "/a", ""),
            ]
            record_refusals(platform, dict.fromkeys(quiet, 1))
            sent.update(["key:bob", "unknown"])
        clock.advance(20 * MINUTE - 1)
    for is_final in (False, True):
        flush_audit_log(platform, is_final=is_final)
        counts, listed = counted(platform) + counted(platform, "failed"), Counter[str]()
        for (actor, _), count in counts.items():
            listed[actor] += count
        assert listed == sent
        assert (counts["key:bob", "/b"], counts["unknown", "/a"]) == (1, 1)
    assert flush_audit_log(platform) == []
    assert len(platform.home.changes.read_text().splitlines()) <= 2 * 2 * (20 + 2 * 24) + 2
    assert {row["problem"] for row in verify_logs(platform)} == {""}
    clock.advance(DAY)
    record_refusals(platform, {RejectedRequest("key:noisy", "serving", "/again", ""): 1})
    assert counted(platform)["key:noisy", "/again"] == 1


def test_the_buffer_is_bounded_and_keeps_what_it_cannot_write() -> None:
    """One caller's paths do not crowd out another's."""
    batches: list[Any] = []

    def write(batch: Any) -> None:
        batches.append(batch)
        if len(batches) == 1:
            raise OSError("the disk is full")

    buffer, bob = RefusalBuffer(write, wait_s=3_600), RejectedRequest("key:bob", "API", "/b", "")
    for number in range(5_000):
        buffer.add(RejectedRequest("unknown", "API", f"/{number}", ""))
    buffer.add(bob)
    assert (buffer.flush(), buffer.flush()) == (False, True)
    assert (len(batches[1]), sum(batches[1].values()), batches[1][bob]) == (502, 5_001, 1)

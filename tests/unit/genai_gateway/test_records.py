"""What is written down: one record an exchange, true about what was scanned, and in a chain."""

from __future__ import annotations

import json
import resource
from pathlib import Path
from typing import Any

import orjson
import pytest

from tests.support.genai_gateway.clock import ManualClock
from tests.support.genai_gateway.gateway_exchange import Kept, MemoryMeters, exchange
from tests.support.genai_gateway.gateway_world import (
    KEY,
    Received,
    Wire,
    chat,
    chat_chunks,
    chat_completion,
)
from tests.support.training.model_doubles import speak_openai
from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.errors import Unauthorized, Unavailable
from tondo.genai_gateway.keys import Caller, Limits
from tondo.genai_gateway.records import audit as audit_module
from tondo.genai_gateway.records import metrics
from tondo.genai_gateway.records.audit import AuditFile
from tondo.genai_gateway.records.chain import verify_audit
from tondo.genai_gateway.records.record import ExchangeRecord, RecordingLayer

TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
PAID = {"server": {"input_usd_per_million": 10, "output_usd_per_million": 30}}


def recorded(
    body: Json,
    *,
    limits: Limits | None = None,
    leave_after: int | None = None,
    route: Json | None = None,
    **config: Any,
) -> ExchangeRecord:
    """The record of one request."""

    async def answer(received: Received, wire: Wire) -> None:
        if received.json().get("stream"):
            await wire.stream(chat_chunks(["Hel", "lo", " you"]), pause_s=0.01)
        else:
            await wire.whole(chat_completion())

    kept = Kept()
    callers = {KEY: Caller("k", "p", "u", limits=limits or Limits())}
    more: Json = {"config": {"prices": PAID} | config, "asking": {"leave_after": leave_after}}
    given = {"callers": callers, "recorders": [kept]}
    exchange(answer, "chat/completions", body, gateway=given, **more, **(route or {}))
    (record,) = kept.records
    return record


def test_a_whole_answer() -> None:
    """Who asked whom, tokens, cost; without guardrails nothing claims to be scanned."""
    record = recorded(chat(), route={"policy": "none"})
    assert (record.outcome, record.served) == ("answered", "server/upstream-model")
    assert (record.project, record.key, record.user) == ("p", "k", "u")
    assert (record.usage.input, record.usage.output) == (7, 3)
    assert record.cost_nano_usd == 7 * 10_000 + 3 * 30_000
    assert record.scanned is None


def test_a_stream() -> None:
    """A stream's record has its first token before its end, and its usage."""
    record = recorded(chat(stream=True))
    assert record.at < record.first_token < record.finished
    assert (record.usage.output, record.events) == (3, 3)


def test_a_client_that_leaves_is_still_charged() -> None:
    """What was seen of a stream is on record."""
    record = recorded(chat("x" * 400, stream=True), leave_after=1)
    assert record.outcome == "left"
    assert record.usage.input >= 100
    assert record.cost_nano_usd > 0


def test_what_was_refused_says_why_but_not_what() -> None:
    """A blocked request is on record with the kinds that were found, never with the words."""
    policy = {"steps": [{"step": "secrets", "action": "refuse"}]}
    record = recorded(
        chat("my key AKIAIOSFODNN7EXAMPLE"), route={"policy": "p"}, policies={"p": policy}
    )
    assert record.outcome == "refused"
    assert record.cost_nano_usd == 0
    assert record.scanned is not None
    assert record.scanned["found"] == {"input/secrets/AWS_KEY/refuse": 1}
    assert b"AKIA" not in orjson.dumps(record.data())


def test_what_was_not_read_is_said() -> None:
    """A picture that passes is counted as not read."""
    policy = {"steps": [{"step": "pii"}], "unread": "pass"}
    url = {"type": "image_url", "image_url": {"url": "https://x.example/a.png"}}
    body = {"model": "m", "messages": [{"role": "user", "content": [url]}]}
    record = recorded(body, route={"policy": "p"}, policies={"p": policy})
    assert record.scanned is not None
    assert record.scanned["unread"] == {"image": 1}


def test_limits_are_on_record() -> None:
    """A budget that cannot hold the request refuses it before anybody is asked."""
    record = recorded(chat(), limits=Limits(usd_per_month=0.000001))
    assert (record.outcome, record.attempts) == ("limited", 0)


def test_who_may_not_ask_a_model_is_on_record() -> None:
    """The audit says who tried, though nothing was asked."""
    kept = Kept()
    given = {"callers": {KEY: Caller("k", "p", models=("other",))}, "recorders": [kept]}
    (got,), asked = exchange(chat_completion(), "chat/completions", chat(), gateway=given)
    assert (got.status, asked) == (403, [])
    (record,) = kept.records
    assert (record.outcome, record.error, record.key) == ("refused", "Forbidden", "k")


def test_an_unknown_price_is_refused_where_there_is_a_budget() -> None:
    """Without a price no budget can hold; a route may allow it by name."""
    limits = Limits(usd_per_month=5)
    assert recorded(chat(), limits=limits, prices={}).error == "BadRequest"
    allowed = recorded(chat(), limits=limits, prices={}, route={"allow_unpriced": True})
    assert allowed.outcome == "answered"


def test_the_bound_of_the_answer_is_sent_where_there_is_a_budget() -> None:
    """What was reserved for is also the most that the model may write."""
    with_budget = {"callers": {KEY: Caller("k", "p", limits=Limits(usd_per_month=1))}}
    more: Json = {"config": {"prices": PAID}, "max_output_tokens": 77}
    for gateway, most in ((with_budget, 77), ({}, None)):
        _, (asked,) = exchange(
            chat_completion(), "chat/completions", chat(), gateway=gateway, **more
        )
        assert asked.json().get("max_tokens") == most


def test_the_audit_is_a_chain(tmp_path: Path) -> None:
    """A whole file verifies; a changed, removed, inserted or reordered record does not."""
    path = tmp_path / "audit.jsonl"
    audit = AuditFile(path)
    for record in [recorded(chat())] * 5:
        audit.record(record)
    audit.close()
    assert verify_audit(path).is_intact
    assert verify_audit(path).records == 5
    lines = path.read_bytes().splitlines(keepends=True)
    changed = lines[2].replace(b'"answered"', b'"refused"')
    for damaged in (
        [*lines[:2], changed, *lines[3:]],
        [*lines[:2], *lines[3:]],
        [lines[1], lines[0], *lines[2:]],
        [*lines[:3], lines[1], *lines[3:]],
        [*lines[:2], b"garbage\n", *lines[2:]],
    ):
        path.write_bytes(b"".join(damaged))
        assert not verify_audit(path).is_intact


def test_the_audit_goes_on_after_a_crash(tmp_path: Path) -> None:
    """Half a line at the end is cut off, and the chain goes on from the last whole record."""
    path = tmp_path / "audit.jsonl"
    for _ in range(2):
        audit = AuditFile(path)
        for record in [recorded(chat())] * 2:
            audit.record(record)
        audit.close()
        with path.open("ab") as file:
            file.write(b'{"hash":"12')
    AuditFile(path).close()
    assert verify_audit(path).is_intact
    assert verify_audit(path).records == 4


def test_no_record_is_lost_while_the_disk_is_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They wait, and once too many do, requests are refused until there is room again."""
    monkeypatch.setattr(audit_module, "_MAX_PENDING", 3)
    path, record = tmp_path / "audit.jsonl", recorded(chat())
    audit = AuditFile(path)
    audit.record(record)
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (path.stat().st_size + 10, limits[1]))
    try:
        for _ in range(3):
            audit.check()
            audit.record(record)
        with pytest.raises(Unavailable, match="audit log cannot be written"):
            audit.check()
        assert verify_audit(path).records == 1
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    audit.check()
    audit.close()
    assert (verify_audit(path).is_intact, verify_audit(path).records) == (True, 4)


@pytest.mark.parametrize(
    ("body", "more", "error", "who"),
    [
        (chat(model="nothing"), {}, "NotFound", "k"),
        ({"model": 3}, {}, "BadRequest", "k"),
        (chat(), {"authorization": "Bearer tondo_guess"}, "Unauthorized", ""),
    ],
)
def test_refused_requests_are_on_record(body: Json, more: Json, error: str, who: str) -> None:
    """Also those that are refused before their model is known."""
    kept = Kept()
    given = {"callers": {KEY: Caller("k", "p", "u")}, "recorders": [kept]}
    exchange(chat_completion(), "chat/completions", body, gateway=given, headers=more)
    (record,) = kept.records
    assert (record.outcome, record.error, record.key) == ("refused", error, who)


def test_unauthenticated_requests_do_not_fill_the_disk() -> None:
    """Their requests are recorded once a second, with their number."""
    kept, clock = Kept(), ManualClock()
    gate = RecordingLayer(None, [kept], clock)  # type: ignore[arg-type]
    for _ in range(50):
        gate.record_rejected_request("r", "chat", None, Unauthorized("unknown"))
    clock.advance(1.5)
    gate.record_rejected_request("r", "chat", None, Unauthorized("unknown"))
    assert [record.attempts for record in kept.records] == [1, 50]


def test_a_flood_of_refusals_is_merged_and_counted_exactly(tmp_path: Path) -> None:
    """Another key keeps its own record, and what is held back is written at shutdown."""
    audit, clock = AuditFile(tmp_path / "1.jsonl"), ManualClock()
    gate = RecordingLayer(None, [audit], clock)  # type: ignore[arg-type]
    for _ in range(900):
        for caller in (None, None, Caller("noisy", "p")):
            gate.record_rejected_request("r", "chat", caller, Unauthorized("refused"))
        clock.advance(1)
        gate.flush_due_records()
    for caller in (None, Caller("quiet", "p")):
        gate.record_rejected_request("r", "chat", caller, Unauthorized("refused"))
    gate.flush_due_records(is_final=True)
    records = [
        json.loads(line)["record"] for line in (tmp_path / "1.jsonl").read_text().splitlines()
    ]
    audit.close()
    sums = {
        key: sum(r["attempts"] for r in records if r["key"] == key)
        for key in ("", "noisy", "quiet")
    }
    assert sums == {"": 1_801, "noisy": 900, "quiet": 1}
    assert len(records) <= 2 * (500 + 7) + 1


def test_an_expired_key_is_named() -> None:
    """It is not counted among strangers."""
    kept = Kept()
    given = {"callers": {KEY: Caller("k", "p", expires_at=1)}, "recorders": [kept]}
    exchange(chat_completion(), "chat/completions", chat(), gateway=given)
    assert [(record.outcome, record.key) for record in kept.records] == [("refused", "k")]


def test_metrics_follow_records() -> None:
    """Requests, tokens, money and findings are counted; buffered ones arrive when flushed."""
    policy = {"steps": [{"step": "pii", "action": "replace"}]}
    record = recorded(chat("a@b.example"), route={"policy": "p"}, policies={"p": policy})
    meters = MemoryMeters()
    recorder = metrics.MetricsRecorder(meters)
    for _ in range(3):
        recorder.record(record)
    assert meters.total(metrics.REQUESTS_METRIC) == 0
    recorder.flush()
    recorder.flush()
    assert meters.total(metrics.REQUESTS_METRIC, outcome="answered", project="p") == 3
    assert meters.total(metrics.TOKENS_METRIC, kind="input") == 21
    assert meters.total(metrics.COST_METRIC) == 3 * record.cost_nano_usd
    assert meters.total(metrics.FINDINGS_METRIC, kind="EMAIL", action="replace") == 3
    assert [name for name, *_ in meters].count(metrics.FIRST_TOKEN_METRIC) == 3


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("embeddings", {"model": "m", "input": "I am a@b.example"}),
        ("messages/count_tokens", chat("I am a@b.example")),
    ],
)
@pytest.mark.parametrize("action", ["replace", "refuse"])
def test_whatever_is_no_conversation_is_on_record_too(path: str, body: Any, action: str) -> None:
    """Embeddings and counted tokens: who asked, what was found, what it cost, what was refused."""
    kept = Kept()
    policy = {"steps": [{"step": "pii", "action": action}]}
    more: Json = {"config": {"prices": PAID, "policies": {"p": policy}}, "policy": "p"}
    given = {"headers": {"traceparent": TRACE}, "gateway": {"recorders": [kept]}}
    _, asked = exchange(speak_openai, path, body, **given, **more)
    (record,) = kept.records
    assert record.scanned is not None
    assert record.scanned["found"] == {f"input/pii/EMAIL/{action}": 1}
    assert (record.surface, record.trace) == (path.split("/")[-1].replace("_tokens", ""), TRACE)
    if action == "refuse":
        assert (record.outcome, record.error, asked) == ("refused", "Blocked", [])
    elif path == "embeddings":
        assert (record.outcome, record.usage.input) == ("answered", 3)
        assert record.cost_nano_usd == 3 * 10_000

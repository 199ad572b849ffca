"""Media in the cache, in records and under guardrails, and the kinds that need converting."""

from __future__ import annotations

from base64 import b64decode, b64encode
from typing import Any

import orjson
import pytest

from tests.support.genai_gateway.agent_clients import CLIENTS, Content
from tests.support.genai_gateway.gateway_exchange import Kept, exchange, said
from tests.support.genai_gateway.gateway_world import chat
from tests.support.genai_gateway.strict_providers import PROVIDERS, Reply
from tondo.genai_gateway.conversation import Json

# Base64 that happens to contain what looks like an access key.
PNG = "iVBORw0KGgoAAAANSUhE/" + "AKIA" + "Q7XB2MZP4RT6WN3K" + "/AAAAAAAAAAAAAAAAAAAAAA"


def drawn(stream: bool) -> Any:
    """Gemini's answer with a text and an image."""
    whole, events = PROVIDERS["gemini"].write(Reply("A kite", [PNG]))
    return list(events) if stream else whole


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("path", CLIENTS)
def test_an_image_is_cached_but_not_recorded(path: str, stream: bool) -> None:
    client, kept = CLIENTS[path](), Kept()
    client.ask([Content("text", "Draw")])
    bodies = [{"model": "m", "stream": s, **client.body()} for s in (stream, False, True)]
    more: Json = {"schema": "gemini", "cache_s": 60, "gateway": {"recorders": [kept]}}
    answers, asked = exchange(drawn(stream), path, *bodies, **more)
    replies = [client.read(got, body["stream"]) for got, body in zip(answers, bodies, strict=True)]
    assert (replies, len(asked)) == ([Reply("A kite", [PNG])] * 3, 1)
    assert len(kept.records) == 3
    assert PNG not in repr(kept.records)


@pytest.mark.parametrize("path", CLIENTS)
def test_a_returned_image_is_not_scanned_as_text(path: str) -> None:
    client = CLIENTS[path]()
    for text in ("Draw", "Again"):
        client.ask([Content("text", text)])
        (got,), asked = exchange(
            drawn(False), path, {"model": "m", **client.body()}, schema="gemini"
        )
        assert got.status == 200, got.body
        client.read(got, stream=False)
    assert asked[0].json()["contents"][1]["parts"][1]["inlineData"]["data"] == PNG


@pytest.mark.parametrize(("data", "status"), [(PNG, 200), (PNG.split("/")[1], 400)])
def test_audio_for_responses_is_not_scanned_as_text(data: str, status: int) -> None:
    """A secret cannot pose as audio, though."""
    part = {"type": "input_audio", "audio_url": f"data:audio/wav;base64,{data}"}
    body = {"model": "m", "input": [{"role": "user", "content": [part]}]}
    (got,), asked = exchange(said("openai-responses"), "responses", body, schema="openai-responses")
    assert got.status == status, got.body
    assert [each.json()["input"] for each in asked] == ([body["input"]] if status == 200 else [])


def test_a_secret_cannot_pose_as_an_image() -> None:
    secret = "AKIA" + "Q7XB2MZP4RT6WN3K"
    link = f"![generated image](data:image/png;base64,{secret})"
    images = [{"image_url": {"url": f"data:image/png;base64,{secret}"}}]
    item = {"type": "image_generation_call", "result": secret}
    cases: list[tuple[str, Json]] = [
        ("messages", chat(max_tokens=9, messages=[{"role": "assistant", "content": link}])),
        ("chat/completions", chat(messages=[{"role": "assistant", "images": images}])),
        ("responses", {"model": "m", "input": [item]}),
    ]
    for path, body in cases:
        (got,), asked = exchange(said("gemini"), path, body, schema="gemini")
        assert (got.status, asked) == (400, []), path


def test_speech_from_gemini() -> None:
    blobs = [{"mimeType": "audio/L16", "data": b64encode(each).decode()} for each in (b"a", b"bc")]
    answer = said("gemini")
    answer["candidates"][0]["content"]["parts"] = [{"inlineData": blob} for blob in blobs]
    body = chat(modalities=["text", "audio"], audio={"voice": "Kore", "format": "pcm16"})
    (got,), (asked,) = exchange(answer, "chat/completions", body, schema="gemini")
    assert asked.json()["generationConfig"]["responseModalities"] == ["AUDIO"]
    assert b64decode(got.json()["choices"][0]["message"]["audio"]["data"]) == b"abc"


CSV = "data:text/csv;base64," + b64encode("\ufeffcity\nKöln".encode()).decode()
TEXT = [{"type": "text", "text": "city\nKöln"}]
TEXT_FILES: list[tuple[str, Json]] = [
    ("chat/completions", {"type": "file", "file": {"filename": "a.csv", "file_data": CSV}}),
    ("chat/completions", {"type": "file", "file": {"filename": "a.csv", "file_data": CSV[21:]}}),
    (
        "messages",
        {"type": "document", "title": "a.csv", "source": {"type": "content", "content": TEXT}},
    ),
    ("messages", {"type": "search_result", "title": "a.csv", "source": "s", "content": TEXT}),
]


@pytest.mark.parametrize("schema", ["gemini", "converse", "openai-responses"])
@pytest.mark.parametrize(("path", "part"), TEXT_FILES)
def test_a_text_file_arrives_as_text(path: str, part: Json, schema: str) -> None:
    body = chat(max_tokens=9, messages=[{"role": "user", "content": [part]}])
    (_,), (asked,) = exchange(said(schema), path, body, schema=schema)
    assert orjson.dumps("city\nKöln") in asked.body
    assert b"a.csv" in asked.body


@pytest.mark.parametrize(
    ("schema", "content", "name"),
    [
        ("anthropic", Content("audio", "AAAA"), "input_audio"),
        ("openai-responses", Content("audio", "AAAA"), "audio"),
        ("converse", Content("image url", "https://files.invalid/a.png"), "image by URL"),
    ],
)
def test_media_that_an_api_cannot_carry_are_refused(
    schema: str, content: Content, name: str
) -> None:
    client = CLIENTS["chat/completions"]()
    client.ask([content])
    (got,), asked = exchange(
        said(schema), client.path, {"model": "m", **client.body()}, schema=schema
    )
    assert (got.status, asked, got.json()["error"]["param"]) == (400, [], name)

"""Conversations with thinking, parallel tools and citations, for each client and provider.

The client returns what it got, as its SDK does. Its provider wants its ids, its signatures and the
order of its calls back.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

import orjson
import pytest

from tests.support.genai_gateway.gateway_exchange import VERSION, exchange
from tests.support.genai_gateway.gateway_world import (
    App,
    Received,
    Wire,
    ask,
    chat,
    chat_completion,
    model_server,
    one_server,
    one_server_each,
    open_test_gateway,
    run,
    unnamed,
)
from tondo.genai_gateway.conversation import Json

TURNS = 10
THINKING = {"type": "thinking", "thinking": "hm", "signature": "sig"}


def said_by_openai(n: int) -> Json:
    """Reasoning, text and two calls in the answer of a turn."""
    calls = [
        {"id": f"{n}{x}", "type": "function", "function": {"name": x, "arguments": f'{{"n":{n}}}'}}
        for x in "ab"
    ]
    place = {"start_index": 0, "end_index": 4, "title": f"page {n}", "url": f"https://p/{n}"}
    cited = [{"type": "url_citation", "url_citation": place}]
    message = {"reasoning_content": f"hm {n}", "tool_calls": calls, "annotations": cited}
    return chat_completion(f"turn {n}", message=message, finish="tool_calls")


def said_by_anthropic(n: int) -> Json:
    """The same by Claude, which signs its reasoning."""
    calls = [{"type": "tool_use", "id": f"{n}{x}", "name": x, "input": {"n": n}} for x in "ab"]
    thoughts = [{**THINKING, "signature": f"s{n}"}, {**THINKING, "signature": f"t{n}"}]
    page = {"url": f"https://p/{n}", "title": f"page {n}", "cited_text": "x"}
    cited = [{"type": "web_search_result_location", **page, "encrypted_index": f"i{n}"}]
    content = [*thoughts, {"type": "text", "text": f"turn {n}", "citations": cited}, *calls]
    return {"id": f"m{n}", "model": "c", "content": content, "stop_reason": "tool_use"}


def said_by_gemini(n: int) -> Json:
    """The same by Gemini, which signs its calls."""
    calls = [
        {
            "functionCall": {"id": f"{n}{x}", "name": x, "args": {"n": n}},
            "thoughtSignature": f"s{n}{x}",
        }
        for x in "ab"
    ]
    parts = [{"text": "hm", "thought": True}, {"text": f"turn {n}"}, *calls]
    return {"candidates": [{"content": {"parts": parts}, "finishReason": "STOP"}]}


def said_by_responses(n: int) -> Json:
    """The same in a response, whose reasoning is encrypted."""
    place = {"start_index": 0, "end_index": 4, "title": f"page {n}", "url": f"https://p/{n}"}
    text = {"type": "output_text", "text": f"turn {n}", "logprobs": []}
    said = {**text, "annotations": [{"type": "url_citation", **place}]}
    calls = [
        {"type": "function_call", "call_id": f"{n}{x}", "name": x, "arguments": f'{{"n":{n}}}'}
        for x in "ab"
    ]
    reasoning = {"type": "reasoning", "id": f"rs{n}", "summary": [], "encrypted_content": f"s{n}"}
    message = {"type": "message", "id": f"msg{n}", "role": "assistant", "content": [said]}
    return {"id": f"r{n}", "model": "o", "output": [reasoning, message, *calls]}


def said_by_converse(n: int) -> Json:
    """The same by Bedrock, without a citation."""
    calls = [{"toolUse": {"toolUseId": f"{n}{x}", "name": x, "input": {"n": n}}} for x in "ab"]
    sealed = {"reasoningText": {"text": "hm", "signature": f"s{n}"}}
    content = [{"reasoningContent": sealed}, {"text": f"turn {n}"}, *calls]
    said = {"message": {"role": "assistant", "content": content}}
    return {"output": said, "stopReason": "tool_use", "usage": {}}


def check_openai(body: Json) -> None:
    """Each turn has its reasoning and its calls, and a result for each of them."""
    said = [m for m in body["messages"] if m["role"] == "assistant"]
    assert [m["reasoning_content"] for m in said] == [f"hm {n}" for n in range(len(said))]
    calls = [call["id"] for m in said for call in m["tool_calls"]]
    assert calls == [f"{n}{x}" for n in range(len(said)) for x in "ab"]
    results = [m["tool_call_id"] for m in body["messages"] if m["role"] == "tool"]
    assert sorted(results) == calls


def check_anthropic(body: Json) -> None:
    """Each turn begins with both of its signed thoughts, and the next one has all results."""
    said = [m["content"] for m in body["messages"] if m["role"] == "assistant"]
    for n, content in enumerate(said):
        thoughts = [block["signature"] for block in content if block["type"] == "thinking"]
        assert thoughts == [f"s{n}", f"t{n}"]
        assert [block["type"] for block in content[:2]] == ["thinking", "thinking"]
        assert [b["id"] for b in content if b["type"] == "tool_use"] == [f"{n}a", f"{n}b"]
    users = [m["content"] for m in body["messages"][2:] if m["role"] == "user"]
    for n, content in enumerate(users):
        assert {b["tool_use_id"] for b in content if "tool_use_id" in b} == {f"{n}a", f"{n}b"}


def check_responses(body: Json) -> None:
    """Each call is followed by its result, and all reasoning is whole."""
    calls = [item["call_id"] for item in body["input"] if item.get("type") == "function_call"]
    results = [i["call_id"] for i in body["input"] if i.get("type") == "function_call_output"]
    assert calls == [f"{n}{x}" for n in range(TURNS - 1) for x in "ab"]
    assert sorted(results) == calls
    seals = [i["encrypted_content"] for i in body["input"] if i.get("type") == "reasoning"]
    assert seals in ([], [f"s{n}" for n in range(TURNS - 1)])


def check_converse(body: Json) -> None:
    """Each turn begins with its signed thought, and the next one has its results."""
    said = [m["content"] for m in body["messages"] if m["role"] == "assistant"]
    for n, content in enumerate(said):
        assert content[0]["reasoningContent"]["reasoningText"]["signature"] == f"s{n}"
        assert [b["toolUse"]["toolUseId"] for b in content[2:]] == [f"{n}a", f"{n}b"]
    users = [m["content"] for m in body["messages"][2:] if m["role"] == "user"]
    for n, content in enumerate(users):
        assert {b["toolResult"]["toolUseId"] for b in content} == {f"{n}a", f"{n}b"}


def check_gemini(body: Json) -> None:
    """Each call has its signature, and the results have the order of the calls."""
    parts = [part for content in body["contents"] for part in content["parts"]]
    calls = [part for part in parts if "functionCall" in part]
    ids = [part["functionCall"]["id"] for part in calls]
    assert [part["thoughtSignature"] for part in calls] == [f"s{id_}" for id_ in ids]
    assert [p["functionResponse"]["id"] for p in parts if "functionResponse" in p] == ids


PROVIDERS: dict[str, tuple[Any, Any]] = {
    "openai": (said_by_openai, check_openai),
    "anthropic": (said_by_anthropic, check_anthropic),
    "gemini": (said_by_gemini, check_gemini),
    "openai-responses": (said_by_responses, check_responses),
    "converse": (said_by_converse, check_converse),
}
CITING = ("openai", "anthropic", "openai-responses")


def next_chat(turns: list[Json], got: Json) -> None:
    """What a client of chat completions sends next: results come in any order."""
    message = got["choices"][0]["message"]
    results = [
        {"role": "tool", "tool_call_id": call["id"], "content": "done"}
        for call in reversed(message["tool_calls"])
    ]
    turns += [message, *results]


def next_messages(turns: list[Json], got: Json) -> None:
    """The same for messages."""
    calls = [block["id"] for block in got["content"] if block["type"] == "tool_use"]
    results = [
        {"type": "tool_result", "tool_use_id": id_, "content": "done"} for id_ in reversed(calls)
    ]
    turns += [
        {"role": "assistant", "content": got["content"]},
        {"role": "user", "content": results},
    ]


def next_response(turns: list[Json], got: Json) -> None:
    """The same for responses."""
    calls = [item["call_id"] for item in got["output"] if item["type"] == "function_call"]
    results = [
        {"type": "function_call_output", "call_id": id_, "output": "done"}
        for id_ in reversed(calls)
    ]
    turns += [*got["output"], *results]


def cited_in(path: str, got: Json) -> list[tuple[str, str]]:
    """Address and title of the pages that a client sees."""
    if path == "messages":
        pages = [c for b in got["content"] for c in b.get("citations") or ()]
    elif path == "responses":
        said = [part for item in got["output"] for part in item.get("content") or ()]
        pages = [page for part in said for page in part.get("annotations") or ()]
    else:
        message = got["choices"][0]["message"]
        pages = [each["url_citation"] for each in message.get("annotations") or ()]
    return [(page["url"], page["title"]) for page in pages]


CLIENTS: dict[str, tuple[str, Any]] = {
    "chat/completions": ("messages", next_chat),
    "messages": ("messages", next_messages),
    "responses": ("input", next_response),
}

TOOLS: dict[str, Json] = {
    "chat/completions": {"type": "function", "function": {"name": "f"}},
    "messages": {"name": "f", "input_schema": {"type": "object"}},
    "responses": {"type": "function", "name": "f"},
}


async def talk(app: App, path: str, models: Sequence[str]) -> list[Json]:
    """What a client gets of each model in turn, to which it returns all that was said before."""
    field, add = CLIENTS[path]
    turns: list[Json] = [{"role": "user", "content": "Go"}]
    limit = "max_output_tokens" if path == "responses" else "max_tokens"
    said: list[Json] = []
    for model in models:
        body = {"model": model, limit: 99, field: turns, "tools": [TOOLS[path]]}
        got = await ask(app, f"/llm/v1/{path}", body, headers=VERSION)
        assert got.status == 200, (model, got.body)
        said.append(got.json())
        add(turns, orjson.loads(got.body))
    return said


@pytest.mark.parametrize("schema", PROVIDERS)
@pytest.mark.parametrize("path", CLIENTS)
def test_ten_turns_with_tools(path: str, schema: str) -> None:
    """Every provider finds its own marks in the conversation, whoever carried them."""
    say, check = PROVIDERS[schema]
    asked: list[Json] = []

    async def behave(received: Received, wire: Wire) -> None:
        asked.append(received.json())
        await wire.whole(say(len(asked) - 1))

    async def work() -> list[Json]:
        async with model_server(behave) as server:
            app = open_test_gateway(one_server(server.url, schema))
            return await talk(app, path, ["m"] * TURNS)

    for n, said in enumerate(run(work())):
        pages = [(f"https://p/{n}", f"page {n}")] if schema in CITING else []
        assert cited_in(path, said) == pages
    check(asked[-1])
    assert len(orjson.dumps(asked[-1])) > 1_000


@pytest.mark.parametrize("path", CLIENTS)
def test_a_conversation_may_change_its_provider(path: str) -> None:
    """Each finds every call with its result, and no seal that another one made.

    Claude's seals are valid at Anthropic and at Bedrock.
    """
    schemas = list(PROVIDERS) * 2
    asked: list[Json] = []

    async def behave(received: Received, wire: Wire) -> None:
        say, _ = PROVIDERS[schemas[len(asked)]]
        body = re.sub(rb'"s(?=\d)', b'"%b-s' % maker(len(asked)), orjson.dumps(say(len(asked))))
        asked.append(received.json())
        await wire.whole(body)

    def maker(n: int) -> bytes:
        return {"converse": "anthropic"}.get(schemas[n], schemas[n]).encode()

    async def work() -> None:
        async with model_server(behave) as server:
            config = one_server_each({schema: (schema, server.url) for schema in PROVIDERS})
            await talk(open_test_gateway(config), path, schemas)

    run(work())
    for n, body in enumerate(asked):
        sent = orjson.dumps(body)
        seals = set(re.findall(rb'"([a-z-]+)-s\d', sent))
        # Google has servers of OpenAI's schema, which want its seals.
        assert seals <= {maker(n), *([b"gemini"] if schemas[n] == "openai" else [])}
        assert all(sent.count(b'"%d%b"' % (m, x)) >= 2 for m in range(n) for x in (b"a", b"b"))


def test_streams_carry_whole_blocks_of_signed_reasoning() -> None:
    """A client of chat completions gets each block once, with its signature."""
    blocks = [{**THINKING, "signature": "one"}, {**THINKING, "thinking": "oh", "signature": "two"}]
    message = {"id": "m", "model": "c", "usage": {"input_tokens": 1}}
    events: list[Json] = [{"type": "message_start", "message": message}]
    for index, block in enumerate(blocks):
        place = {"index": index, "type": "content_block_delta"}
        events.append(
            {**place, "type": "content_block_start", "content_block": {"type": "thinking"}}
        )
        events += [
            {**place, "delta": {"type": "thinking_delta", "thinking": letter}}
            for letter in block["thinking"]
        ]
        signed = {"type": "signature_delta", "signature": block["signature"]}
        events += [{**place, "delta": signed}, {"type": "content_block_stop", "index": index}]
    events.append({"type": "message_delta", "delta": {"stop_reason": "end_turn"}})

    answer = [unnamed(event) for event in events]
    (got,), _ = exchange(answer, "chat/completions", chat(stream=True), schema="anthropic")
    deltas = [data["choices"][0]["delta"] for _, data in got.events() if data != "[DONE]"]
    assert [b for delta in deltas for b in delta.get("thinking_blocks", ())] == blocks
    assert "".join(delta.get("reasoning_content") or "" for delta in deltas) == "hmoh"

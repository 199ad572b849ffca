"""What Codex and Claude Code send, for providers that know only a part of it."""

from __future__ import annotations

from typing import Any

import orjson
import pytest

from tests.support.genai_gateway.gateway_exchange import exchange, said
from tests.support.genai_gateway.gateway_world import (
    Got,
    chat,
    chat_chunks,
    chat_completion,
    unnamed,
)
from tondo.genai_gateway.conversation import Json

PARAMETERS = {"type": "object", "properties": {"goal": {"type": "string"}}}
SHELL = {"type": "function", "name": "exec", "description": "Runs it", "parameters": PARAMETERS}
GOALS = {"type": "namespace", "name": "goals", "description": "Goals", "tools": [SHELL]}
PATCH = {
    "type": "custom",
    "name": "apply_patch",
    "description": "Edits files",
    "format": {"type": "grammar", "syntax": "lark", "definition": "start: begin end"},
}
CODEX: Json = {
    "model": "m",
    "input": "Hi",
    "store": False,
    "tools": [SHELL, GOALS, PATCH, {"type": "web_search", "external_web_access": False}],
    "tool_choice": "auto",
    "parallel_tool_calls": True,
    "reasoning": {"summary": "auto"},
    "include": ["reasoning.encrypted_content"],
    "prompt_cache_key": "1",
    "client_metadata": {"turn_id": "1"},
}
CLAUDE_CODE = chat(
    max_tokens=32_000,
    thinking={"type": "adaptive", "display": "omitted"},
    context_management={"edits": [{"type": "clear_thinking_20251015", "keep": "all"}]},
    output_config={"effort": "high"},
    metadata={"user_id": "u"},
    tools=[
        {"name": "Read", "description": "Reads", "input_schema": PARAMETERS, "defer_loading": True},
        {"type": "web_search_20250305", "name": "web_search", "max_uses": 5},
    ],
)
CALLS = [("goals__exec", '{"goal":"x"}'), ("apply_patch", '{"input":"a\\nb"}'), ("exec", "{}")]


def ignored(got: Got) -> set[str]:
    """The hints that the response names as dropped."""
    return set(got.headers["x-tondo-ignored"].split(", "))


@pytest.mark.parametrize("schema", ["openai", "gemini", "openai-responses", "converse"])
def test_claude_code_asks_any_provider(schema: str) -> None:
    """Its settings for Claude are dropped by name, and its own tools arrive."""
    (got,), (received,) = exchange(said(schema), "messages", CLAUDE_CODE, schema=schema)
    assert got.status == 200, got.body
    assert {"thinking", "context_management", "web_search_20250305"} <= ignored(got)
    assert b'"Read"' in received.body
    assert b"web_search" not in received.body


@pytest.mark.parametrize("schema", ["openai", "anthropic", "gemini", "converse"])
def test_codex_asks_any_provider(schema: str) -> None:
    """Functions in namespaces and tools that take a text become functions."""
    (got,), (received,) = exchange(said(schema), "responses", CODEX, schema=schema)
    assert got.status == 200, got.body
    assert {"client_metadata", "web_search"} <= ignored(got)
    for name in (b'"exec"', b'"goals__exec"', b'"apply_patch"', b"start: begin end"):
        assert name in received.body


def test_a_provider_of_the_same_schema_gets_all_of_it() -> None:
    """Nothing is renamed or dropped."""
    (got,), (received,) = exchange(
        said("openai-responses"), "responses", CODEX, schema="openai-responses"
    )
    assert received.json() == CODEX | {"model": "upstream-model"}
    assert "x-tondo-ignored" not in got.headers


def called(stream: bool) -> Any:
    """An answer of a chat with three calls."""
    calls = [
        {"index": n, "id": f"c{n}", "type": "function", "function": {"name": f, "arguments": text}}
        for n, (f, text) in enumerate(CALLS)
    ]
    if not stream:
        return chat_completion(message={"content": None, "tool_calls": calls}, finish="tool_calls")
    first, *_, end, usage, done = chat_chunks([], "tool_calls")
    deltas = [{"index": 0, "delta": {"tool_calls": [call]}} for call in calls]
    return [first, *(unnamed({"choices": [delta]}) for delta in deltas), end, usage, done]


@pytest.mark.parametrize("stream", [False, True])
def test_codex_reads_calls_in_its_own_form(stream: bool) -> None:
    """A call names its namespace, and a patch is plain text. The next turn has them again."""
    (got,), _ = exchange(called(stream), "responses", CODEX | {"stream": stream})
    events = dict(got.events()) if stream else {}
    items = (events["response.completed"]["response"] if stream else got.json())["output"]
    named, patch, plain = items
    assert (named["type"], named["namespace"], named["name"]) == ("function_call", "goals", "exec")
    assert (patch["type"], patch["input"]) == ("custom_tool_call", "a\nb")
    assert "arguments" not in patch
    assert (plain["name"], "namespace" in plain) == ("exec", False)
    if stream:
        assert events["response.custom_tool_call_input.done"]["input"] == "a\nb"
    results = [
        {"type": kind, "call_id": f"c{n}", "output": "done"}
        for n, kind in enumerate(
            ["function_call_output", "custom_tool_call_output", "function_call_output"]
        )
    ]
    asked = {"role": "user", "content": "Go"}
    body = CODEX | {"input": [asked, *items, *results]}
    (again,), (received,) = exchange(said("openai"), "responses", body)
    assert again.status == 200, again.body
    _, turn, *outputs = received.json()["messages"]
    sent = [(c["function"]["name"], c["function"]["arguments"]) for c in turn["tool_calls"]]
    assert [(name, orjson.loads(text)) for name, text in sent] == [
        (name, orjson.loads(text)) for name, text in CALLS
    ]
    assert [each["tool_call_id"] for each in outputs] == ["c0", "c1", "c2"]


def test_a_tool_that_must_be_called_is_not_dropped() -> None:
    """Without the search that the client insists on, the answer would be wrong."""
    body = chat(
        max_tokens=9,
        tools=[{"type": "web_search_20250305", "name": "web_search"}],
        tool_choice={"type": "any"},
    )
    (got,), asked = exchange(said("openai"), "messages", body)
    assert (got.status, asked) == (400, [])
    assert "web_search_20250305" in got.json()["error"]["message"]


@pytest.mark.parametrize("kind", ["file_search", "code_interpreter", "computer_use_preview"])
def test_a_tool_with_the_clients_own_data_is_not_dropped(kind: str) -> None:
    """The model could not know what is in there."""
    (got,), asked = exchange(said("openai"), "responses", CODEX | {"tools": [{"type": kind}]})
    assert (got.status, asked) == (400, [])


def test_a_tool_that_was_found_is_named_to_the_model() -> None:
    """Claude Code loads some tools on demand, and then sends them like others."""
    found = [{"type": "tool_reference", "tool_name": "Read"}]
    turns = [
        {"role": "user", "content": "Go"},
        {
            "role": "assistant",
            "content": [{"type": "tool_use", "id": "t", "name": "S", "input": {}}],
        },
        {
            "role": "user",
            "content": [{"type": "tool_result", "tool_use_id": "t", "content": found}],
        },
    ]
    body = CLAUDE_CODE | {"messages": turns}
    (got,), (received,) = exchange(said("openai"), "messages", body)
    assert got.status == 200, got.body
    assert received.json()["messages"][-1]["content"] == "The tool Read is available."


def named(kind: str, **fields: Any) -> bytes:
    """An event of a response without numbers, as llama.cpp sends it."""
    return b"event: %s\ndata: %s\n\n" % (kind.encode(), orjson.dumps({"type": kind, **fields}))


@pytest.mark.parametrize("path", ["responses", "chat/completions"])
def test_items_without_numbers_are_told_apart_by_their_ids(path: str) -> None:
    """Two calls whose arguments come in turns."""
    calls = [
        {"type": "function_call", "id": f"fc{n}", "call_id": f"c{n}", "name": "f", "arguments": ""}
        for n in (0, 1)
    ]
    delta = "response.function_call_arguments.delta"
    events = [
        named("response.created", response={"id": "r", "status": "in_progress"}),
        *(named("response.output_item.added", item=call) for call in calls),
        named(delta, item_id="fc0", delta='{"n":'),
        named(delta, item_id="fc1", delta='{"n":'),
        named(delta, item_id="fc0", delta="0}"),
        named(delta, item_id="fc1", delta="1}"),
        named("response.completed", response={"id": "r", "status": "completed", "output": calls}),
    ]
    body: Json = CODEX if path == "responses" else chat()
    (got,), asked = exchange(events, path, body | {"stream": True}, schema="openai-responses")
    assert (got.status, len(asked)) == (200, 1)
    if path == "responses":
        passed = [event for _, event in got.events()]
        sent = [orjson.loads(event.partition(b"data: ")[2]) for event in events]
        assert [event.pop("output_index") for event in passed[1:-1]] == [0, 1, 0, 1, 0, 1]
        assert [event.pop("sequence_number") for event in passed] == [*range(8)]
        assert passed[0]["response"].pop("output") == []
        assert passed == sent
        return
    texts = {0: "", 1: ""}
    for _, event in got.events():
        for choice in event["choices"] if isinstance(event, dict) else ():
            for call in choice["delta"].get("tool_calls", ()):
                texts[call["index"]] += call["function"].get("arguments", "")
    assert texts == {0: '{"n":0}', 1: '{"n":1}'}

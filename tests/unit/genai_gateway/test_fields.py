"""No field is lost without a word."""

from __future__ import annotations

import orjson
import pytest

from tests.support.genai_gateway.events import events_to_response
from tests.support.genai_gateway.gateway_exchange import exchange
from tests.support.genai_gateway.gateway_world import chat, chat_completion
from tests.support.training.model_doubles import speak_anthropic
from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.errors import CannotTranslate
from tondo.genai_gateway.providers.anthropic import AnthropicAdapter
from tondo.genai_gateway.providers.gemini import GeminiAdapter
from tondo.genai_gateway.providers.openai import OpenAIAdapter
from tondo.genai_gateway.sse import EventParser
from tondo.genai_gateway.surfaces.chat import ChatSurface
from tondo.genai_gateway.surfaces.messages import MessagesSurface

CALL = {"id": "c", "type": "function", "function": {"name": "f", "arguments": "{}"}}
CHAT = chat(tools=[{"type": "function", "function": {"name": "f", "parameters": {}}}])
ANY = ChatSurface().read(CHAT)


@pytest.mark.parametrize("stream", [False, True])
def test_the_seal_of_a_call_goes_back(stream: bool) -> None:
    """Google's servers refuse their own calls without it, and OpenAI's those with it."""
    sealed = {**CALL, "extra_content": {"google": {"thought_signature": "seal"}}}
    adapter, surface, messages = OpenAIAdapter(), ChatSurface(), MessagesSurface()
    if stream:
        reader = adapter.reader(surface.read(CHAT))
        delta = {"choices": [{"delta": {"tool_calls": [sealed]}, "finish_reason": "tool_calls"}]}
        answer = events_to_response(reader.feed(b"", orjson.dumps(delta)))
    else:
        answer = adapter.answer(chat_completion("", message={"tool_calls": [sealed]}), ANY)
    said = surface.answer(answer, ANY)["choices"][0]["message"]
    blocks = messages.answer(answer, ANY)["content"]
    turn = {"role": "assistant", "content": blocks}
    for request in (
        surface.read({"model": "m", "messages": [said]}),
        messages.read({"model": "m", "max_tokens": 9, "messages": [turn]}),
    ):
        (sent,) = adapter.chat(request, "x").body["messages"]
        assert sent["tool_calls"] == [sealed]
        (sent,) = OpenAIAdapter("https://api.openai.com").chat(request, "x").body["messages"]
        assert sent["tool_calls"] == [CALL]
        (content,) = GeminiAdapter().chat(request, "x").body["contents"]
        assert content["parts"][0]["thoughtSignature"]


def test_calls_of_other_kinds_than_functions() -> None:
    """OpenAI's custom tools take any text: its own clients get their calls, whole and streamed."""
    call = {"id": "c", "type": "custom", "custom": {"name": "run", "input": "print(1)"}}
    body = chat_completion("", message={"content": None, "tool_calls": [CALL, call]})
    said = ChatSurface().answer(OpenAIAdapter().answer(body, ANY), ANY)["choices"][0]["message"]
    assert said["tool_calls"] == [CALL, call]

    deltas: list[Json] = [{"index": 0, **call}, {"index": 0, "custom": {"input": "; print(2)"}}]
    chunks: list[Json] = [{"id": "1", "choices": []}]
    chunks += [{"choices": [{"delta": {"tool_calls": [delta]}}]} for delta in deltas]
    reader, writer = OpenAIAdapter().reader(ANY), ChatSurface().writer(ANY)
    events = [event for data in chunks for event in reader.feed(b"", orjson.dumps(data))]
    raw = b"".join(map(writer.event, events)) + writer.end()
    got = [orjson.loads(data) for _, data in EventParser().feed(raw) if data != b"[DONE]"]
    assert [c["choices"][0]["delta"]["tool_calls"] for c in got] == [[delta] for delta in deltas]


@pytest.mark.parametrize("path", ["messages", "messages/count_tokens"])
def test_features_that_are_still_tried_out(path: str) -> None:
    """Anthropic's clients ask for them in a header: its servers get it, to others it is a hint."""
    headers = {"anthropic-beta": "one,two"}
    body = {"model": "m", "max_tokens": 9, "messages": [{"role": "user", "content": "Hi"}]}
    (got,), (asked,) = exchange(speak_anthropic, path, body, schema="anthropic", headers=headers)
    assert got.status == 200, got.body
    assert asked.headers["anthropic-beta"] == "one,two"
    assert b"beta" not in asked.body
    call = OpenAIAdapter().chat(MessagesSurface().read({**body, "anthropic-beta": "one"}), "x")
    assert call.ignored == ("anthropic-beta",)
    smuggled = MessagesSurface().read({**body, "anthropic-beta": "one\r\nx-api-key: mine"})
    with pytest.raises(CannotTranslate, match="names"):
        AnthropicAdapter().chat(smuggled, "x")

"""Three APIs of the official clients × three schemas of providers, on a real model server."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import anthropic
import openai
import pytest

from tests.servers.llama import CONTEXT_TOKENS, MODEL, llama_server
from tests.support.genai_gateway.gateway_world import KEY, one_server_each, open_test_gateway
from tests.support.genai_gateway.served_gateway import served

pytestmark = pytest.mark.thorough
SCHEMAS = {"openai": "/v1", "openai-responses": "/v1", "anthropic": ""}
QUESTION = "What is the capital of France? Answer in one short sentence."
CITY = {
    "type": "object",
    "properties": {"city": {"type": "string", "enum": ["Paris", "Lima"]}},
    "required": ["city"],
    "additionalProperties": False,
}
PIXEL = (
    "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR4"
    "2mP8z8BQDwAEhQGAhKmMIQAAAABJRU5ErkJggg=="
)


@dataclass(frozen=True)
class Answer:
    """What a client has read: the text, the arguments of tool calls, and the input tokens."""

    text: str
    calls: list[Any]
    tokens: int


def chat(url: str, model: str, text: str, wish: str = "", stream: bool = False) -> Answer:
    """Asks through chat completions."""
    content: Any = [{"type": "text", "text": text}]
    options: Any = {"max_tokens": 40}
    if wish == "tool":
        tool = {"type": "function", "function": {"name": "weather", "parameters": CITY}}
        options |= {"tools": [tool], "tool_choice": "required"}
    if wish == "schema":
        schema = {"name": "city", "schema": CITY}
        options["response_format"] = {"type": "json_schema", "json_schema": schema}
    if wish == "image":
        image = {"url": f"data:image/png;base64,{PIXEL}"}
        content.append({"type": "image_url", "image_url": image})
    options |= {"model": model, "messages": [{"role": "user", "content": content}]}
    with openai.OpenAI(base_url=f"{url}/v1", api_key=KEY, max_retries=0) as client:
        if stream:
            options["stream_options"] = {"include_usage": True}
            with client.chat.completions.stream(**options) as events:
                events.until_done()
                done = events.current_completion_snapshot
        else:
            done = client.chat.completions.create(**options)
    message = done.choices[0].message
    calls = [json.loads(call.function.arguments) for call in message.tool_calls or ()]
    return Answer(message.content or "", calls, done.usage.prompt_tokens)


def responses(url: str, model: str, text: str, wish: str = "", stream: bool = False) -> Answer:
    """Asks through the Responses API."""
    content: Any = [{"type": "input_text", "text": text}]
    options: Any = {"max_output_tokens": 40}
    if wish == "tool":
        tool = {"type": "function", "name": "weather", "parameters": CITY}
        options |= {"tools": [tool], "tool_choice": "required"}
    if wish == "schema":
        options["text"] = {"format": {"type": "json_schema", "name": "city", "schema": CITY}}
    if wish == "image":
        content.append({"type": "input_image", "image_url": f"data:image/png;base64,{PIXEL}"})
    options |= {"model": model, "input": [{"role": "user", "content": content}]}
    with openai.OpenAI(base_url=f"{url}/v1", api_key=KEY, max_retries=0) as client:
        if stream:
            with client.responses.stream(**options) as events:
                done = [*events][-1].response
        else:
            done = client.responses.create(**options)
    calls = [json.loads(item.arguments) for item in done.output if item.type == "function_call"]
    return Answer(done.output_text, calls, done.usage.input_tokens)


def messages(url: str, model: str, text: str, wish: str = "", stream: bool = False) -> Answer:
    """Asks through Anthropic's API."""
    content: Any = [{"type": "text", "text": text}]
    options: Any = {"max_tokens": 40}
    if wish == "tool":
        tool = {"name": "weather", "input_schema": CITY}
        options |= {"tools": [tool], "tool_choice": {"type": "any"}}
    if wish == "schema":
        options["output_config"] = {"format": {"type": "json_schema", "schema": CITY}}
    if wish == "image":
        source = {"type": "base64", "media_type": "image/png", "data": PIXEL}
        content.append({"type": "image", "source": source})
    options |= {"model": model, "messages": [{"role": "user", "content": content}]}
    with anthropic.Anthropic(base_url=url, api_key=KEY, max_retries=0) as client:
        if stream:
            with client.messages.stream(**options) as events:
                done = events.get_final_message()
        else:
            done = client.messages.create(**options)
    words = "".join(block.text for block in done.content if block.type == "text")
    calls = [block.input for block in done.content if block.type == "tool_use"]
    return Answer(words, calls, done.usage.input_tokens + (done.usage.cache_read_input_tokens or 0))


Ask = Callable[..., Answer]


@pytest.fixture(scope="module")
def gateway(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """A gateway with a model for each schema in which it can reach the server."""
    with llama_server(tmp_path_factory.mktemp("llama")) as server:
        config = one_server_each({name: (name, server + path) for name, path in SCHEMAS.items()})
        config["policies"] = {"checked": {"check_schema": True, "steps": []}}
        for model in config["models"].values():
            model["policy"] = "checked"
        target = {"provider": "openai", "model": "m", "context_tokens": CONTEXT_TOKENS}
        config["models"]["counted"] = {"targets": [{**target, "tokenizer": MODEL}]}
        with served(lambda _: open_test_gateway(config)) as (url, _):
            yield f"{url}/llm"


@pytest.fixture(params=[chat, responses, messages])
def ask(request: pytest.FixtureRequest) -> Ask:
    """Each API of the clients."""
    return request.param


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("schema", SCHEMAS)
def test_a_question_is_answered(gateway: str, ask: Ask, schema: str, stream: bool) -> None:
    """With the model's words, and the tokens that the server has counted."""
    answer = ask(gateway, schema, QUESTION, stream=stream)
    assert "Paris" in answer.text
    assert 15 < answer.tokens < 30


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("schema", SCHEMAS)
def test_a_tool_is_called(gateway: str, ask: Ask, schema: str, stream: bool) -> None:
    """Its arguments arrive whole."""
    answer = ask(gateway, schema, "How is the weather in Paris?", "tool", stream)
    assert answer.calls[0] == {"city": "Paris"}


@pytest.mark.parametrize("schema", SCHEMAS)
def test_an_answer_follows_a_json_schema(gateway: str, ask: Ask, schema: str) -> None:
    """The server ignores it, except in chat completions; the policy then refuses the answer."""
    if schema == "openai":
        assert json.loads(ask(gateway, schema, QUESTION, "schema").text) == {"city": "Paris"}
        return
    with pytest.raises((openai.APIStatusError, anthropic.APIStatusError), match="JSON"):
        ask(gateway, schema, QUESTION, "schema")


@pytest.mark.parametrize("schema", SCHEMAS)
def test_an_image_is_never_dropped(gateway: str, ask: Ask, schema: str) -> None:
    """A model without vision refuses an image, and the client gets that error."""
    with pytest.raises((openai.APIStatusError, anthropic.APIStatusError), match="image"):
        ask(gateway, schema, "What is this?", "image")


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("schema", SCHEMAS)
def test_a_long_text_is_never_cut(gateway: str, ask: Ask, schema: str, stream: bool) -> None:
    """The server's refusal reaches the client as a bad request."""
    with pytest.raises((openai.BadRequestError, anthropic.BadRequestError), match="context"):
        ask(gateway, schema, "word " * CONTEXT_TOKENS, stream=stream)


@pytest.mark.parametrize(
    "text", [QUESTION, "法国的首都是哪里" * 9, json.dumps([CITY] * 5)], ids=len
)
def test_tokens_are_counted_as_the_model_does(gateway: str, text: str) -> None:
    """Only the few tokens that begin the answer are missing."""
    with anthropic.Anthropic(base_url=gateway, api_key=KEY, max_retries=0) as client:
        turns = [{"role": "user", "content": text}]
        counted = client.messages.count_tokens(model="counted", messages=turns).input_tokens
    assert 0 <= chat(gateway, "counted", text).tokens - counted <= 5


def test_the_tokenizer_decides_what_fits(gateway: str) -> None:
    """An estimate would take the first text for too long, and the second one for short enough."""
    text = "International organizations frequently recommend Paris. " * 100 + QUESTION
    assert chat(gateway, "counted", text).tokens < CONTEXT_TOKENS
    with pytest.raises(openai.BadRequestError, match="too many for every target"):
        chat(gateway, "counted", "法国的首都是哪里" * 100)

"""The table of fields is complete for the official clients, and the adapters do what it says."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Literal, get_args, get_origin, get_type_hints

import botocore.session
import pytest
from anthropic.types import Message, message_create_params
from anthropic.types.beta import BetaMessage
from anthropic.types.beta import message_create_params as beta_params
from google.genai.types import GenerateContentResponse
from openai.types import EmbeddingCreateParams, completion_create_params
from openai.types.chat import ChatCompletion, ChatCompletionChunk
from openai.types.chat import completion_create_params as chat_params
from openai.types.responses import Response, response_create_params
from pydantic import BaseModel
from typing_extensions import is_typeddict  # typing's misses the SDKs' TypedDicts

from tests.support.genai_gateway.gateway_exchange import asking, exchange, said
from tests.support.genai_gateway.gateway_world import chat
from tests.support.genai_gateway.sdk_examples import examples
from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.errors import BadRequest, CannotTranslate
from tondo.genai_gateway.providers.adapter import Adapter
from tondo.genai_gateway.providers.anthropic import AnthropicAdapter
from tondo.genai_gateway.providers.bedrock import ConverseAdapter
from tondo.genai_gateway.providers.fields import SECTIONS, type_key
from tondo.genai_gateway.providers.gemini import GeminiAdapter
from tondo.genai_gateway.providers.openai import OpenAIAdapter
from tondo.genai_gateway.providers.responses import ResponsesAdapter
from tondo.genai_gateway.surfaces.registry import resolve_endpoint

pytestmark = pytest.mark.newest_ray

REQUESTS: dict[str, Any] = {
    "chat/completions": chat_params.CompletionCreateParamsStreaming,
    "completions": completion_create_params.CompletionCreateParamsStreaming,
    "responses": response_create_params.ResponseCreateParamsStreaming,
    "messages": beta_params.MessageCreateParamsStreaming,
}
TYPES: list[tuple[str, Any]] = [
    ("openai-chat.request", REQUESTS["chat/completions"]),
    ("openai-chat.response", ChatCompletion),
    ("openai-chat.response", ChatCompletionChunk),
    ("openai-completions.request", REQUESTS["completions"]),
    ("openai-embeddings.request", EmbeddingCreateParams),
    ("openai-responses.request", REQUESTS["responses"]),
    ("openai-responses.response", Response),
    ("anthropic.request", REQUESTS["messages"]),
    ("anthropic.request", message_create_params.MessageCreateParamsStreaming),
    ("anthropic.response", BetaMessage),
    ("anthropic.response", Message),
    ("gemini.response", GenerateContentResponse),
]
PLACES = {"input": "messages", "messages": "messages", "system": "messages", "tools": "tools"}
ADAPTERS: list[Adapter] = [
    OpenAIAdapter(),
    ResponsesAdapter(),
    AnthropicAdapter(),
    GeminiAdapter(),
    ConverseAdapter(),
]


def objects(kind: Any) -> Iterator[Any]:
    """The object types in a union, a list or the like."""
    if is_typeddict(kind) or (isinstance(kind, type) and issubclass(kind, BaseModel)):
        yield kind
    elif get_origin(kind) is not Literal:
        for member in get_args(kind):
            yield from objects(member)


def fields(kind: Any) -> dict[str, Any]:
    """The types of an object's fields, by their names in JSON."""
    if is_typeddict(kind):
        return get_type_hints(kind)
    return {field.alias or name: field.annotation for name, field in kind.model_fields.items()}


def literals(kind: Any) -> list[str]:
    """The values that a field of literals may have."""
    if get_origin(kind) is Literal:
        return list(get_args(kind))
    return [value for member in get_args(kind) for value in literals(member)]


def undecided(kind: Any, place: str, seen: set[Any]) -> Iterator[str]:
    """The fields and types that the table lacks. What is not translated is decided as a whole."""
    section = SECTIONS[place]
    for each in objects(kind):
        if (each, place) in seen:
            continue
        seen.add((each, place))
        members = fields(each)
        keys = [type_key(value) for value in literals(members.pop("type", None))]
        yield from (f"{place}: {key}" for key in keys if key not in section.fates)
        if keys and not any(
            section.fates.get(k) == "translated" or k in section.only for k in keys
        ):
            continue
        for name, member in members.items():
            api, _, rest = place.partition(".")
            if name not in section.fates:
                yield f"{place}: {name}"
            elif section.fates[name] == "nested":
                yield from undecided(member, place, seen)
            elif f"{place}.{name}" in SECTIONS:
                yield from undecided(member, f"{place}.{name}", seen)
            elif rest == "request" and f"{api}.{PLACES.get(name)}" in SECTIONS:
                yield from undecided(member, f"{api}.{PLACES[name]}", seen)


@pytest.mark.parametrize(("place", "kind"), TYPES)
def test_every_field_of_a_client_has_a_fate(place: str, kind: Any) -> None:
    missing = sorted(set(undecided(kind, place, set())))
    assert missing == [], "Decide these in genai_gateway/providers/fields.toml."


def test_every_field_of_a_converse_response_has_a_fate() -> None:
    fates = SECTIONS["converse.response"].fates
    service = botocore.session.get_session().get_service_model("bedrock-runtime")
    shapes: list[Any] = [service.shape_for("ConverseResponse")]
    for shape in shapes:
        members = getattr(shape, "member", shape).members
        assert members.keys() - fates.keys() == set()
        shapes += [member for name, member in members.items() if fates[name] == "nested"]


def test_a_new_field_is_noticed() -> None:
    class Usage(BaseModel):
        invented_tokens: int

    class Completion(BaseModel):
        usage: Usage | None

    missing = list(undecided(Completion, "openai-chat.response", set()))
    assert missing == ["openai-chat.response: invented_tokens"]


TOOLS: dict[str, Json] = {
    "chat/completions": {"tools": [{"type": "function", "function": {"name": "f"}}]},
    "responses": {"tools": [{"type": "function", "name": "f"}]},
    "messages": {"tools": [{"name": "f", "input_schema": {"type": "object"}}]},
}
# Values with an effect, where the first example of a type has none or is invalid.
VALUES: Json = {
    "audio": {"voice": "Kore", "format": "pcm16"},
    "best_of": 1,
    "logit_bias": {"5": 1},
    "metadata": {"user_id": "u"},
    "modalities": ["text", "image"],
    "output_config": {"effort": "low"},
    "parallel_tool_calls": False,
    "prompt_cache_options": {"mode": "explicit"},
    "reasoning": {"summary": "auto"},
    "response_format": {"type": "json_schema", "json_schema": {"name": "n", "schema": {"a": 1}}},
    "text": {"format": {"type": "json_schema", "name": "n", "schema": {"a": 1}}},
    "reasoning_effort": "low",
    "resumption": {"type": "enabled"},
    "speed": "fast",
    "stop_sequences": ["x"],
    "thinking": {"type": "adaptive"},
}
# The gateway acts on these itself, or the tests of conversations cover them.
ELSEWHERE = {"input", "max_completion_tokens", "messages", "model", "prompt", "stream_options"}
ELSEWHERE |= {"tool_choice", "tools"}


@pytest.mark.parametrize("adapter", ADAPTERS, ids=lambda adapter: adapter.schema)
@pytest.mark.parametrize("path", REQUESTS)
def test_each_setting_meets_its_fate(path: str, adapter: Adapter) -> None:
    """A translated one changes the provider's request, and a dropped one is named instead."""
    surface = resolve_endpoint("POST", f"/v1/{path}").surface
    source = "openai-chat" if path == "completions" else surface.schema
    section = SECTIONS[f"{surface.schema}.request"]
    for name, kind in fields(REQUESTS[path]).items():
        if source == adapter.schema or name in ELSEWHERE:
            continue
        body = asking(path, **TOOLS.get(path, {}))
        if name == "audio" and adapter.schema == "gemini":
            body["modalities"] = ["text", "audio"]
            plain = adapter.chat(surface.read(body | {name: VALUES[name] | {"voice": "x"}}), "m")
        else:
            plain = adapter.chat(surface.read(body), "m")
        fate, value = section.fate(name, adapter.schema), VALUES.get(name, next(examples(kind)))
        if path == "messages" and name == "metadata":
            fate = SECTIONS["anthropic.request.metadata"].fate("user_id", adapter.schema)
        if fate == "refused":
            with pytest.raises(BadRequest, match=name):
                adapter.chat(surface.read(body | {name: value}), "m")
        else:
            call = adapter.chat(surface.read(body | {name: value}), "m")
            is_changed = (call.path, call.body) != (plain.path, plain.body)
            assert is_changed == (fate == "translated"), name
            assert call.ignored == ((name,) if fate == "dropped" else ()), name
        if name in section.neutral and fate != "translated":
            assert adapter.chat(surface.read(body | {name: section.neutral[name]}), "m") == plain


@pytest.mark.parametrize("adapter", ADAPTERS[1:], ids=lambda adapter: adapter.schema)
def test_settings_for_tools_mean_nothing_without_tools(adapter: Adapter) -> None:
    read = resolve_endpoint("POST", "/v1/chat/completions").surface.read
    body = chat(parallel_tool_calls=False, tool_choice="none", tools=[], logit_bias={})
    assert adapter.chat(read(body), "m") == adapter.chat(read(chat()), "m")
    with pytest.raises(CannotTranslate, match="tool_choice"):
        adapter.chat(read(chat(tool_choice="required")), "m")


@pytest.mark.parametrize("path", ["chat/completions", "responses"])
def test_only_the_allowed_tools_are_offered(path: str) -> None:
    tools: list[Json] = [{"type": "function", "name": name} for name in "ab"]
    choice: Json = {"mode": "required", "tools": tools[1:]}
    if path != "responses":
        tools = [{"type": "function", "function": {"name": name}} for name in "ab"]
        choice = {"allowed_tools": choice | {"tools": tools[1:]}}
    body = asking(path, tools=tools, tool_choice={"type": "allowed_tools", **choice})
    _, (asked,) = exchange(said("anthropic"), path, body, schema="anthropic")
    assert [tool["name"] for tool in asked.json()["tools"]] == ["b"]
    assert asked.json()["tool_choice"] == {"type": "any"}


@pytest.mark.parametrize("adapter", ADAPTERS, ids=lambda adapter: adapter.schema)
def test_the_status_of_a_tool_result(adapter: Adapter) -> None:
    """One that ends the call is translated. Only Anthropic can keep a call open."""

    def sent(**state: Any) -> Any:
        call = {"type": "tool_use", "id": "c", "name": "f", "input": {}}
        result = {"type": "tool_result", "tool_use_id": "c", "content": "x", **state}
        body = asking("messages", **TOOLS["messages"])
        body["messages"] = [
            *body["messages"],
            {"role": "assistant", "content": [call]},
            {"role": "user", "content": [result]},
        ]
        return adapter.chat(resolve_endpoint("POST", "/v1/messages").surface.read(body), "m")

    if adapter.schema == "anthropic":
        for status in ("completed", "failed", "running"):
            (result,) = sent(status=status).body["messages"][-1]["content"]
            assert (result["status"], "is_error" in result) == (status, False)
    else:
        assert sent(status="completed") == sent()
        assert sent(status="failed") == sent(is_error=True)
        with pytest.raises(CannotTranslate, match="status"):
            sent(status="running")


def test_sampling_and_reasoning_settings_fit_the_model() -> None:
    read = resolve_endpoint("POST", "/v1/chat/completions").surface.read
    request = read(chat(temperature=0.5, top_p=1, reasoning_effort="none"))
    assert "top_p" not in AnthropicAdapter().chat(request, "m").body
    assert "topP" not in ConverseAdapter().chat(request, "m").body["inferenceConfig"]
    for model, budget in (("gemini-2.5-flash", 0), ("gemini-2.5-pro", 128)):
        settings = GeminiAdapter().chat(request, model).body["generationConfig"]
        assert settings["thinkingConfig"] == {"thinkingBudget": budget}


def test_output_that_the_client_does_not_get_is_named() -> None:
    answer = said("gemini")
    answer["candidates"][0]["content"]["parts"].append({"executableCode": {"code": "1 + 1"}})
    (got,), _ = exchange(answer, "chat/completions", chat(), schema="gemini")
    assert got.headers["x-tondo-ignored"] == "executableCode"
    answer = said("anthropic")
    answer["content"].append({"type": "container_upload", "file_id": "f"})
    (got,), _ = exchange(answer, "chat/completions", chat(), schema="anthropic")
    assert got.headers["x-tondo-ignored"] == "container_upload"

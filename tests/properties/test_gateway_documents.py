"""Documents pass between equals as they were written, but no text in them passes unscanned."""

from __future__ import annotations

from collections.abc import Iterator
from copy import deepcopy
from typing import Any

import orjson
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.genai_gateway.documents import ARGUMENTS, IMAGE, SURFACES, Strict
from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.errors import GatewayError
from tondo.genai_gateway.guardrails.documents import CachingVisitor, filter_document, redact_request
from tondo.genai_gateway.guardrails.placeholders import Vault
from tondo.genai_gateway.guardrails.policy import Policy, Step
from tondo.genai_gateway.guardrails.schema_keywords import (
    KEYWORD_FIELDS,
    MEDIA_FIELDS,
    REQUEST_FIELDS,
    RESPONSE_IDENTIFIER_FIELDS,
)
from tondo.genai_gateway.guardrails.steps import Guard, GuardrailReport, InputVisitor, OutputVisitor
from tondo.genai_gateway.providers.anthropic import AnthropicAdapter
from tondo.genai_gateway.providers.gemini import GeminiAdapter
from tondo.genai_gateway.providers.openai import OpenAIAdapter
from tondo.genai_gateway.providers.responses import ResponsesAdapter

ADAPTERS = (OpenAIAdapter(), AnthropicAdapter(), ResponsesAdapter(), GeminiAdapter())


def objects_in(value: Any) -> Iterator[Json]:
    """Every object in a document."""
    if isinstance(value, dict):
        yield value
    for item in value.values() if isinstance(value, dict) else value:
        if isinstance(item, (dict, list)):
            yield from objects_in(item)


PERSON, CARD = "Angela Merkel", "4111111111111111"
VALUES: list[Any] = [
    PERSON,
    CARD,
    int(CARD),
    f"data:text/plain;base64,{CARD}",
    {"type": "base64", "data": CARD},
    {"format": "e164", "data": CARD, "id": PERSON},
    {PERSON: 1, CARD: [PERSON]},
    [PERSON, {"text": PERSON}],
    orjson.dumps({"to": PERSON}).decode(),
]
NAMES = st.one_of(
    st.sampled_from([PERSON, CARD, "logprobs", "odd_field", "arguments", "args", "parameters"]),
    st.sampled_from(
        sorted(RESPONSE_IDENTIFIER_FIELDS | REQUEST_FIELDS | KEYWORD_FIELDS | MEDIA_FIELDS)
    ),
)


@pytest.mark.parametrize(("surface", "body"), SURFACES)
@given(data=st.data())
def test_no_text_leaves_unscanned(surface: Any, body: Any, data: st.DataObject) -> None:
    """Whatever a field is called and wherever it stands, its text reaches no provider."""
    document = deepcopy(body())
    target = data.draw(st.sampled_from(list(objects_in(document))))
    name = data.draw(NAMES.filter(lambda name: name not in target))
    target[name] = data.draw(st.sampled_from(VALUES))
    try:
        hidden = redact_request(surface.read(document), Strict())
    except GatewayError:
        return
    for adapter in ADAPTERS:
        try:
            sent = orjson.dumps(adapter.chat(hidden, "m").body).decode()
        except GatewayError:
            continue
        assert PERSON not in sent
        assert CARD not in sent


@pytest.mark.parametrize(("surface", "body"), SURFACES)
def test_what_is_harmless_leaves_as_it_was_written(surface: Any, body: Any) -> None:
    """Words of the schema, names and media are no texts, even for a visitor that takes them all."""
    guard = Guard(Policy("p", 1, (Step("pii", "replace", ("input",)),), unread="pass"))
    request = surface.read(body())
    visitor = InputVisitor(guard, Vault(), GuardrailReport("p"))
    assert redact_request(request, visitor).document == body()
    strict = orjson.dumps(redact_request(surface.read(body()), Strict()).document).decode()
    assert IMAGE in strict
    assert '"role":"user"' in strict
    assert "Be kind." not in strict


def answers() -> list[Json]:
    """A whole answer in each schema, with the arguments of a tool call."""
    arguments = orjson.dumps(ARGUMENTS).decode()
    call = {"id": "c", "type": "function", "function": {"name": "f", "arguments": arguments}}
    message = {"role": "assistant", "content": "Hi", "tool_calls": [call]}
    use = {"type": "tool_use", "id": "c", "name": "f", "input": ARGUMENTS}
    item = {"type": "function_call", "call_id": "c", "name": "f", "arguments": arguments}
    said = {"type": "output_text", "text": "Hi", "annotations": [{"type": "url_citation"}]}
    return [
        {"id": "1", "choices": [{"index": 0, "message": message, "finish_reason": "tool_calls"}]},
        {"id": "1", "content": [{"type": "text", "text": "Hi"}, use], "usage": {"a": 1}},
        {"id": "1", "output": [item, {"type": "message", "content": [said]}], "metadata": {"a": 1}},
    ]


@pytest.mark.parametrize("number", range(3))
@given(data=st.data())
def test_every_placeholder_comes_back(number: int, data: st.DataObject) -> None:
    """Whatever a field is called and wherever it stands; tool calls are not changed otherwise."""
    vault = Vault()
    hidden = vault.placeholder_for("EMAIL", "jane@example.com")
    guard = Guard(Policy("p", 1, (Step("pii", "replace", ("input",)),)))
    document = deepcopy(answers()[number])
    whole = orjson.dumps(document).decode()
    target = data.draw(st.sampled_from(list(objects_in(document))))
    name = data.draw(NAMES.filter(lambda name: name not in target and name != "logprobs"))
    told = [hidden, f"to {hidden}", {"format": "x", "data": hidden}, {hidden: [hidden]}]
    target[name] = data.draw(st.sampled_from(told))
    shown = filter_document(
        document, CachingVisitor(OutputVisitor(guard, vault, GuardrailReport("p")))
    )
    text = orjson.dumps(shown).decode()
    assert "ANONYMIZED" not in text
    assert "jane@example.com" in text
    del target[name]
    if target is not document:
        return
    del shown[name]
    assert orjson.dumps(shown).decode() == whole

"""JSON of another shape than promised is the upstream's failure, in the client's own schema."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.genai_gateway.gateway_exchange import asking, exchange
from tests.support.genai_gateway.gateway_world import chat_completion, unnamed
from tondo.genai_gateway.conversation import Json


def calling(call: Any) -> Json:
    """An answer that calls a tool."""
    return chat_completion(message={"tool_calls": [call]}, finish="tool_calls")


SHAPES: dict[str, Json] = {
    "choices are a string": chat_completion(choices="x"),
    "a choice is a string": chat_completion(choices=["x"]),
    "a tool call is a string": calling("x"),
    "a function is a string": calling({"id": "a", "type": "function", "function": "f"}),
    "no clock shows its time": chat_completion(created=1e300),
    "an error is a number": {"error": 5},
}
ONLY_WHOLE = {"a tool call has no function": calling({"id": "a", "type": "function"})}
ONLY_STREAMED = {"words are a number": chat_completion(message={"content": 5})}
SURFACES = ("chat/completions", "completions", "responses", "messages")


def streamed(body: Json) -> Json:
    """The same as a chunk of a stream."""
    choices = body.get("choices", [])
    if isinstance(choices, list):
        deltas = [{**c, "delta": c["message"]} if isinstance(c, dict) else c for c in choices]
        return {**body, "choices": deltas}
    return body


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("surface", SURFACES)
def test_another_shape_is_the_upstreams_failure(surface: str, stream: bool) -> None:
    """Every surface says 502 in its own shape, whatever stands where an answer should be."""
    policies = {"policies": {"p": {"steps": [{"step": "secrets"}, {"step": "pii"}]}}}
    more: Json = {"config": policies, "policy": "p", "retries": {"rounds": 1}}
    for what, shape in (SHAPES | (ONLY_STREAMED if stream else ONLY_WHOLE)).items():
        answer: Any = [unnamed(streamed(shape))] if stream else shape
        (got,), _ = exchange(answer, surface, asking(surface, stream=stream), **more)
        told = got.json()
        assert got.status == 502, (what, told)
        assert "upstream" in told["error"]["message"], (what, told)
        assert (told.get("type") == "error") == (surface == "messages")

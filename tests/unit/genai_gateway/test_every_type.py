"""Every type of the official SDKs, before providers of every schema.

Of one schema, a type arrives as it is. In another it is translated, or refused by name.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import permutations
from typing import Any

import orjson
import pytest
from anthropic.types import ContentBlockParam, Message, RawMessageStreamEvent, ToolUnionParam
from openai.types.chat import (
    ChatCompletion,
    ChatCompletionChunk,
    ChatCompletionContentPartParam,
    ChatCompletionMessageParam,
    ChatCompletionToolUnionParam,
)
from openai.types.responses import Response, ResponseInputItemParam, ResponseStreamEvent, ToolParam
from pydantic import TypeAdapter

from tests.support.genai_gateway.gateway_exchange import (
    PATHS,
    VERSION,
    answering,
    asking,
    exchange,
    said,
)
from tests.support.genai_gateway.gateway_world import (
    Got,
    ask,
    model_server,
    one_server,
    open_test_gateway,
    run,
)
from tests.support.genai_gateway.sdk_answers import STREAMS, WHOLE
from tests.support.genai_gateway.sdk_examples import examples
from tondo.genai_gateway.conversation import Json

USER = {"role": "user", "content": "Hi"}
PROVIDERS = (*PATHS, "gemini", "converse")


def requests(schema: str) -> Iterator[tuple[Json, Any]]:
    """A request for each type that a client may send, and that type's own part of it."""
    if schema == "anthropic":
        for block in examples(ContentBlockParam):
            role = "user" if block["type"] in ("image", "document", "tool_result") else "assistant"
            yield {"max_tokens": 9, "messages": [{"role": role, "content": [block]}]}, block
        for tool in examples(ToolUnionParam):
            yield {"max_tokens": 9, "messages": [USER], "tools": [tool]}, tool
    elif schema == "openai":
        for part in examples(ChatCompletionContentPartParam):
            yield {"messages": [{"role": "user", "content": [part]}]}, part
        for message in examples(ChatCompletionMessageParam):
            yield {"messages": [USER, message]}, message
        for tool in examples(ChatCompletionToolUnionParam):
            yield {"messages": [USER], "tools": [tool]}, tool
    else:
        for item in examples(ResponseInputItemParam):
            yield {"input": [USER, item], "store": True}, item
        for tool in examples(ToolParam):
            yield {"input": [USER], "tools": [tool], "store": True}, tool


@pytest.mark.parametrize("provider", PROVIDERS)
@pytest.mark.parametrize("schema", PATHS)
def test_every_type_of_request(schema: str, provider: str) -> None:
    """It reaches the provider, or the client reads what cannot be said there."""
    cases = list(requests(schema))

    async def work() -> list[tuple[Got, Json | None]]:
        found: list[tuple[Got, Json | None]] = []
        async with model_server(answering(said(provider))) as server:
            app = open_test_gateway(one_server(server.url, provider, policy="none"))
            for body, _ in cases:
                server.requests.clear()
                path = f"/llm/v1/{PATHS[schema]}"
                got = await ask(app, path, {"model": "m", **body}, headers=VERSION)
                found.append((got, server.requests[0].json() if server.requests else None))
        return found

    told = 0
    for (_, own), (got, sent) in zip(cases, run(work()), strict=True):
        if schema == provider:
            assert got.status == 200, (own, got.body)
            assert orjson.dumps(own) in orjson.dumps(sent)
        elif got.status != 200:
            assert (got.status, sent) == (400, None), (own, got.body)
            told += "not supported" in got.json()["error"]["message"]
    assert bool(told) == (schema != provider)


CLIENTS: dict[str, tuple[Any, Any]] = {
    "openai": (ChatCompletion, ChatCompletionChunk),
    "anthropic": (Message, RawMessageStreamEvent),
    "openai-responses": (Response, ResponseStreamEvent),
}


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize(("schema", "provider"), [*permutations(PATHS, 2)])
def test_every_type_of_answer(schema: str, provider: str, stream: bool) -> None:
    """Each client's own SDK reads what it gets from another schema, and the text is in it."""
    answer = STREAMS[provider]() if stream else WHOLE[provider]()
    path = PATHS[schema]
    (got,), _ = exchange(answer, path, asking(path, stream=stream), schema=provider)
    assert got.status == 200, got.body
    assert b"text" in got.body
    read = TypeAdapter[Any](CLIENTS[schema][stream])
    for data in [d for _, d in got.events() if d != "[DONE]"] if stream else [got.json()]:
        read.validate_python(data)

"""Sends the gateway's requests to the replicas of hosted models."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace

import orjson

from tondo.genai_gateway.clock import Clock
from tondo.genai_gateway.conversation import (
    ANTHROPIC,
    Answer,
    ChatRequest,
    EmbeddingAnswer,
    EmbeddingRequest,
    Usage,
)
from tondo.genai_gateway.errors import (
    Blocked,
    CannotTranslate,
    UnreadableAnswer,
    UpstreamDetails,
    UpstreamFailed,
)
from tondo.genai_gateway.events import Stream, StreamAccumulator
from tondo.genai_gateway.guardrails.schema import SchemaCheck
from tondo.genai_gateway.hosting.routes import HostedModel, RouteTable
from tondo.genai_gateway.hosting.spec import (
    COUNT_PATH,
    ResponseHead,
    ResponsePart,
    ServerFailure,
    ServerRequest,
)
from tondo.genai_gateway.providers.openai import OpenAIAdapter
from tondo.genai_gateway.upstreams.backend import Backend, PreparedChat, RemoteBackend

Relay = Callable[[str, ServerRequest], AsyncGenerator[ResponsePart]]
"""Sends a request to a replica of the named base model, and waits for one if necessary."""
_SERVER_FIELDS = frozenset(
    {"lora", "id_slot", "n_predict", "n_cmpl", "kv_transfer_params", "ec_transfer_params"}
)
"""These would reach other projects' adapters or other machines, or exceed the reserved budget."""
_CHECK_INTERVAL_S = 0.5
# Neither can match within a JSON string, where quotes are escaped.
_MODEL_FIELD = re.compile(rb'(?<=[{,])"model": ?"[^"]*"')
_QUOTED_ANSWER = re.compile(rb'(?<=[{,])"message":"Failed to parse input at (?:[^"\\]|\\.)*"')


async def no_relay(server: str, request: ServerRequest) -> AsyncGenerator[ResponsePart]:
    """The relay of a gateway that runs outside a platform."""
    yield ServerFailure(f"this gateway cannot reach {server}")


class HostedBackend(Backend):
    """The provider of all hosted models."""

    def __init__(self, routes: RouteTable, relay: Relay, clock: Clock) -> None:
        self._routes, self._relay, self._clock = routes, relay, clock
        self._adapter = OpenAIAdapter(limit_field="max_tokens", accepts_top_k=True)

    def prepare_chat(self, request: ChatRequest, model: str) -> PreparedChat:
        for name in _SERVER_FIELDS.intersection(request.extra):
            raise CannotTranslate(f"hosted models do not accept {name}", "Remove it.", name)
        if request.choices > 1:  # llama.cpp would report the tokens of only one
            hint = "Send a single prompt, without n."
            raise CannotTranslate("hosted models give one choice", hint, "n")
        needs_stop_sequence = bool(request.stop) and request.schema == ANTHROPIC
        has_prefill = bool(request.messages) and request.messages[-1].role == "assistant"
        # Unless it streams, llama.cpp repeats a prefill, and a replica cannot find stop sequences.
        if needs_stream := (needs_stop_sequence or has_prefill) and not request.stream:
            if request.extra.get("logprobs"):
                hint = "Stream the answer, or remove logprobs."
                raise CannotTranslate("a continued answer has no logprobs", hint, "logprobs")
            document = request.document and {**request.document, "stream": True}
            request = replace(request, stream=True, document=document)
        upstream = _ReplicaUpstream(self._routes, self._relay, model)
        chat = RemoteBackend(self._adapter, upstream, "", self._clock).prepare_chat(request, model)
        return _HostedChat(chat, upstream, needs_stream, SchemaCheck.for_request(request))

    async def count(self, request: ChatRequest, model: str) -> int | None:
        upstream = _ReplicaUpstream(self._routes, self._relay, model)
        call = replace(self._adapter.chat(request, model), path=COUNT_PATH)
        body, _ = await RemoteBackend(self._adapter, upstream, "", self._clock).fetch_json(call)
        return int(body["input_tokens"])

    async def embed(self, request: EmbeddingRequest, model: str) -> EmbeddingAnswer:
        raise CannotTranslate("hosted models do not compute embeddings", "Use another model.")


class _HostedChat(PreparedChat):
    """Adds the options that the replica has ignored, and can build an answer from a stream.

    It also validates structured output, because servers enforce only a part of JSON Schema.
    """

    def __init__(
        self,
        chat: PreparedChat,
        upstream: _ReplicaUpstream,
        needs_stream: bool,
        schema_check: SchemaCheck | None,
    ) -> None:
        self._chat, self._upstream, self._needs_stream = chat, upstream, needs_stream
        self._schema_check = schema_check

    async def answer(self) -> Answer:
        if self._needs_stream:
            accumulator = StreamAccumulator()
            async for events in self.events():
                for event in events:
                    accumulator.add(event)
            return accumulator.answer()
        answer = await self._chat.answer()
        self._note_ignored_options()
        with _violation_as_failure(answer.usage):
            return self._schema_check.answer(answer) if self._schema_check else answer

    async def events(self) -> Stream:
        stream = self._chat.events()
        try:
            async for events in stream:
                self._note_ignored_options()
                if self._schema_check is not None:
                    with _violation_as_failure(None):
                        for event in events:
                            self._schema_check.validate_event(event)
                yield events
        finally:
            await stream.aclose()  # type: ignore[attr-defined]

    def _note_ignored_options(self) -> None:
        self.ignored = (*self._chat.ignored, *self._upstream.ignored)


@contextmanager
def _violation_as_failure(usage: Usage | None) -> Iterator[None]:
    """Makes it the target's failure, which is charged, and lets another target answer."""
    try:
        yield
    except Blocked as error:
        raise UnreadableAnswer(
            error.what, error.hint, details=UpstreamDetails(usage=usage)
        ) from None


class _ReplicaUpstream:
    def __init__(self, routes: RouteTable, relay: Relay, target: str) -> None:
        self._routes, self._relay, self._target = routes, relay, target
        self.ignored: tuple[str, ...] = ()

    async def post(self, url: str, headers: Mapping[str, str], body: bytes) -> _ReplicaResponse:
        model = self._available_model()
        request = ServerRequest(url, body, model.adapter, model.adapters)
        response = _ReplicaResponse(self._relay(model.server, request), model.target)
        try:
            # The first request after a pause starts a replica, which may fail to start.
            while not await response.wait_for_head(_CHECK_INTERVAL_S):
                self._routes.refresh()
                self._available_model()
        except BaseException:
            response.close()
            raise
        self.ignored = response.ignored
        return response

    def _available_model(self) -> HostedModel:
        model = self._routes.hosted_model(self._target)
        if model is None or model.problem:
            reason = model.problem if model else "it is not hosted"
            hint = model.hint if model else "Run: tondo llm routes"
            raise UpstreamFailed(f"{self._target} is unavailable: {reason}", hint, 503, False)
        return model


class _ReplicaResponse:
    """Reads a replica's response in a task of its own, so that ``close`` can cancel it."""

    def __init__(self, parts: AsyncGenerator[ResponsePart], target: str) -> None:
        self._model_field = b'"model":' + orjson.dumps(target)
        self.status = 0
        self.headers: Mapping[str, str] = {}
        self.ignored: tuple[str, ...] = ()
        self._parts = asyncio.Queue[ResponsePart | Exception | None]()
        self._has_started = asyncio.Event()
        self._task = asyncio.create_task(self._receive(parts))

    async def wait_for_head(self, timeout_s: float) -> bool:
        try:
            async with asyncio.timeout(timeout_s):
                await self._has_started.wait()
        except TimeoutError:
            return False
        head = await self._next_part()
        assert isinstance(head, ResponseHead), "a response starts with its head"
        self.status, self.headers = head.status, {"content-type": head.content_type}
        self.ignored = head.ignored
        return True

    async def read(self) -> bytes:
        return b"".join([chunk async for chunk in self.chunks()])

    async def chunks(self) -> AsyncIterator[bytes]:
        rest = b""
        while isinstance(part := await self._next_part(), bytes):
            lines, newline, rest = (rest + part).rpartition(b"\n")
            yield self._rewrite(lines + newline)
        yield self._rewrite(rest)

    def _rewrite(self, lines: bytes) -> bytes:
        """Names the version that answers, and keeps text that no guardrail saw out of errors."""
        lines = _MODEL_FIELD.sub(lambda _: self._model_field, lines)
        return _QUOTED_ANSWER.sub(b'"message":"the model wrote a malformed answer"', lines)

    def close(self) -> None:
        self._task.cancel()

    async def _next_part(self) -> ResponseHead | bytes | None:
        part = await self._parts.get()
        if isinstance(part, ServerFailure):
            raise UpstreamFailed(part.what, part.hint, 503)
        if isinstance(part, Exception):
            raise part
        return part

    async def _receive(self, parts: AsyncGenerator[ResponsePart]) -> None:
        try:
            async for part in parts:
                self._parts.put_nowait(part)
                self._has_started.set()
        except Exception as error:
            self._parts.put_nowait(error)
        finally:
            self._parts.put_nowait(None)
            self._has_started.set()
            await parts.aclose()

"""Sends the gateway's requests to the replicas of hosted models."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping

from tondo.genai_gateway.clock import Clock
from tondo.genai_gateway.conversation import ChatRequest, EmbeddingAnswer, EmbeddingRequest
from tondo.genai_gateway.errors import CannotTranslate, UpstreamFailed
from tondo.genai_gateway.hosting.routes import HostedModel, RouteTable
from tondo.genai_gateway.hosting.spec import (
    ResponseHead,
    ResponsePart,
    ServerFailure,
    ServerRequest,
)
from tondo.genai_gateway.providers.openai import OpenAIAdapter
from tondo.genai_gateway.upstreams.backend import Backend, PreparedChat, RemoteBackend

Relay = Callable[[str, ServerRequest], AsyncGenerator[ResponsePart, None]]
"""Sends a request to a replica of the named base model, and waits for one if necessary."""
_SERVER_FIELDS = frozenset(
    {"lora", "id_slot", "n_predict", "n_cmpl", "kv_transfer_params", "ec_transfer_params"}
)
"""These would reach other projects' adapters or other machines, or exceed the reserved budget."""
_CHECK_INTERVAL_S = 0.5


async def no_relay(server: str, request: ServerRequest) -> AsyncGenerator[ResponsePart, None]:
    """The relay of a gateway that runs outside a platform."""
    yield ServerFailure(f"this gateway cannot reach {server}")


class HostedBackend(Backend):
    """The provider of all hosted models."""

    def __init__(self, routes: RouteTable, relay: Relay, clock: Clock) -> None:
        self._routes, self._relay, self._clock = routes, relay, clock
        self._adapter = OpenAIAdapter(limit_field="max_tokens")

    def prepare_chat(self, request: ChatRequest, model: str) -> PreparedChat:
        for name in _SERVER_FIELDS.intersection(request.extra):
            raise CannotTranslate(f"hosted models do not accept {name}", "Remove it.", name)
        if request.choices > 1:  # llama.cpp would report the tokens of only one
            raise CannotTranslate("hosted models give one choice", "Remove n.", "n")
        upstream = _ReplicaUpstream(self._routes, self._relay, model)
        return RemoteBackend(self._adapter, upstream, "", self._clock).prepare_chat(request, model)

    async def embed(self, request: EmbeddingRequest, model: str) -> EmbeddingAnswer:
        raise CannotTranslate("hosted models do not compute embeddings", "Use another model.")


class _ReplicaUpstream:
    def __init__(self, routes: RouteTable, relay: Relay, target: str) -> None:
        self._routes, self._relay, self._target = routes, relay, target

    async def post(self, url: str, headers: Mapping[str, str], body: bytes) -> _ReplicaResponse:
        model = self._available_model()
        request = ServerRequest(url, body, model.adapter, model.adapters)
        response = _ReplicaResponse(self._relay(model.server, request))
        try:
            # The first request after a pause starts a replica, which may fail to start.
            while not await response.wait_for_head(_CHECK_INTERVAL_S):
                self._routes.refresh()
                self._available_model()
        except BaseException:
            response.close()
            raise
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

    def __init__(self, parts: AsyncGenerator[ResponsePart, None]) -> None:
        self.status = 0
        self.headers: Mapping[str, str] = {}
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
        return True

    async def read(self) -> bytes:
        return b"".join([chunk async for chunk in self.chunks()])

    async def chunks(self) -> AsyncIterator[bytes]:
        while isinstance(part := await self._next_part(), bytes):
            yield part

    def close(self) -> None:
        self._task.cancel()

    async def _next_part(self) -> ResponseHead | bytes | None:
        part = await self._parts.get()
        if isinstance(part, ServerFailure):
            raise UpstreamFailed(part.what, part.hint, 503)
        if isinstance(part, Exception):
            raise part
        return part

    async def _receive(self, parts: AsyncGenerator[ResponsePart, None]) -> None:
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

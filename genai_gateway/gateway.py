"""Resolves each request's model route and passes the request through the gateway's layers."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from tondo.genai_gateway.clock import Clock
from tondo.genai_gateway.conversation import (
    OPENAI_COMPLETIONS,
    OPENAI_EMBEDDINGS,
    RERANK,
    ChatRequest,
    EmbeddingAnswer,
    Json,
    RerankAnswer,
)
from tondo.genai_gateway.errors import Forbidden, NotFound
from tondo.genai_gateway.exchange import Exchange
from tondo.genai_gateway.guardrails.layer import GuardrailLayer
from tondo.genai_gateway.hosting.routes import RouteTable
from tondo.genai_gateway.keys import CALLER_HEADER, Caller
from tondo.genai_gateway.money.layer import MeteringLayer
from tondo.genai_gateway.prompts.calling import StoredPrompts, closed_model_error
from tondo.genai_gateway.records.record import RecordingLayer
from tondo.genai_gateway.surfaces.embeddings import (
    format_embedding_response,
    parse_embedding_request,
)
from tondo.genai_gateway.surfaces.messages import MessagesSurface
from tondo.genai_gateway.surfaces.registry import Endpoint
from tondo.genai_gateway.surfaces.rerank import format_rerank_response, parse_rerank_request
from tondo.genai_gateway.upstreams.dispatch import Dispatcher
from tondo.genai_gateway.upstreams.routing import Route

_MODEL_CREATED_AT_S = 1_700_000_000


@dataclass(slots=True)
class RequestOrigin:
    """A request's caller, ID, endpoint and headers.

    ``is_recorded`` is set once the exchange is opened. From then on, any outcome is recorded.
    """

    caller: Caller
    id: str
    endpoint: Endpoint
    headers: Mapping[str, str]
    is_recorded: bool = False


class Gateway:
    """The entry point for chat, embedding, rerank, token count and model list requests."""

    def __init__(
        self,
        routes: RouteTable,
        handler: RecordingLayer,
        dispatch: Dispatcher,
        clock: Clock,
        guardrails: GuardrailLayer,
        metering: MeteringLayer,
        prompts: StoredPrompts | None,
    ) -> None:
        self._routes = routes
        self.handler = handler
        self._dispatch = dispatch
        self._clock = clock
        self._guardrails = guardrails
        self._metering = metering
        self._prompts = prompts

    def refresh_routes(self) -> None:
        """Picks up changes to the hosted models. Call it before a request, not in the middle."""
        self._routes.refresh()

    def open(self, origin: RequestOrigin, request: ChatRequest) -> Exchange:
        """Creates the exchange for a request.

        Raises NotFound if the model is unknown. If the API key lacks permission for the model,
        records the rejection and raises Forbidden.
        """
        caller = origin.caller
        exchange = Exchange(
            id=origin.id,
            surface=origin.endpoint.name,
            caller=caller,
            route=self._resolve_route(caller, request.model),
            request=request,
            started=self._clock.now(),
            headers=origin.headers,
        )
        origin.is_recorded = True
        if not caller.can_use_model(exchange.route.name):
            raise self.handler.record_rejection(
                exchange, _forbidden_model_error(caller, exchange.route.name)
            )
        return exchange

    def open_prompt(self, origin: RequestOrigin, data: Json) -> Exchange:
        """Like ``open``, for a request that references a stored prompt.

        Both the key and the prompt's project must be allowed to use the model.
        """
        surface, caller = origin.endpoint.surface, origin.caller
        # In the legacy Completions API, ``prompt`` is literal text, not a stored prompt.
        if self._prompts is None or surface.schema == OPENAI_COMPLETIONS:
            return self.open(origin, surface.read(data))
        reader = caller.reader(origin.headers.get(CALLER_HEADER, ""))
        call = self._prompts.read(surface, data, caller, reader)
        exchange = self.open(origin, call.request)
        exchange.prompt, exchange.complete = call.prompt, call.complete
        if call.project and not exchange.route.is_open_to(call.project):
            error = closed_model_error(call.prompt, exchange.route.name, call.project)
            raise self.handler.record_rejection(exchange, error)
        return exchange

    async def embed(self, origin: RequestOrigin, data: Json) -> tuple[Json, Exchange]:
        """Handles an embedding request. Returns the response body and the exchange."""
        request = parse_embedding_request(data)
        # Embeddings have no conversation; this request only holds what is recorded.
        exchange = self.open(origin, ChatRequest(OPENAI_EMBEDDINGS, request.model, ()))

        async def fetch_embeddings() -> EmbeddingAnswer:
            redacted_request = await self._guardrails.embedding(exchange, request)
            return await self._dispatch.embed(exchange, redacted_request)

        with self.handler.track(exchange):
            response = await self._metering.embed(exchange, request, fetch_embeddings)
        return format_embedding_response(response, request), exchange

    async def rerank(self, origin: RequestOrigin, data: Json) -> tuple[Json, Exchange]:
        """Handles a rerank request. Returns the response body and the exchange."""
        request = parse_rerank_request(data)
        exchange = self.open(origin, ChatRequest(RERANK, request.model, ()))

        async def fetch_ranking() -> RerankAnswer:
            redacted_request = await self._guardrails.embedding(exchange, request)
            return await self._dispatch.rerank(exchange, redacted_request)

        with self.handler.track(exchange):
            response = await self._metering.embed(exchange, request, fetch_ranking)
        return format_rerank_response(response, request, exchange.id), exchange

    async def count(self, origin: RequestOrigin, data: Json) -> Json:
        """Counts a request's input tokens, or estimates them if the provider cannot count."""
        request = MessagesSurface().read(data, count=True)
        exchange = self.open(origin, request)
        with self.handler.track(exchange):
            await self._metering.count_request(origin.id, origin.caller)
            redacted_request = await self._guardrails.hidden(exchange)
            return {"input_tokens": await self._dispatch.count(exchange.route, redacted_request)}

    def models(self, caller: Caller, endpoint: Endpoint, headers: Mapping[str, str]) -> Json:
        """Lists the models available to the caller, or describes the model in the URL.

        Raises NotFound if that model is unknown, or Forbidden if the API key lacks permission.
        """
        is_anthropic = "anthropic-version" in headers
        describe = _describe_anthropic_model if is_anthropic else _describe_openai_model
        if endpoint.model:
            name = self._resolve_route(caller, endpoint.model).name
            if not caller.can_use_model(name):
                raise _forbidden_model_error(caller, name)
            return describe(name)
        models = [*map(describe, self._available_models(caller))]
        if not is_anthropic:
            return {"object": "list", "data": models}
        cursors = {"first_id": models[0]["id"], "last_id": models[-1]["id"]} if models else {}
        return {"data": models, "has_more": False, "first_id": None, "last_id": None, **cursors}

    def _resolve_route(self, caller: Caller, model: str) -> Route:
        route = self._routes.get(model)
        if route is None or not route.is_open_to(caller.acts_for):
            names = self._available_models(caller)
            raise NotFound(
                f"model {model[:100]!r} not found",
                f"Check the model name. Available: {', '.join(names) or 'none'}.",
            )
        return route

    def _available_models(self, caller: Caller) -> list[str]:
        routes = (route for route in self._routes.values() if route.is_open_to(caller.acts_for))
        return sorted(route.name for route in routes if caller.can_use_model(route.name))


def _forbidden_model_error(caller: Caller, model: str) -> Forbidden:
    return Forbidden(
        f"key {caller.key} is not allowed to use model {model}",
        f"Choose another model or key. Permitted: {', '.join(caller.models) or 'none'}.",
    )


def _describe_openai_model(name: str) -> Json:
    return {"id": name, "object": "model", "created": _MODEL_CREATED_AT_S, "owned_by": "tondo"}


def _describe_anthropic_model(name: str) -> Json:
    created_at = "2023-11-14T22:13:20Z"
    return {"id": name, "type": "model", "display_name": name, "created_at": created_at}

"""Assembles the gateway from its configuration and defines the order of its layers."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tondo.genai_gateway.caching.cache import MemoryCache
from tondo.genai_gateway.caching.layer import CacheLayer
from tondo.genai_gateway.clock import Clock, SystemClock
from tondo.genai_gateway.clouds import create_authentication
from tondo.genai_gateway.config import GatewayConfig, ProviderConfig
from tondo.genai_gateway.errors import ConfigurationError
from tondo.genai_gateway.gateway import Gateway
from tondo.genai_gateway.guardrails.layer import GuardrailLayer
from tondo.genai_gateway.hosting.backend import HostedBackend, Relay, no_relay
from tondo.genai_gateway.hosting.routes import RouteTable
from tondo.genai_gateway.http import GatewayApp
from tondo.genai_gateway.keys import KeyAuthenticator
from tondo.genai_gateway.money.allowance import Allowance
from tondo.genai_gateway.money.layer import MeteringLayer
from tondo.genai_gateway.money.ledger import Ledger
from tondo.genai_gateway.money.price_data import PriceTable
from tondo.genai_gateway.money.prices import FREE, Price
from tondo.genai_gateway.money.pricing import Pricing
from tondo.genai_gateway.money.tokens import open_tokenizer
from tondo.genai_gateway.prompts.calling import FeatureServiceClient, StoredPrompts
from tondo.genai_gateway.prompts.readers import ServiceReadersFile
from tondo.genai_gateway.prompts.store import PromptStore
from tondo.genai_gateway.providers.adapter import Adapter
from tondo.genai_gateway.providers.anthropic import AnthropicAdapter, VertexClaudeAdapter
from tondo.genai_gateway.providers.gemini import GeminiAdapter, VertexGeminiAdapter
from tondo.genai_gateway.providers.openai import OpenAIAdapter, azure_path_builder
from tondo.genai_gateway.providers.responses import ResponsesAdapter
from tondo.genai_gateway.records.record import Recorder, RecordingLayer
from tondo.genai_gateway.upstreams.addresses import validate_base_url
from tondo.genai_gateway.upstreams.backend import Backend, RemoteBackend
from tondo.genai_gateway.upstreams.connection import HttpUpstream
from tondo.genai_gateway.upstreams.credentials import Secret, load_secret
from tondo.genai_gateway.upstreams.dispatch import Dispatcher
from tondo.genai_gateway.upstreams.echo import EchoBackend


@dataclass(frozen=True, slots=True)
class GatewayParts:
    """A gateway's runtime dependencies, such as its authenticator, ledger and recorders.

    ``hosted_models`` is the file that lists those, and ``relay`` reaches their replicas.
    ``secrets`` has values, by reference, for the secrets that this machine lacks.
    ``service_readers`` is the file that says which projects may read which features. All replicas
    must have the same ``pseudonym_key``, or their embeddings of personal data would differ.
    """

    replica: str
    doorkeeper: KeyAuthenticator
    ledger: Ledger
    recorders: Sequence[Recorder] = ()
    clock: Clock = field(default_factory=SystemClock)
    every_second: Sequence[Callable[[], None]] = ()
    prompts: PromptStore | None = None
    hosted_models: Path | None = None
    relay: Relay = no_relay
    secrets: Mapping[str, str] = field(default_factory=dict, repr=False)
    service_readers: Path | None = None
    pseudonym_key: bytes = field(default=b"", repr=False)


def open_gateway(config: GatewayConfig, parts: GatewayParts) -> GatewayApp:
    """Builds the gateway's ASGI application.

    Raises ConfigurationError if a provider, secret or tokenizer cannot be set up.
    """
    clock = parts.clock
    upstreams = {private: HttpUpstream(private) for private in (False, True)}
    backends = {
        p.name: _create_backend(p, upstreams[p.private], parts, config.minilm_folder)
        for p in config.providers
    }
    routes = RouteTable(config, parts.hosted_models)
    backends[config.hosting_provider] = HostedBackend(routes, parts.relay, clock)
    for route in config.routes.values():
        for target in route.targets:
            if target.tokenizer:
                open_tokenizer(target.tokenizer)
    allowance = Allowance(parts.ledger, parts.replica, clock)
    dispatcher = Dispatcher(backends, clock)
    cache_layer = CacheLayer(dispatcher, MemoryCache(clock), clock)
    guardrail_layer = GuardrailLayer(
        cache_layer, config.policies, cache_layer.evict, parts.pseudonym_key
    )
    urls = {p.name: p.base_url for p in config.providers if p.base_url and not p.private}
    hosting_provider = config.hosting_provider
    prices = PriceTable({hosting_provider: FREE, **config.prices}, urls)

    def price(provider: str, model: str) -> Price | None:
        if provider == hosting_provider and (hosted := routes.hosted_model(model)):
            # An adapter costs as much as its base, unless it has a price of its own.
            model = hosted.name if f"{provider}/{hosted.name}" in config.prices else hosted.server
        return prices.price(provider, model)

    pricing = Pricing(price, dispatcher.sends)
    metering_layer = MeteringLayer(guardrail_layer, allowance, pricing, config.projects)
    handler = RecordingLayer(metering_layer, parts.recorders, clock)
    background_tasks = _BackgroundTasks(allowance, parts, handler)

    async def close() -> None:
        await background_tasks.stop()
        for upstream in upstreams.values():
            await upstream.close()

    prompts = _open_prompts(config, parts, upstreams, routes)
    gateway = Gateway(routes, handler, dispatcher, clock, guardrail_layer, metering_layer, prompts)
    return GatewayApp(
        gateway, parts.doorkeeper, config.max_body_bytes, begin=background_tasks.start, close=close
    )


def _open_prompts(
    config: GatewayConfig,
    parts: GatewayParts,
    upstreams: Mapping[bool, HttpUpstream],
    routes: RouteTable,
) -> StoredPrompts | None:
    if parts.prompts is None:
        return None
    client = None
    if features := config.features:
        url = validate_base_url(features.base_url, features.private)
        client = FeatureServiceClient(
            upstreams[features.private], url, _find_secret(features.secret, parts)
        )
    return StoredPrompts(
        parts.prompts, client, routes.prompt, ServiceReadersFile(parts.service_readers)
    )


class _BackgroundTasks:
    """Reports usage to the ledger and runs periodic callbacks in the background."""

    def __init__(
        self, allowance: Allowance, parts: GatewayParts, recording_layer: RecordingLayer
    ) -> None:
        self._allowance = allowance
        self._recording_layer = recording_layer
        self._parts = parts
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Starts the tasks if they are not already running. Requires a running event loop."""
        if not self._tasks:
            coroutines = (self._allowance.run(), self._run_periodically())
            self._tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]

    async def stop(self) -> None:
        """Stops the tasks, flushes pending records and releases unused quota to the ledger."""
        if not self._tasks:
            return
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._tasks = []
        self._recording_layer.flush_due_records(is_final=True)
        await self._allowance.release_all()
        self._run_callbacks()

    async def _run_periodically(self) -> None:
        while self._parts.every_second:
            await self._parts.clock.wait(1.0)
            self._recording_layer.flush_due_records()
            self._run_callbacks()

    def _run_callbacks(self) -> None:
        for callback in self._parts.every_second:
            callback()


def _find_secret(reference: str, parts: GatewayParts) -> Secret:
    try:
        return load_secret(reference)
    except ConfigurationError:
        if reference not in parts.secrets:
            raise
        return Secret(parts.secrets[reference])


def _create_backend(
    config: ProviderConfig, upstream: HttpUpstream, parts: GatewayParts, minilm_folder: str
) -> Backend:
    clock = parts.clock
    if config.schema == "echo":
        return EchoBackend(clock, config.delay_s)
    if config.schema == "minilm":
        from tondo.genai_gateway.embedder import MiniLmBackend

        return MiniLmBackend(minilm_folder)
    base_url = validate_base_url(config.base_url, config.private)
    secret = _find_secret(config.secret, parts)
    try:
        adapter = _create_adapter(config, base_url)
        authentication = create_authentication(config, secret, clock)
    except ImportError as error:
        package, library = (
            "azure-identity" if config.auth == "azure" else "botocore",
            str(error.name),
        )
        raise ConfigurationError(
            f"providers.{config.name} needs {library.split('.')[0]}, which is not installed",
            f"Run `pip install {package}`.",
        ) from None
    return RemoteBackend(adapter, upstream, base_url, clock, secret, config.headers, authentication)


def _create_adapter(config: ProviderConfig, base_url: str) -> Adapter:
    if config.schema == "anthropic":
        return _create_claude_adapter(base_url)
    if config.schema == "converse":
        from tondo.genai_gateway.providers.bedrock import ConverseAdapter

        return ConverseAdapter()
    if config.schema == "openai-responses":
        return ResponsesAdapter()
    if config.schema == "gemini":
        return (
            VertexGeminiAdapter()
            if base_url.endswith("/publishers/google/models")
            else GeminiAdapter()
        )
    key_header = "api-key" if config.auth == "azure" else config.key_header
    build_path = azure_path_builder(base_url, config.api_version) if config.api_version else None
    return OpenAIAdapter(
        base_url, config.max_tokens_field, key_header, build_path, config.reads_tokens
    )


def _create_claude_adapter(base_url: str) -> AnthropicAdapter:
    """Returns the Claude adapter for a base URL: Vertex AI, Bedrock or Anthropic's own API."""
    if base_url.endswith("/publishers/anthropic/models"):
        return VertexClaudeAdapter()
    if base_url.endswith("/model"):
        from tondo.genai_gateway.providers.bedrock import BedrockClaudeAdapter

        return BedrockClaudeAdapter()
    return AnthropicAdapter()

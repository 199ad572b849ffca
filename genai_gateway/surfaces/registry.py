"""Maps HTTP methods and paths to gateway endpoints."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal
from urllib.parse import unquote

from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.errors import BadRequest, NotFound
from tondo.genai_gateway.format_mappings import BETA_HEADER
from tondo.genai_gateway.surfaces.chat import ChatSurface
from tondo.genai_gateway.surfaces.completions import CompletionsSurface
from tondo.genai_gateway.surfaces.messages import MessagesSurface, reject_removed_fields
from tondo.genai_gateway.surfaces.responses import ResponsesSurface
from tondo.genai_gateway.surfaces.surface import Surface

ANTHROPIC_VERSIONS = ("2023-06-01", "2026-10-21")
_CHAT_SURFACE: Surface = ChatSurface()
_MESSAGES_SURFACE: Surface = MessagesSurface()

EndpointKind = Literal["chat", "embeddings", "rerank", "count", "models", "health"]


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A gateway endpoint, with its request kind, API format and required API key scope."""

    kind: EndpointKind
    name: str
    surface: Surface
    scope: str
    model: str = ""
    anthropic: bool = False

    def read(self, headers: Mapping[str, str], body: Json) -> Json:
        """Returns the body with the ``anthropic-beta`` header merged in.

        Raises BadRequest for an unsupported version, or a field removed in that version.
        """
        if not self.anthropic:
            return body
        version = headers.get("anthropic-version", "")
        if version not in ANTHROPIC_VERSIONS:
            message = (
                f"anthropic-version {version!r} is not supported"
                if version
                else ("the anthropic-version header is missing")
            )
            raise BadRequest(message, f"Send anthropic-version: {' or '.join(ANTHROPIC_VERSIONS)}.")
        if version != ANTHROPIC_VERSIONS[0]:
            reject_removed_fields(body)
        betas = headers.get(BETA_HEADER, "")
        return {**body, BETA_HEADER: betas} if betas else body


_POST_ENDPOINTS = {
    "/v1/chat/completions": Endpoint("chat", "chat", _CHAT_SURFACE, "chat"),
    "/v1/completions": Endpoint("chat", "completions", CompletionsSurface(), "chat"),
    "/v1/responses": Endpoint("chat", "responses", ResponsesSurface(), "chat"),
    "/v1/messages": Endpoint("chat", "messages", _MESSAGES_SURFACE, "chat", anthropic=True),
    "/v1/messages/count_tokens": Endpoint(
        "count", "count", _MESSAGES_SURFACE, "chat", anthropic=True
    ),
    "/v1/embeddings": Endpoint("embeddings", "embeddings", _CHAT_SURFACE, "embeddings"),
    "/v1/rerank": Endpoint("rerank", "rerank", _CHAT_SURFACE, "embeddings"),
    "/v2/rerank": Endpoint("rerank", "rerank", _CHAT_SURFACE, "embeddings"),
}
_MODELS_ENDPOINT = Endpoint("models", "models", _CHAT_SURFACE, "models")
_HEALTH_ENDPOINT = Endpoint("health", "health", _CHAT_SURFACE, "models")


def resolve_endpoint(method: str, path: str) -> Endpoint:
    """Returns the endpoint for an HTTP method and path. Raises NotFound if none matches."""
    if method == "POST" and path in _POST_ENDPOINTS:
        return _POST_ENDPOINTS[path]
    if method == "GET":
        if path == "/v1/models":
            return _MODELS_ENDPOINT
        if path.startswith("/v1/models/"):
            return Endpoint("models", "models", _CHAT_SURFACE, "models", unquote(path[11:]))
        if path in ("/healthz", "/health"):
            return _HEALTH_ENDPOINT
    raise NotFound(
        f"{method} {path} is not a gateway endpoint",
        f"Use POST {', '.join(_POST_ENDPOINTS)}, or GET /v1/models.",
    )


def surface_for_errors(endpoint: Endpoint | None, headers: Mapping[str, str]) -> Surface:
    """Selects the API format for an error response, based on the endpoint or the headers."""
    if endpoint is not None and endpoint.kind not in ("models", "health"):
        return endpoint.surface
    return _MESSAGES_SURFACE if "anthropic-version" in headers else _CHAT_SURFACE

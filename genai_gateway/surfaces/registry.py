"""Maps HTTP methods and paths to gateway endpoints."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal
from urllib.parse import unquote

from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.errors import BadRequest, NotFound
from tondo.genai_gateway.surfaces.chat import ChatSurface
from tondo.genai_gateway.surfaces.completions import CompletionsSurface
from tondo.genai_gateway.surfaces.messages import MessagesSurface, reject_removed_fields
from tondo.genai_gateway.surfaces.responses import ResponsesSurface
from tondo.genai_gateway.surfaces.surface import Surface
from tondo.genai_gateway.words import BETA

ANTHROPIC_VERSIONS = ("2023-06-01", "2026-10-21")
_CHAT: Surface = ChatSurface()
_MESSAGES: Surface = MessagesSurface()

Kind = Literal["chat", "embeddings", "rerank", "count", "models", "health"]


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A gateway endpoint, with its request kind, API format and required API key scope."""

    kind: Kind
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
        betas = headers.get(BETA, "")
        return {**body, BETA: betas} if betas else body


_POST_ENDPOINTS = {
    "/v1/chat/completions": Endpoint("chat", "chat", _CHAT, "chat"),
    "/v1/completions": Endpoint("chat", "completions", CompletionsSurface(), "chat"),
    "/v1/responses": Endpoint("chat", "responses", ResponsesSurface(), "chat"),
    "/v1/messages": Endpoint("chat", "messages", _MESSAGES, "chat", anthropic=True),
    "/v1/messages/count_tokens": Endpoint("count", "count", _MESSAGES, "chat", anthropic=True),
    "/v1/embeddings": Endpoint("embeddings", "embeddings", _CHAT, "embeddings"),
    "/v1/rerank": Endpoint("rerank", "rerank", _CHAT, "embeddings"),
    "/v2/rerank": Endpoint("rerank", "rerank", _CHAT, "embeddings"),
}
_MODELS = Endpoint("models", "models", _CHAT, "models")
_HEALTH = Endpoint("health", "health", _CHAT, "models")


def resolve_endpoint(method: str, path: str) -> Endpoint:
    """Returns the endpoint for an HTTP method and path. Raises NotFound if none matches."""
    if method == "POST" and path in _POST_ENDPOINTS:
        return _POST_ENDPOINTS[path]
    if method == "GET":
        if path == "/v1/models":
            return _MODELS
        if path.startswith("/v1/models/"):
            return Endpoint("models", "models", _CHAT, "models", unquote(path[11:]))
        if path in ("/healthz", "/health"):
            return _HEALTH
    raise NotFound(
        f"{method} {path} is not a gateway endpoint",
        f"Use POST {', '.join(_POST_ENDPOINTS)}, or GET /v1/models.",
    )


def surface_for_errors(endpoint: Endpoint | None, headers: Mapping[str, str]) -> Surface:
    """Selects the API format for an error response, based on the endpoint or the headers."""
    if endpoint is not None and endpoint.kind not in ("models", "health"):
        return endpoint.surface
    return _MESSAGES if "anthropic-version" in headers else _CHAT

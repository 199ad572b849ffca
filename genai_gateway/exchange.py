"""The per-request state shared by the gateway's layers, and the layer interface."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field

from tondo.genai_gateway.conversation import Answer, ChatRequest, Usage
from tondo.genai_gateway.events import Stream
from tondo.genai_gateway.guardrails.placeholders import Vault
from tondo.genai_gateway.guardrails.steps import GuardrailReport
from tondo.genai_gateway.keys import Caller
from tondo.genai_gateway.upstreams.routing import Route, Target

RequestCompleter = Callable[[], Awaitable[ChatRequest]]


@dataclass(slots=True)
class Exchange:
    """A request and the state that the gateway's layers record while handling it.

    Timestamps are in UTC microseconds.

    Attributes:
        complete: Fetches a stored prompt's features and returns the full request.
        unpaid: The targets that failed but may still bill, each with its reported usage.
        limits: The provider's rate limit headers.
        estimated: Whether the usage is an estimate.
        is_priced: Whether the full cost is known.
    """

    id: str
    surface: str
    caller: Caller
    route: Route
    request: ChatRequest
    started: int
    headers: Mapping[str, str] = field(default_factory=dict)
    complete: RequestCompleter | None = None
    served: Target | None = None
    unpaid: list[tuple[Target, Usage | None]] = field(default_factory=list)
    attempts: int = 0
    ignored: tuple[str, ...] = ()
    limits: Mapping[str, str] = field(default_factory=dict)
    usage: Usage | None = None
    estimated: bool = False
    cost_nano_usd: int = 0
    excess_nano_usd: int = 0
    is_priced: bool = False
    cache: str = ""
    prompt: str = ""
    first_token: int = 0
    finished: int = 0
    report: GuardrailReport | None = None
    vault: Vault | None = None


Reply = Answer | Stream
Handler = Callable[[Exchange], Awaitable[Reply]]
"""A middleware layer that can intercept the request, the reply and errors.

It returns an ``Answer``, or an event stream for a streaming request. The caller must close the
stream with ``aclose``, which also closes the streams of all inner layers.
"""

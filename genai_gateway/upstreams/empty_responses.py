"""Distinguishes provider failures from legitimately empty responses."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import takewhile

from tondo.genai_gateway.conversation import (
    OPENAI_COMPLETIONS,
    Answer,
    ChatRequest,
    StopReason,
    Text,
    ToolResult,
)
from tondo.genai_gateway.errors import UnreadableAnswer, UpstreamDetails
from tondo.genai_gateway.events import CONTENT_EVENT_TYPES, ChoiceFinished, Event

EMPTY_RESPONSE_MESSAGE = "the upstream's response is empty"
# Stop reasons chosen by the model. A limit or a filter can legitimately leave a response empty.
_NATURAL_STOP_REASONS: frozenset[StopReason] = frozenset({"stop", "tools", "other"})


def check_response_not_empty(response: Answer, request: ChatRequest) -> None:
    """Raises UnreadableAnswer if a complete response is unexpectedly empty."""
    for choice in response.choices:
        has_content = any(not isinstance(part, Text) or part.text for part in choice.parts)
        if has_content or choice.stop not in _NATURAL_STOP_REASONS:
            return
    # Chat completions have fields that the gateway does not read, such as audio.
    for choice in response.document.get("choices") or ():
        message = choice.get("message") or {}
        if any(value for name, value in message.items() if name != "role"):
            return
    if _requires_content(request):
        details = UpstreamDetails(usage=response.usage)
        raise UnreadableAnswer(EMPTY_RESPONSE_MESSAGE, retryable=True, details=details)


def check_stream_start(events: Iterable[Event], request: ChatRequest) -> None:
    """Raises UnreadableAnswer if a stream unexpectedly finishes before any content."""
    has_finished = False
    for event in events:
        if isinstance(event, CONTENT_EVENT_TYPES):
            return
        has_finished = has_finished or (
            isinstance(event, ChoiceFinished) and event.stop in _NATURAL_STOP_REASONS
        )
    if has_finished and _requires_content(request):
        raise UnreadableAnswer(EMPTY_RESPONSE_MESSAGE, retryable=True)


def _requires_content(request: ChatRequest) -> bool:
    """Checks whether an empty response to this request should be treated as an error.

    An empty response can be valid: the prompt may need no continuation, the output may start with a
    stop sequence, and some models generate nothing after a tool result. With ``max_tokens=0`` or
    ``prewarm``, the provider only processes the prompt.
    """
    if request.schema == OPENAI_COMPLETIONS or request.stop or request.max_tokens == 0:
        return False
    cache_options = request.extra.get("prompt_cache_options")
    if isinstance(cache_options, dict) and cache_options.get("prewarm"):
        return False
    if request.messages and request.messages[-1].role == "assistant":  # it may be complete
        return False
    last_turn = takewhile(lambda message: message.role != "assistant", reversed(request.messages))
    return not any(
        message.role == "tool" or any(isinstance(part, ToolResult) for part in message.parts)
        for message in last_turn
    )

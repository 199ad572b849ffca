"""Moves media to a place where a provider accepts them: a user's message."""

from __future__ import annotations

from collections.abc import Container, Iterator
from dataclasses import replace
from itertools import count

from tondo.genai_gateway.conversation import ChatRequest, Media, Message, Part, Text, ToolResult


def move_media(request: ChatRequest, accepted: Container[tuple[str, str]]) -> ChatRequest:
    """Moves media to the next user's turn, unless their ``(role, kind)`` is ``accepted``.

    A numbered label marks both places. Media follow all the results of that turn's tools, because
    nothing may come between a call and its result.
    """
    if not any(isinstance(part, Media) for part in request.parts()):
        return request
    numbers, pending = count(1), list[Part]()

    def leave_label(part: Part, role: str) -> Part:
        if isinstance(part, ToolResult):
            return replace(part, parts=tuple(leave_label(each, "tool") for each in part.parts))
        if not isinstance(part, Media) or role == "user" or (role, part.kind) in accepted:
            return part
        label = f"{part.kind} {next(numbers)}"
        pending.extend((Text(f"[{label}:]"), part))
        return Text(f"[{label}, attached below]")

    def messages() -> Iterator[Message]:
        previous_role = ""
        for message in request.messages:
            has_results = any(isinstance(part, ToolResult) for part in message.parts)
            is_between_turns = message.role == "user" or (
                message.role == "assistant" and previous_role != "assistant"
            )
            if pending and is_between_turns and not has_results:
                yield Message("user", tuple(pending))
                pending.clear()
            yield replace(message, parts=tuple(leave_label(p, message.role) for p in message.parts))
            previous_role = message.role
        if pending:
            yield Message("user", tuple(pending))

    return request.with_messages(tuple(messages()))

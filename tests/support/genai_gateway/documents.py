"""Request bodies for each API of the gateway."""

from __future__ import annotations

import re
from typing import Any

import orjson

from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.errors import Blocked
from tondo.genai_gateway.surfaces.chat import ChatSurface
from tondo.genai_gateway.surfaces.messages import MessagesSurface
from tondo.genai_gateway.surfaces.responses import ResponsesSurface

IMAGE = "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJ"
DATA_URL = f"data:image/png;base64,{IMAGE}"
SCHEMA = {"type": "object", "properties": {"to": {"type": "string"}}}
ARGUMENTS = {"to": "x", "logprobs": 5, "deep": [{"id": 7, "type": None}]}


def chat_body() -> Json:
    """A request with everything that the chat surface reads."""
    function = {"name": "f", "arguments": orjson.dumps(ARGUMENTS).decode()}
    return {
        "model": "m",
        "messages": [
            {"role": "system", "content": "Be kind."},
            {
                "role": "user",
                "content": [
                    {"type": "text", "text": "Look"},
                    {"type": "image_url", "image_url": {"url": DATA_URL, "detail": "low"}},
                    {"type": "input_audio", "input_audio": {"data": IMAGE, "format": "wav"}},
                    {"type": "file", "file": {"file_data": DATA_URL}},
                ],
            },
            {
                "role": "assistant",
                "tool_calls": [{"id": "c", "type": "function", "function": function}],
            },
            {"role": "tool", "tool_call_id": "c", "content": "ok"},
        ],
        "tools": [{"type": "function", "function": {"name": "f", "parameters": SCHEMA}}],
        "tool_choice": "auto",
        "response_format": {"type": "text"},
        "stream_options": {"include_usage": True},
        "reasoning_effort": "low",
        "metadata": {"team": "a"},
    }


def messages_body() -> Json:
    """The same for the Messages surface."""
    image = {"type": "image", "source": {"type": "base64", "media_type": "image/png"}}
    image["source"]["data"] = IMAGE  # type: ignore[index]
    return {
        "model": "m",
        "max_tokens": 9,
        "system": [{"type": "text", "text": "Be kind.", "cache_control": {"type": "ephemeral"}}],
        "messages": [
            {"role": "user", "content": [image, {"type": "text", "text": "Look"}]},
            {
                "role": "assistant",
                "content": [
                    {"type": "thinking", "thinking": "Hm.", "signature": "s"},
                    {"type": "tool_use", "id": "c", "name": "f", "input": ARGUMENTS},
                ],
            },
            {"role": "user", "content": [{"type": "tool_result", "tool_use_id": "c"}]},
        ],
        "tools": [{"name": "f", "input_schema": SCHEMA}],
        "thinking": {"type": "enabled", "budget_tokens": 5},
        "metadata": {"user_id": "u"},
    }


def responses_body() -> Json:
    """The same for the Responses surface."""
    said = {"type": "output_text", "text": "a", "annotations": [], "logprobs": []}
    call = {"type": "function_call", "call_id": "c", "name": "f"}
    return {
        "model": "m",
        "instructions": "Be kind.",
        "input": [
            {"role": "user", "content": [{"type": "input_image", "image_url": DATA_URL}]},
            {
                "type": "reasoning",
                "id": "rs_1",
                "summary": [{"type": "summary_text", "text": "Hm."}],
                "content": [{"type": "reasoning_text", "text": "Well."}],
            },
            {"type": "message", "id": "msg_1", "role": "assistant", "content": [said]},
            {**call, "id": "fc_1", "arguments": orjson.dumps(ARGUMENTS).decode()},
            {"type": "function_call_output", "call_id": "c", "output": "ok"},
        ],
        "tools": [{"type": "function", "name": "f", "parameters": SCHEMA}],
        "text": {"format": {"type": "text"}},
        "reasoning": {"effort": "low"},
        "metadata": {"team": "a"},
    }


SURFACES: list[tuple[Any, Any]] = [
    (ChatSurface(), chat_body),
    (MessagesSurface(), messages_body),
    (ResponsesSurface(), responses_body),
]


class Strict:
    """A visitor that takes every text for personal data, and every long number in a name."""

    def text(self, text: str, place: str) -> str:
        """Nothing of it."""
        return "-"

    def name(self, text: str, place: str) -> str:
        """Itself, unless it is a long number."""
        if re.search(r"\d{9}", text):
            raise Blocked("a number", "")
        return text

    def check_boundary(self, before: str, after: str, place: str) -> None:
        """Has no opinion."""

    def unread(self, what: str, place: str) -> None:
        """Lets it pass."""

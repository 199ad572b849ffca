"""Maps stop reasons, tool choices and media URLs to and from the OpenAI and Anthropic formats."""

from __future__ import annotations

import re
from typing import Literal

from tondo.genai_gateway.conversation import (
    EMPTY_MAPPING,
    Extra,
    Json,
    Media,
    MediaKind,
    StopReason,
    ToolChoice,
)

_FINISH_REASONS: dict[StopReason, str] = {
    "stop": "stop",
    "stop_sequence": "stop",
    "length": "length",
    "tools": "tool_calls",
    "filter": "content_filter",
    "pause": "length",
}
OPENAI_STOP_REASONS: dict[str, StopReason] = {
    "stop": "stop",
    "length": "length",
    "tool_calls": "tools",
    "function_call": "tools",
    "content_filter": "filter",
}
# Maps OpenAI's tool_choice values to internal modes.
TOOL_MODES: dict[str, Literal["auto", "none", "any"]] = {
    "auto": "auto",
    "none": "none",
    "required": "any",
}
_TOOL_CHOICES: dict[str, str] = {mode: word for word, mode in TOOL_MODES.items()}
_STOP_REASONS: dict[StopReason, str] = {
    "stop": "end_turn",
    "stop_sequence": "stop_sequence",
    "length": "max_tokens",
    "tools": "tool_use",
    "filter": "refusal",
    "pause": "pause_turn",
}
ANTHROPIC_STOP_REASONS: dict[str, StopReason] = {
    reason: stop for stop, reason in _STOP_REASONS.items()
} | {"model_context_window_exceeded": "length"}
# The version that is sent upstream: the next one lacks some fields that the gateway supports.
ANTHROPIC_VERSION = "2023-06-01"
BETA_HEADER = "anthropic-beta"
# Marks the images in Responses items that OpenAI did not generate, and would not find by their ID.
GENERATED_IMAGE_PREFIX = "ig_tondo_"
_IMAGE_LINK = re.compile(r"!\[generated image\]\((data:image/[\w.+-]+;base64,[A-Za-z0-9+/=]+)\)")


def format_tool_choice(choice: ToolChoice | None) -> str | Json | None:
    """Formats ``tool_choice`` for the Responses schema."""
    if choice is None or choice.mode != "one":
        return _TOOL_CHOICES[choice.mode] if choice else None
    return {"type": "function", "name": choice.name}


def openai_finish_reason(stop_reason: StopReason, raw_reason: str = "") -> str:
    """Returns OpenAI's finish reason. An unrecognized ``raw_reason`` is passed through."""
    return _FINISH_REASONS.get(stop_reason) or raw_reason or "error"


def data_url(media: Media) -> str:
    """Returns the media's URL, or a base64 ``data:`` URL if its content is inline."""
    return media.url or f"data:{media.media_type};base64,{media.data}"


def split_data_url(url: str) -> tuple[str, str] | None:
    """Splits a base64 data URL into its media type and payload. Returns None for other URLs."""
    header, comma, data = url.partition(",")
    if not comma or not header.startswith("data:") or not header.endswith(";base64"):
        return None
    return header[len("data:") : -len(";base64")], data


def parse_media(kind: MediaKind, url: str, extra: Extra = EMPTY_MAPPING) -> Media:
    """Returns the media at a URL, with their content inline if it is a base64 ``data:`` URL."""
    url_parts = split_data_url(url)
    if url_parts is None:
        return Media(kind, url=url, extra=extra or EMPTY_MAPPING)
    return Media(kind, media_type=url_parts[0], data=url_parts[1], extra=extra or EMPTY_MAPPING)


def media_link(media: Media) -> str:
    """Returns generated media as Markdown, for an API whose responses have no field for them."""
    return f"{'!' * (media.kind == 'image')}[generated {media.kind}]({data_url(media)})"


def parse_image_link(text: str) -> Media | None:
    """Returns the inline image that ``media_link`` wrote, or None for any other text."""
    match = _IMAGE_LINK.fullmatch(text)
    return parse_media("image", match[1]) if match else None


def parse_generated_image(item: Json) -> Media | None:
    """Returns the image in an item of the Responses API, or None if it has none."""
    data = item.get("result")
    if item.get("type") != "image_generation_call" or not data or not isinstance(data, str):
        return None
    subtype = str(item.get("output_format") or "png").replace("svg", "svg+xml")
    return Media("image", media_type=f"image/{subtype}", data=data)


def anthropic_stop_reason(
    stop_reason: StopReason, has_tool_calls: bool, raw_reason: str = ""
) -> str:
    """Returns Anthropic's stop reason. An unrecognized ``raw_reason`` is passed through.

    OpenAI reports a forced tool call as ``stop_reason``, so that case is mapped to ``tool_use``.
    """
    return (
        _STOP_REASONS.get("tools" if has_tool_calls and stop_reason == "stop" else stop_reason)
        or raw_reason
        or "error"
    )

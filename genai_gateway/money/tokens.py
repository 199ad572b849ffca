"""Estimates and upper bounds for the number of tokens in a request."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable
from functools import cache
from typing import TYPE_CHECKING, Literal

import orjson

from tondo.genai_gateway.conversation import (
    ChatRequest,
    EmbeddingRequest,
    Json,
    Media,
    Opaque,
    Part,
    Reasoning,
    Refusal,
    RerankRequest,
    Text,
    Tool,
    ToolCall,
)
from tondo.genai_gateway.errors import ConfigurationError

if TYPE_CHECKING:
    from tokenizers import Tokenizer

# No tokenizer produces more tokens than there are bytes; a message adds a few special tokens.
_TOKENS_PER_MESSAGE = 16
_TOKENS_PER_TOOL = 64
# More than any image costs by the providers' published formulas.
TOKENS_PER_MEDIA_ITEM = 6_000
_BYTES_PER_TOKEN = 4
_LETTERS_AND_SPACES = re.compile(r"[A-Za-z ]+")
_LETTERS_PER_TOKEN, _TOKENS_PER_SYMBOL = 4, 0.8
# Fields of schema-specific parts that embed or reference a file.
_FILE_FIELDS = frozenset({"file_data", "file_id", "file_url"})


def part_text(part: Part) -> str:
    """Returns a message part's text, or an empty string for media and tool results."""
    if isinstance(part, (Text, Reasoning, Refusal)):
        return part.text
    if isinstance(part, ToolCall):
        return part.name + part.arguments
    if isinstance(part, Opaque):
        return orjson.dumps(part.data).decode()
    return ""


def max_input_tokens(request: ChatRequest | EmbeddingRequest, context_window: int = 0) -> int:
    """Returns an upper bound on input tokens: one per byte of text, plus a bound for media.

    ``context_window`` is the largest context window of the targets, 0 if it is unknown.
    """
    if isinstance(request, RerankRequest):
        # The query is read again with each document.
        query_tokens, *document_tokens = (len(str(text).encode()) + 4 for text in request.inputs)
        return query_tokens * len(document_tokens) + sum(document_tokens)
    if isinstance(request, EmbeddingRequest):
        return sum(len(i.encode()) + 2 if isinstance(i, str) else len(i) for i in request.inputs)
    text_parts, media = _split_parts(request)
    return (
        sum(len(part_text(part).encode()) + _TOKENS_PER_MESSAGE for part in text_parts)
        + _max_media_tokens(media, context_window)
        + _TOKENS_PER_MESSAGE * (len(request.messages) + 1)
        + sum(len(_tool_text(tool).encode()) + _TOKENS_PER_TOOL for tool in request.tools)
        + (len(orjson.dumps(dict(request.output.schema))) if request.output else 0)
        + (len(orjson.dumps(dict(request.extra))) if request.extra else 0)
    )


def estimate_input_tokens(request: ChatRequest | EmbeddingRequest, tokenizer: str = "") -> int:
    """Estimates a request's input tokens, counting media at a quarter of their upper bound.

    If ``tokenizer`` is set, it is used to count chat text instead of the default heuristic.
    """
    if isinstance(request, RerankRequest):
        query_tokens, *document_tokens = (
            estimate_string_tokens(str(text)) for text in request.inputs
        )
        return query_tokens * len(document_tokens) + sum(document_tokens)
    if isinstance(request, EmbeddingRequest):
        return sum(
            estimate_string_tokens(i) if isinstance(i, str) else len(i) for i in request.inputs
        )
    return (
        estimate_text_tokens(request, tokenizer)
        + _max_media_tokens(_split_parts(request)[1]) // _BYTES_PER_TOKEN
    )


def estimate_text_tokens(request: ChatRequest, tokenizer: str = "") -> int:
    """Estimates a request's text tokens, plus four tokens of overhead per message."""
    strings = [*map(part_text, _split_parts(request)[0]), *map(_tool_text, request.tools)]
    overhead = 4 * len(request.messages)
    if not tokenizer:
        return sum(map(estimate_string_tokens, strings)) + overhead
    encodings = open_tokenizer(tokenizer).encode_batch_fast(strings, add_special_tokens=False)
    return sum(map(len, encodings)) + overhead


@cache
def open_tokenizer(name: str) -> Tokenizer:
    """Loads a tokenizer by file path or Hugging Face model name. Raises ConfigurationError."""
    from tokenizers import Tokenizer

    try:
        load = Tokenizer.from_file if name.startswith("/") else Tokenizer.from_pretrained
        tokenizer = load(name)
    except Exception as error:  # the library raises plain Exception
        reason = str(error).partition("\n")[0]
        raise ConfigurationError(
            f"tokenizer {name} cannot be loaded: {reason}",
            "Use the absolute path of a tokenizer.json, or the name of a model on Hugging Face.",
        ) from None
    tokenizer.no_truncation()
    tokenizer.no_padding()
    return tokenizer


def estimate_string_tokens(text: str) -> int:
    """Estimates a string's tokens: 0.25 per ASCII letter or space, 0.8 per other character.

    The usual rule of four bytes per token can undercount JSON by more than half.
    """
    symbol_count = len(_LETTERS_AND_SPACES.sub("", text))
    return math.ceil(
        (len(text) - symbol_count) / _LETTERS_PER_TOKEN + symbol_count * _TOKENS_PER_SYMBOL
    )


def _split_parts(request: ChatRequest) -> tuple[list[Part], list[Media]]:
    """Splits a request's parts into text and media."""
    text_parts: list[Part] = []
    media: list[Media] = []
    for part in request.parts():
        item = _extract_file(part.data) if isinstance(part, Opaque) else part
        if isinstance(item, Media):
            media.append(item)
        else:
            text_parts.append(part)
    return text_parts, media


def _extract_file(data: Json) -> Media | None:
    """Returns the image or document in a schema-specific part, or None if it has no file."""
    source = data.get("source") or data.get("file") or data
    if not isinstance(source, dict) or _FILE_FIELDS.isdisjoint(source):
        return None
    kind: Literal["image", "document"] = "image" if "image" in str(data.get("type")) else "document"
    file = source.get("file_data")
    file = file if isinstance(file, str) else ""
    fields = (*data.items(), *source.items())
    other_fields = [field for field in fields if field[1] is not source and field[1] is not file]
    return Media(kind, data=file, extra={"beside": other_fields})


def _max_media_tokens(media: Iterable[Media], context_window: int = 0) -> int:
    """Returns an upper bound on total media tokens, capped at the context window."""
    total = sum(_max_item_tokens(item, context_window) for item in media)
    return min(total, context_window) if context_window else total


def _max_item_tokens(item: Media, context_window: int) -> int:
    """Returns an upper bound on the tokens for one image, audio clip or document.

    Providers shrink images, but read documents whole: one token per four characters of base64. The
    length of a document given by URL or id is unknown, so it counts as a full context window.
    """
    overhead = len(item.url) + (len(orjson.dumps(dict(item.extra))) if item.extra else 0)
    if item.kind != "document":
        return TOKENS_PER_MEDIA_ITEM + overhead
    if not item.data:
        return (context_window or TOKENS_PER_MEDIA_ITEM) + overhead
    return TOKENS_PER_MEDIA_ITEM + len(item.data) // _BYTES_PER_TOKEN + overhead


def _tool_text(tool: Tool | Opaque) -> str:
    if isinstance(tool, Opaque):
        return part_text(tool)
    schema = orjson.dumps(dict(tool.parameters)).decode() if tool.parameters else ""
    return tool.name + tool.description + schema

"""Maps token usage fields to and from each provider's schema."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from tondo.genai_gateway.conversation import ANTHROPIC as ANTHROPIC_SCHEMA
from tondo.genai_gateway.conversation import CONVERSE as CONVERSE_SCHEMA
from tondo.genai_gateway.conversation import GEMINI as GEMINI_SCHEMA
from tondo.genai_gateway.conversation import OPENAI_RESPONSES, Json, Usage
from tondo.genai_gateway.reading import read_token_count

UsageFieldPaths = Mapping[str, tuple[str, ...]]

CHAT_USAGE_PATHS: UsageFieldPaths = {
    "input": ("prompt_tokens",),
    "output": ("completion_tokens",),
    "cached": ("prompt_tokens_details", "cached_tokens"),
    "cache_written": ("prompt_tokens_details", "cache_write_tokens"),
    "audio_input": ("prompt_tokens_details", "audio_tokens"),
    "audio_output": ("completion_tokens_details", "audio_tokens"),
    "reasoning": ("completion_tokens_details", "reasoning_tokens"),
}
RESPONSES_USAGE_PATHS: UsageFieldPaths = {
    "input": ("input_tokens",),
    "output": ("output_tokens",),
    "cached": ("input_tokens_details", "cached_tokens"),
    "cache_written": ("input_tokens_details", "cache_write_tokens"),
    "reasoning": ("output_tokens_details", "reasoning_tokens"),
}
ANTHROPIC_USAGE_PATHS: UsageFieldPaths = {
    "input": ("input_tokens",),
    "output": ("output_tokens",),
    "cached": ("cache_read_input_tokens",),
    "cache_written": ("cache_creation_input_tokens",),
    "cache_written_long": ("cache_creation", "ephemeral_1h_input_tokens"),
    "reasoning": ("output_tokens_details", "thinking_tokens"),
    "searches": ("server_tool_use", "web_search_requests"),
}
GEMINI_USAGE_PATHS: UsageFieldPaths = {
    "input": ("promptTokenCount",),
    "output": ("candidatesTokenCount",),
    "cached": ("cachedContentTokenCount",),
    "reasoning": ("thoughtsTokenCount",),
}
CONVERSE_USAGE_PATHS: UsageFieldPaths = {
    "input": ("inputTokens",),
    "output": ("outputTokens",),
    "cached": ("cacheReadInputTokens",),
    "cache_written": ("cacheWriteInputTokens",),
}
# Counts that clients always expect, though they may be zero.
_REQUIRED_COUNTS = frozenset({"input", "output", "cached", "reasoning"})


def parse_openai_usage(data: Json, field_paths: UsageFieldPaths = CHAT_USAGE_PATHS) -> Usage:
    """Parses token usage in one of OpenAI's schemas.

    Some servers bill for reasoning tokens but report them only as part of the total.
    """
    usage = _read_counts(data, field_paths)
    extra_tokens = read_token_count(data, "total_tokens") - usage["input"] - usage["output"]
    if usage["input"] and extra_tokens > 0:
        usage["output"] += extra_tokens
    return Usage(**usage)


def format_openai_usage(usage: Usage, field_paths: UsageFieldPaths = CHAT_USAGE_PATHS) -> Json:
    """Formats token usage in one of OpenAI's schemas."""
    return {**_format_counts(usage, field_paths, _REQUIRED_COUNTS), "total_tokens": usage.total}


def parse_anthropic_usage(data: Json) -> Usage:
    """Parses Anthropic's token usage, whose input count excludes cached tokens."""
    usage = _read_counts(data, ANTHROPIC_USAGE_PATHS)
    usage["input"] += usage["cached"] + usage["cache_written"]
    return Usage(**usage)


def format_anthropic_usage(usage: Usage) -> Json:
    """Formats token usage in Anthropic's schema."""
    counts = _format_counts(
        usage, ANTHROPIC_USAGE_PATHS, _REQUIRED_COUNTS - {"reasoning"} | {"cache_written"}
    )
    uncached_tokens = usage.input - usage.cached - usage.cache_written
    return {**counts, "input_tokens": max(uncached_tokens, 0)}


def parse_gemini_usage(data: Json) -> Usage:
    """Parses Gemini's token usage, which counts reasoning and built-in tool results separately."""
    usage = _read_counts(data, GEMINI_USAGE_PATHS)
    usage["output"] += usage["reasoning"]
    usage["input"] += read_token_count(data, "toolUsePromptTokenCount")
    usage["audio_input"] = _modality_tokens(data, "promptTokensDetails", "AUDIO")
    usage["audio_input"] += _modality_tokens(data, "toolUsePromptTokensDetails", "AUDIO")
    usage["audio_cached"] = _modality_tokens(data, "cacheTokensDetails", "AUDIO")
    usage["audio_output"] = _modality_tokens(data, "candidatesTokensDetails", "AUDIO")
    usage["image_output"] = _modality_tokens(data, "candidatesTokensDetails", "IMAGE")
    return Usage(**usage)


def parse_converse_usage(data: Json) -> Usage:
    """Parses Bedrock Converse token usage, whose input count excludes cached tokens."""
    usage = _read_counts(data, CONVERSE_USAGE_PATHS)
    usage["input"] += usage["cached"] + usage["cache_written"]
    rows: Any = data.get("cacheDetails")
    long_ttl_rows = (row for row in rows or () if isinstance(row, dict) and row.get("ttl") == "1h")
    usage["cache_written_long"] = sum(read_token_count(row, "inputTokens") for row in long_ttl_rows)
    return Usage(**usage)


def extract_usage(schema: str, body: Json) -> Usage | None:
    """Returns the usage in a response body, even if the rest of the body is invalid."""
    data = body.get("usageMetadata" if schema == GEMINI_SCHEMA else "usage")
    if not isinstance(data, dict):
        return None
    if schema == GEMINI_SCHEMA:
        return parse_gemini_usage(data)
    if schema == ANTHROPIC_SCHEMA:
        return parse_anthropic_usage(data)
    if schema == CONVERSE_SCHEMA:
        return parse_converse_usage(data)
    return parse_openai_usage(
        data, RESPONSES_USAGE_PATHS if schema == OPENAI_RESPONSES else CHAT_USAGE_PATHS
    )


def _read_counts(data: Json, field_paths: UsageFieldPaths) -> dict[str, int]:
    return {name: read_token_count(data, *path) for name, path in field_paths.items()}


def _modality_tokens(data: Json, name: str, modality: str) -> int:
    rows: Any = data.get(name)
    rows = rows if isinstance(rows, list) else ()
    matches = (row for row in rows if isinstance(row, dict) and row.get("modality") == modality)
    return sum(read_token_count(row, "tokenCount") for row in matches)


def _format_counts(
    usage: Usage, field_paths: UsageFieldPaths, required_counts: frozenset[str]
) -> Json:
    counts: Json = {}
    for name, path in field_paths.items():
        count = getattr(usage, name)
        if count or name in required_counts:
            parent = counts
            for key in path[:-1]:
                parent = parent.setdefault(key, {})
            parent[path[-1]] = count
    return counts

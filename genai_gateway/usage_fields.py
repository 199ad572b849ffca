"""Maps token usage fields to and from each provider's schema."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from tondo.genai_gateway.conversation import ANTHROPIC as ANTHROPIC_SCHEMA
from tondo.genai_gateway.conversation import CONVERSE as CONVERSE_SCHEMA
from tondo.genai_gateway.conversation import GEMINI as GEMINI_SCHEMA
from tondo.genai_gateway.conversation import OPENAI_RESPONSES, Json, Usage
from tondo.genai_gateway.reading import read_token_count

UsageFieldPaths = Mapping[str, tuple[str, ...]]

DEFAULT_IMAGE_MODEL = "gpt-image-2.6-sunburst"
TOKENS_PER_GENERATED_IMAGE = 6_240
"""The estimate for an image of unknown size: a large one at high quality."""

CHAT_USAGE_PATHS: UsageFieldPaths = {
    "input": ("prompt_tokens",),
    "output": ("completion_tokens",),
    "cached": ("prompt_tokens_details", "cached_tokens"),
    "cache_written": ("prompt_tokens_details", "cache_write_tokens"),
    "audio_input": ("prompt_tokens_details", "audio_tokens"),
    "image_input": ("prompt_tokens_details", "image_tokens"),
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
_IMAGE_TOOL_USAGE_PATHS: UsageFieldPaths = {
    "input": ("input_tokens",),
    "output": ("output_tokens",),
    "cached": ("cached_tokens",),
    "image_input": ("input_tokens_details", "image_tokens"),
    "image_cached": ("cached_tokens_details", "cached_image_tokens"),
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
    """Parses Anthropic's token usage. Its totals omit compaction, advisors and declined tries."""
    usage = _anthropic_call(data, str(data.get("speed") or ""))
    rows = _rows(data, "iterations")
    if not rows:
        return usage
    kinds = [row.get("type") for row in rows]
    has_fallback = "fallback_message" in kinds
    calls = [
        _anthropic_call(row, "standard", row.get("model"))
        if kind == "advisor_message"
        else _anthropic_call(row, usage.tier, row.get("model") if has_fallback else "")
        for row, kind in zip(rows, kinds, strict=True)
    ]
    if has_fallback or "message" in kinds:  # they repeat the totals, but not the searches
        calls[-1] = replace(calls[-1], searches=usage.searches)
    else:
        calls.append(usage)
    return replace(usage, calls=tuple(calls))


def _anthropic_call(data: Json, tier: str, model: object = "") -> Usage:
    usage = _read_counts(data, ANTHROPIC_USAGE_PATHS)
    usage["input"] += usage["cached"] + usage["cache_written"]  # the count excludes them
    return Usage(**usage, tier=tier, model=str(model or ""))


def format_anthropic_usage(usage: Usage) -> Json:
    """Formats token usage in Anthropic's schema."""
    counts = _format_counts(
        usage, ANTHROPIC_USAGE_PATHS, _REQUIRED_COUNTS - {"reasoning"} | {"cache_written"}
    )
    # Clients require all counts of a group.
    if usage.searches:
        counts["server_tool_use"]["web_fetch_requests"] = 0
    if usage.cache_written_long:
        short_writes = max(usage.cache_written - usage.cache_written_long, 0)
        counts["cache_creation"]["ephemeral_5m_input_tokens"] = short_writes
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
    usage["image_input"] = _modality_tokens(data, "promptTokensDetails", "IMAGE")
    usage["image_cached"] = _modality_tokens(data, "cacheTokensDetails", "IMAGE")
    usage["audio_output"] = _modality_tokens(data, "candidatesTokensDetails", "AUDIO")
    usage["image_output"] = _modality_tokens(data, "candidatesTokensDetails", "IMAGE")
    return Usage(**usage)


def parse_converse_usage(data: Json) -> Usage:
    """Parses Bedrock Converse token usage, whose input count excludes cached tokens."""
    usage = _read_counts(data, CONVERSE_USAGE_PATHS)
    usage["input"] += usage["cached"] + usage["cache_written"]
    long_ttl_rows = (row for row in _rows(data, "cacheDetails") if row.get("ttl") == "1h")
    usage["cache_written_long"] = sum(read_token_count(row, "inputTokens") for row in long_ttl_rows)
    return Usage(**usage)


def extract_usage(schema: str, body: Json) -> Usage | None:
    """Returns all that a response body says is billed, even if the rest of it is invalid."""
    data = body.get("usageMetadata" if schema == GEMINI_SCHEMA else "usage")
    if not isinstance(data, dict):
        return None
    if schema == GEMINI_SCHEMA:
        return parse_gemini_usage(data)
    if schema == ANTHROPIC_SCHEMA:
        return parse_anthropic_usage(data)
    if schema == CONVERSE_SCHEMA:
        return parse_converse_usage(data)
    is_response = schema == OPENAI_RESPONSES
    usage = _parse_response_usage(body) if is_response else parse_openai_usage(data)
    return replace(usage, tier=str(tier)) if (tier := body.get("service_tier")) else usage


def is_web_search_event(name: bytes, data: bytes) -> bool:
    """Checks whether a provider's stream event reports a finished web search."""
    if name == b"content_block_start":
        return b'"web_search_tool_result"' in data
    return name == b"response.web_search_call.completed"


def _parse_response_usage(body: Json) -> Usage:
    """Parses the usage of OpenAI's Responses API, which reports hosted tools outside ``usage``."""
    items = [item for item in _rows(body, "output") if item.get("status") != "failed"]
    kinds = [item.get("type") for item in items]
    if isinstance(body.get("tool_usage"), dict):
        searches = read_token_count(body, "tool_usage", "web_search", "num_requests")
    else:
        searches = sum(map(_is_billed_search, items))
    writes = "usage", "input_tokens_details", "cache_write_tokens_details"
    usage = replace(
        parse_openai_usage(body["usage"], RESPONSES_USAGE_PATHS),
        cache_written_long=read_token_count(body, *writes, "ttl_12h_tokens"),
        searches=searches,
        file_searches=kinds.count("file_search_call"),
    )
    images = _image_tool_usage(body, kinds.count("image_generation_call"))
    return replace(usage, calls=(usage, images)) if images.total else usage


def _is_billed_search(item: Json) -> bool:
    action = item.get("action")
    is_page_visit = isinstance(action, dict) and action.get("type") != "search"
    return item.get("type") == "web_search_call" and not is_page_visit


def _image_tool_usage(body: Json, image_count: int) -> Usage:
    """Returns the image model's usage. If it is not reported, it is estimated."""
    tool = "tool_usage", "image_gen"
    usage = _read_counts(body, {name: tool + p for name, p in _IMAGE_TOOL_USAGE_PATHS.items()})
    usage["output"] = usage["output"] or image_count * TOKENS_PER_GENERATED_IMAGE
    text_tokens = read_token_count(body, *tool, "output_tokens_details", "text_tokens")
    usage["image_output"] = max(usage["output"] - text_tokens, 0)
    models = (t.get("model") for t in _rows(body, "tools") if t.get("type") == "image_generation")
    return Usage(**usage, tier="default", model=str(next(models, "") or DEFAULT_IMAGE_MODEL))


def _read_counts(data: Json, field_paths: UsageFieldPaths) -> Json:
    return {name: read_token_count(data, *path) for name, path in field_paths.items()}


def _rows(data: Json, name: str) -> list[Json]:
    rows: Any = data.get(name)
    return [row for row in rows if isinstance(row, dict)] if isinstance(rows, list) else []


def _modality_tokens(data: Json, name: str, modality: str) -> int:
    matches = (row for row in _rows(data, name) if row.get("modality") == modality)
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

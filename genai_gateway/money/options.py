"""The options of a request that change its price."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

from tondo.genai_gateway.conversation import ChatRequest, Json, Opaque, Usage
from tondo.genai_gateway.money.prices import FREE, Price
from tondo.genai_gateway.reading import read_token_count
from tondo.genai_gateway.usage_fields import DEFAULT_IMAGE_MODEL, TOKENS_PER_GENERATED_IMAGE

# These tiers cost no more than the standard one, so they need no rates of their own.
_STANDARD_TIERS = ("", "auto", "default", "flex", "on_demand", "standard", "standard_only")
# Nothing bounds these, so they are generous guesses. A higher cost is still charged.
_USUAL_SEARCHES, _TOKENS_PER_SEARCH = 5, 10_000
_UNPUBLISHED = "unpublished"
# Anthropic's regions, OpenRouter's other models and plugins, and xAI's search.
_UNPUBLISHED_FIELDS = ("inference_geo", "models", "plugins", "search_parameters")


@dataclass(frozen=True, slots=True)
class BilledOption:
    """An option that a provider bills for.

    Attributes:
        name: The request's field, or the tool's type.
        rate: The library's name for the rate that the price must have.
        tier: The service tier that the price must have.
        adds: The usage that it may add, which can name another model.
    """

    name: str
    rate: str = "input_mtok"
    tier: str = ""
    adds: Usage | None = None

    def is_priced_by(self, price: Price | None, at: int) -> bool:
        """Checks whether a price covers the option at a time (UTC microseconds)."""
        if price is None or price is FREE:
            return price is FREE
        has_tier = self.tier in _STANDARD_TIERS or price.has_tier(at, self.tier)
        return has_tier and self.rate in price.rates(at)


def requested_tier(request: ChatRequest, ignored: tuple[str, ...] = ()) -> str:
    """Returns the speed or service tier that a request sets, unless it is among ``ignored``."""
    names = (name for name in ("speed", "service_tier") if name not in ignored)
    return next((str(request.extra[name]) for name in names if request.extra.get(name)), "")


def billed_options(request: ChatRequest, limits: Usage) -> Iterator[BilledOption]:
    """Yields a request's billed options. ``limits`` is the most that one model call can use."""
    extra = request.extra
    for name in ("speed", "service_tier"):
        if (tier := str(extra.get(name) or "")) not in _STANDARD_TIERS:
            yield BilledOption(name, tier=tier)
    for name in _UNPUBLISHED_FIELDS:
        if extra.get(name) and extra[name] != "global":
            yield BilledOption(name, _UNPUBLISHED)
    if _field(extra.get("prompt_cache_options"), "ttl") == "12h":
        yield BilledOption("prompt_cache_options", "cache_write_1h_mtok")
    if extra.get("web_search_options") is not None:
        yield BilledOption("web_search_options", "web_searches_kcount", adds=Usage(searches=1))
    management = extra.get("context_management")
    edits = _objects(_field(management, "edits") or management)
    if any(str(edit.get("type")).startswith("compact") for edit in edits):
        yield BilledOption("context_management", adds=limits)
    if extra.get("fallbacks") == "default":
        yield BilledOption("fallbacks", adds=limits)
    for fallback in _objects(extra.get("fallbacks")):
        tier = str(fallback.get("speed") or "")
        call = _call_of(fallback, limits, tier or limits.tier)
        yield BilledOption("fallbacks", tier=tier, adds=call)
    max_calls = read_token_count(extra.get("max_tool_calls"))
    tools = [tool.data for tool in request.tools if isinstance(tool, Opaque)]
    yield from filter(None, (_tool_option(tool, limits, max_calls) for tool in tools))


def _tool_option(tool: Json, limits: Usage, max_calls: int) -> BilledOption | None:
    """Returns what a tool is billed for, or None if it costs only the tokens of its results."""
    kind, uses = str(tool.get("type")), read_token_count(tool, "max_uses") or max_calls
    searches = uses or _USUAL_SEARCHES
    results = Usage(searches * _TOKENS_PER_SEARCH, tier=limits.tier)
    if kind.startswith("web_search"):
        return BilledOption(kind, "web_searches_kcount", adds=replace(results, searches=searches))
    if kind == "file_search":
        usage = replace(results, file_searches=searches)
        return BilledOption(kind, "storage_searches_kcount", adds=usage)
    if kind == "image_generation":
        model = str(tool.get("model") or DEFAULT_IMAGE_MODEL)
        tokens = TOKENS_PER_GENERATED_IMAGE * (uses or 1)
        return BilledOption(kind, adds=Usage(limits.input, tokens, model=model))
    if kind.startswith("advisor"):
        call, uses = _call_of(tool, limits), uses or 1
        usage = replace(call, input=call.input * uses, output=call.output * uses)
        return BilledOption(kind, adds=usage)
    # Containers are billed by time, which no response reports.
    is_hosted_shell = str(_field(tool.get("environment"), "type")).startswith("container")
    if is_hosted_shell or kind.startswith(("code_execution", "code_interpreter", "x_search")):
        return BilledOption(kind, _UNPUBLISHED)
    return None


def _call_of(settings: Json, limits: Usage, tier: str = "") -> Usage:
    """Returns the most that a call to the model in ``settings`` can use."""
    output = read_token_count(settings, "max_tokens") or limits.output
    return Usage(limits.input, output, tier=tier, model=str(settings.get("model") or ""))


def _field(value: Any, name: str) -> Any:
    return value.get(name) if isinstance(value, dict) else None


def _objects(value: Any) -> list[Json]:
    return [item for item in value if isinstance(item, dict)] if isinstance(value, list) else []

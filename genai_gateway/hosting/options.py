"""Checks a request's options, because both servers accept and skip those they do not know."""

from __future__ import annotations

from collections.abc import Set

from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.providers.fields import SECTIONS

_COMMON_OPTIONS = frozenset(
    {
        *("model", "messages", "prompt", "stream", "stream_options", "max_tokens", "n", "best_of"),
        *("temperature", "top_p", "top_k", "min_p", "seed", "stop", "ignore_eos", "logit_bias"),
        *("frequency_penalty", "presence_penalty", "repetition_penalty"),
        *("logprobs", "top_logprobs", "response_format", "chat_template_kwargs"),
        *("tools", "tool_choice", "parallel_tool_calls"),
    }
)
_IGNORABLE_OPTIONS = {"reasoning_effort"} | {
    name
    for place, section in SECTIONS.items()
    for name, fate in section.fates.items()
    if place.endswith(".request") and fate == "dropped"
}
_OFF_BY_DEFAULT = _IGNORABLE_OPTIONS | {"echo", "min_tokens"}


class UnsupportedRequest(Exception):
    """The server would answer without doing what the request asks for."""


def select_options(body: Json, server_options: Set[str]) -> tuple[Json, tuple[str, ...]]:
    """Returns the options that the server acts on, and the names of harmless ones that it lacks.

    Raises UnsupportedRequest for any other option, unless it is empty or known to be off.
    """
    selected, ignored = dict[str, object](), list[str]()
    for name, value in body.items():
        if name in _COMMON_OPTIONS or name in server_options:
            selected[name] = value
        elif _asks_for_nothing(name, value):
            continue
        elif name in _IGNORABLE_OPTIONS:
            ignored.append(name)
        else:
            raise UnsupportedRequest(f"this model's server does not support {name}. Remove it.")
    return selected, (*ignored,)


def _asks_for_nothing(name: str, value: object) -> bool:
    """False and 0 can be requests too, as in ``add_generation_prompt: false``."""
    if name in _OFF_BY_DEFAULT:
        return not value
    return value in (None, "", [], {}) or (name, value) == ("modalities", ["text"])


def has_prefill(body: Json) -> bool:
    """Whether the conversation ends with the start of an answer, which the model continues."""
    messages = body.get("messages")
    return bool(messages and messages[-1].get("role") == "assistant")


def without_empty_prefill(body: Json) -> Json:
    """Drops a prefill without text, for which a server would leave out the start of the turn."""
    if not has_prefill(body):
        return body
    *others, last = body["messages"]
    content = last.get("content")
    has_text = any(part.get("text") for part in content) if isinstance(content, list) else content
    return body if has_text or last.get("tool_calls") else {**body, "messages": others}

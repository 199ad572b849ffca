"""Rewrites requests and streams where llama.cpp's server departs from OpenAI's API."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any

import orjson

from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.hosting.options import UnsupportedRequest
from tondo.genai_gateway.sse import EventParser, encode_data_event, encode_raw_event

LLAMA_OPTIONS = frozenset(
    {
        *("grammar", "json_schema", "cache_prompt", "reasoning_format", "timings_per_token"),
        *("samplers", "typical_p", "top_n_sigma", "repeat_penalty", "repeat_last_n"),
        *("dry_multiplier", "dry_base", "dry_allowed_length", "dry_penalty_last_n"),
        *("mirostat", "mirostat_tau", "mirostat_eta", "xtc_probability", "xtc_threshold"),
    }
)
_ANY_OBJECT = {"type": "object"}


def rewrite_request(body: Json, template_abilities: Mapping[str, bool]) -> Json:
    """Returns a body that the server follows completely. Raises UnsupportedRequest."""
    body = {**body}
    if "repetition_penalty" in body:
        body["repeat_penalty"] = body.pop("repetition_penalty")
    if stop := body.get("stop"):  # an empty one would end every answer at once
        body["stop"] = [*filter(None, [stop] if isinstance(stop, str) else stop)]
    if body.get("max_tokens") == 0:
        raise UnsupportedRequest("llama.cpp writes at least one token. Raise max_tokens.")
    if "messages" not in body:
        if body.get("logprobs") is not None:  # they would come in the format of chat completions
            raise UnsupportedRequest("llama.cpp gives logprobs only for chat completions.")
        return body
    _check_tools(body, template_abilities)
    if isinstance(choice := body.get("tool_choice"), dict):  # the server would take it as "auto"
        name = choice.get("function", {}).get("name")
        tools = [t for t in body.get("tools") or () if t.get("function", {}).get("name") == name]
        if not tools:
            raise UnsupportedRequest("tool_choice must name one of the request's functions.")
        body |= {"tools": tools, "tool_choice": "required"}
    output: Json = body.get("response_format") or {}
    if output.get("type") in ("json_object", "json_schema"):
        # Without a schema, or with an empty one, the server would not enforce JSON at all.
        schema = output.get("json_schema", output).get("schema") or _ANY_OBJECT
        _check_patterns(schema)
        body["response_format"] = {"type": "json_schema", "json_schema": {"schema": schema}}
    return body


def normalize_texts(value: Any) -> Any:
    """Composes accents as a model's own tokenizer may, which llama.cpp's never does."""
    if isinstance(value, str):
        return unicodedata.normalize("NFC", value)
    if isinstance(value, dict):
        return {name: normalize_texts(each) for name, each in value.items()}
    return [*map(normalize_texts, value)] if isinstance(value, list) else value


def _check_patterns(schema: object) -> None:
    """The gateway validates all other keywords on the answer, but runs no caller's expression."""
    if isinstance(schema, dict):
        if isinstance(pattern := schema.get("pattern"), str) and not _is_enforced(pattern):
            raise UnsupportedRequest(
                f"llama.cpp cannot enforce the pattern {pattern}. Write it between ^ and $, with "
                "[0-9] instead of \\d and the like, and without groups that start with (?."
            )
        if schema.get("patternProperties"):
            raise UnsupportedRequest("llama.cpp cannot enforce patternProperties. Remove them.")
        schema = [*schema.values()]
    for each in schema if isinstance(schema, list) else ():
        _check_patterns(each)


def _is_enforced(pattern: str) -> bool:
    plain = re.sub(r"\\[^a-zA-Z0-9]", "", pattern)  # without escaped punctuation
    return plain[:1] + plain[-1:] == "^$" and not re.search(r"\(\?|\\[^nrt]", plain)


def _check_tools(body: Json, template_abilities: Mapping[str, bool]) -> None:
    offers_tools = body.get("tools") and body.get("tool_choice") != "none"
    has_calls = any(message.get("tool_calls") for message in body["messages"])
    # Older builds do not report their template's abilities.
    if (offers_tools and not template_abilities.get("supports_tools", True)) or (
        (offers_tools or has_calls) and not template_abilities.get("supports_tool_calls", True)
    ):
        raise UnsupportedRequest(
            "this model's chat template has no tools. Remove them, or use another model."
        )


async def cut_at_stop_sequence(
    chunks: AsyncIterator[bytes], sequences: Sequence[str]
) -> AsyncIterator[bytes]:
    """Ends a stream at the first sequence, and names it in ``stop_reason`` as vLLM does.

    The server itself does not say whether it stopped at a sequence, and loses the end of a stream
    that resembles one. The stream must have been requested with ``timings_per_token``, because
    the server's own usage never arrives.
    """
    parser, held_text = EventParser(), ""
    async for chunk in chunks:
        output = b""
        for name, data in parser.feed(chunk):
            event = {} if data == b"[DONE]" else orjson.loads(data)
            if not event.get("choices"):
                output += encode_raw_event(name, data)
                continue
            (choice,) = event["choices"]
            delta, field = (choice["delta"], "content") if "delta" in choice else (choice, "text")
            text = held_text + (delta.get(field) or "")
            if sequence := _first_sequence(text, sequences):
                delta[field] = text[: text.index(sequence)]
                choice |= {"finish_reason": "stop", "stop_reason": sequence}
                output += encode_data_event(orjson.dumps(event))
                if "timings" in event:
                    event |= {"choices": [], "usage": _usage(event["timings"])}
                    output += encode_data_event(orjson.dumps(event))
                yield output + encode_data_event(b"[DONE]")
                return
            text_has_ended = choice["finish_reason"] or delta.get("tool_calls")
            end = len(text) if text_has_ended else _start_of_partial_match(text, sequences)
            delta[field], held_text = text[:end], text[end:]
            output += encode_data_event(orjson.dumps(event))
        yield output


def _first_sequence(text: str, sequences: Sequence[str]) -> str:
    """Returns the sequence that is completed first, which does not depend on the tokens."""
    matches = (each for each in sequences if each in text)
    return min(matches, key=lambda each: (text.index(each) + len(each), -len(each)), default="")


def _start_of_partial_match(text: str, sequences: Sequence[str]) -> int:
    starts = range(max(len(text) - max(map(len, sequences)), 0), len(text))
    return next((n for n in starts if any(s.startswith(text[n:]) for s in sequences)), len(text))


def _usage(timings: Json) -> Json:
    prompt, completion = timings["cache_n"] + timings["prompt_n"], timings["predicted_n"]
    return {
        "prompt_tokens": prompt,
        "completion_tokens": completion,
        "total_tokens": prompt + completion,
        "prompt_tokens_details": {"cached_tokens": timings["cache_n"]},
    }

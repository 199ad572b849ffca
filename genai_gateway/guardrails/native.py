"""Applies guardrails to streams in the provider's native schema, changing only their text.

Text arrives in chunks, so each text field has a channel that may buffer its tail. The buffer is
flushed just before the event that ends the field.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import orjson

from tondo.genai_gateway.conversation import (
    ANTHROPIC,
    OPENAI_CHAT,
    OPENAI_COMPLETIONS,
    OPENAI_RESPONSES,
    Json,
)
from tondo.genai_gateway.errors import GatewayError
from tondo.genai_gateway.events import (
    ChoiceFinished,
    Event,
    NativeEvent,
    ReasoningDelta,
    RefusalDelta,
    TextDelta,
    ToolDelta,
    UnknownEvent,
)
from tondo.genai_gateway.guardrails.documents import CachingVisitor, filter_document
from tondo.genai_gateway.guardrails.placeholders import Vault
from tondo.genai_gateway.guardrails.schema import SchemaCheck
from tondo.genai_gateway.guardrails.steps import (
    Guard,
    GuardrailReport,
    OutputVisitor,
    StreamFilter,
    TextChannel,
)

_ChannelKey = tuple[Any, ...]
_CONTENT_EVENTS = (TextDelta, ReasoningDelta, RefusalDelta, ToolDelta, UnknownEvent)
# Chat completion delta fields that contain streamed text.
_CHAT_TEXT_FIELDS = ("content", "reasoning_content", "reasoning", "refusal")
_PLAIN_CHOICE_FIELDS = frozenset({"delta", "finish_reason", "index", "logprobs"})
_KNOWN_DELTA_FIELDS = frozenset(
    {"images", "role", "tool_calls", "function_call", *_CHAT_TEXT_FIELDS}
)
# The text field of each delta type in Anthropic's Messages API.
_BLOCK_TEXT_FIELDS = {
    "text_delta": "text",
    "thinking_delta": "thinking",
    "input_json_delta": "partial_json",
}
# Self-contained deltas. Unknown delta types are assumed to arrive in chunks.
_SELF_CONTAINED_DELTAS = frozenset({"citations_delta", "signature_delta"})
_FINAL_EVENTS = frozenset({"response.completed", "response.incomplete", "response.failed"})
# Fields that differ in every chunk: the sequence number, and padding that hides its length.
_PER_CHUNK_FIELDS = ("sequence_number", "obfuscation")
_NO_FRAME: tuple[Json | None, Json] = (None, {})


class NativeFilter(StreamFilter):
    """Filters a stream when the provider and the client use the same ``schema``."""

    def __init__(
        self,
        guard: Guard,
        vault: Vault,
        report: GuardrailReport,
        schema_check: SchemaCheck | None,
        schema: str,
    ) -> None:
        super().__init__(guard, vault, report, schema_check)
        # The Responses API repeats the full text at the end; do not count its findings twice.
        visitor_report = GuardrailReport(report.policy) if schema == OPENAI_RESPONSES else report
        self._visitor = CachingVisitor(OutputVisitor(guard, vault, visitor_report))
        self._filter_body: Callable[[Json], Iterator[Json]] = {
            OPENAI_CHAT: self._filter_chunk,
            OPENAI_COMPLETIONS: self._filter_chunk,
            ANTHROPIC: self._filter_message_event,
            OPENAI_RESPONSES: self._filter_response_event,
        }[schema]
        self._latest: dict[_ChannelKey, Json] = {}
        self._frame_cache: dict[tuple[str, ...], tuple[Json | None, Json]] = {}
        self._clean_frame: Json = {}
        self._added = 0
        # Choices that are currently streaming reasoning inline with their content.
        self._reasoning_choices: set[int] = set()
        self._words: list[Event] = []

    def filter_events(self, events: list[Event]) -> list[Event]:
        output: list[Event] = []
        control_events: list[Event] = []
        for event in events:
            if type(event) is NativeEvent:
                native_events = self._filter_native(event)
                parsed_events, self._words, control_events = [*self._words, *control_events], [], []
                self._validate_events(parsed_events)
                if self.failure is not None:
                    return [*output, *_strip_finish_reason(parsed_events, native_events)]
                output += [*parsed_events, *native_events]
            elif not isinstance(event, _CONTENT_EVENTS):
                control_events.append(event)
        return output + control_events

    def _validate_events(self, events: list[Event]) -> None:
        if self._check is None or self.failure is not None:
            return
        try:
            for event in events:
                self._check.validate_event(event)
        except GatewayError as error:
            self.failure = error

    def _filter_native(self, event: NativeEvent) -> list[NativeEvent]:
        if event.data == b"[DONE]":
            return [event]
        try:
            body = orjson.loads(event.data)
            if _is_text_only_chunk(body) and not self._reasoning_choices:
                return [self._filter_plain_chunk(event, body)]
            bodies = list(self._filter_body(body))
        except GatewayError as error:
            self.failure = error
            return []
        return [
            NativeEvent(event.name and _event_name(body, event), orjson.dumps(body))
            for body in bodies
        ]

    def _filter_plain_chunk(self, event: NativeEvent, chunk: Json) -> NativeEvent:
        """Filters a text-only chunk (the fast path), reusing its bytes if nothing changes."""
        choices, padding = chunk.pop("choices"), chunk.pop("obfuscation", None)
        delta, key = choices[0]["delta"], (choices[0].get("index") or 0, "content")
        text = delta["content"]
        output = self._feed(key, text)
        if output == text and chunk == self._clean_frame:
            return event
        frame = self._filter_complete_fields(dict(chunk))
        if frame == chunk:
            self._clean_frame = chunk
        if output == text and frame == chunk:
            return event
        delta["content"] = output
        if padding is not None:
            frame["obfuscation"] = padding
        return NativeEvent(event.name, orjson.dumps({**frame, "choices": choices}))

    def _filter_chunk(self, chunk: Json) -> Iterator[Json]:
        """Filters a chat completion chunk. Buffered text is sent with the finish reason."""
        choices = [self._filter_choice(choice) for choice in chunk.pop("choices", None) or ()]
        yield {**self._filter_complete_fields(chunk), "choices": choices}

    def _filter_choice(self, choice: Json) -> Json:
        index = choice.get("index") or 0
        if "text" in choice:
            text = self._feed((index, "content"), choice.pop("text") or "")
            if choice.get("finish_reason"):
                text += self._end((index, "content"))
            return {**self._filter_complete_fields(choice), "text": text}
        raw_delta = choice.pop("delta", None) or {}
        delta = self._unread({n: v for n, v in raw_delta.items() if n not in _KNOWN_DELTA_FIELDS})
        for name in ("role", "images"):
            if name in raw_delta:
                delta |= self._filter_complete_fields({name: raw_delta[name]})
        for name in _CHAT_TEXT_FIELDS:
            if name in raw_delta:
                delta[name] = self._filter_content(raw_delta[name], (index, name))
        legacy_call = raw_delta.get("function_call")
        if isinstance(legacy_call, dict):
            delta["function_call"] = self._filter_function(legacy_call, (index, "function_call"))
        calls = [self._call(index, call) for call in raw_delta.get("tool_calls") or ()]
        if choice.get("finish_reason"):
            self._flush_into_delta(index, delta, calls)
        if calls:
            delta["tool_calls"] = [call for call in calls if call]
        return {**self._filter_complete_fields(choice), "delta": delta}

    def _flush_into_delta(self, index: int, delta: Json, calls: list[Json]) -> None:
        """Appends a choice's buffered text to its final delta."""
        reasoning_parts = self._flush_reasoning(index)
        if reasoning_parts:
            content = delta.get("content") or []
            delta["content"] = [
                *reasoning_parts,
                *([_text_part(content)] if isinstance(content, str) else content),
            ]
        for key in [key for key in self._channels if key[0] == index]:
            buffered_text, name = self._end(key), key[1]
            if not buffered_text:
                continue
            if name == "call":
                calls.append({"index": key[2], "function": {"arguments": buffered_text}})
            elif name == "function_call":
                function = delta.get(name) or {}
                delta[name] = {
                    **function,
                    "arguments": function.get("arguments", "") + buffered_text,
                }
            elif isinstance(delta.get(name), list):
                delta[name] = [*delta[name], _text_part(buffered_text)]
            else:
                delta[name] = (delta.get(name) or "") + buffered_text

    def _flush_reasoning(self, index: int) -> list[Json]:
        """Flushes a choice's buffered inline reasoning, which ends when regular text starts."""
        if index not in self._reasoning_choices:
            return []
        self._reasoning_choices.remove(index)
        buffered_text = self._end((index, "thinking"))
        return (
            [{"type": "thinking", "thinking": [_text_part(buffered_text)]}] if buffered_text else []
        )

    def _filter_content(self, content: Any, key: _ChannelKey) -> Any:
        """Filters delta content: a string, or a list of text and reasoning parts."""
        if isinstance(content, str):
            reasoning_parts = (
                self._flush_reasoning(key[0]) if content and key[1] == "content" else []
            )
            output = self._feed(key, content)
            return [*reasoning_parts, _text_part(output)] if reasoning_parts else output
        if not isinstance(content, list):
            return None
        return [output for part in content for output in self._filter_part(part, key)]

    def _filter_part(self, part: Json, key: _ChannelKey) -> Iterator[Json]:
        kind, index = part.get("type"), key[0]
        if kind == "text":
            yield from self._flush_reasoning(index)
            yield self._filter_field(part, kind, key)
        elif kind == "thinking":
            self._reasoning_choices.add(index)
            key, reasoning_parts = (index, kind), part[kind]
            if isinstance(reasoning_parts, str):
                yield self._filter_field(part, kind, key)
            else:
                yield {
                    **part,
                    kind: [self._filter_field(thought, "text", key) for thought in reasoning_parts],
                }
        else:
            yield {**self._unread(part), "type": kind}

    def _filter_field(self, data: Json, name: str, key: _ChannelKey, is_json: bool = False) -> Json:
        """Filters an object whose ``name`` field holds a chunk of streamed text."""
        other_fields = {field: value for field, value in data.items() if field != name}
        return {
            **self._filter_complete_fields(other_fields),
            name: self._feed(key, data.get(name) or "", is_json),
        }

    def _call(self, index: int, call: Json) -> Json:
        function = call.get("function")
        if not isinstance(function, dict):
            return self._unread(call)
        key = index, "call", call.get("index") or 0
        other_fields = {name: value for name, value in call.items() if name != "function"}
        return {
            **self._filter_complete_fields(other_fields),
            "function": self._filter_function(function, key),
        }

    def _filter_function(self, function: Json, key: _ChannelKey) -> Json:
        """Filters a function call delta: a chunk of arguments and, if present, the name."""
        if isinstance(function.get("name"), str):
            self._visitor.name(function["name"], "answer")
        if not isinstance(function.get("arguments"), str):
            return self._filter_complete_fields(dict(function))
        return self._filter_field(function, "arguments", key, is_json=True)

    def _filter_message_event(self, event: Json) -> Iterator[Json]:
        """Filters a Messages API event, flushing buffered text before its block ends."""
        kind, index = event["type"], event.get("index")
        delta = event.get("delta") or {}
        if kind == "content_block_delta" and delta.get("type") not in _SELF_CONTAINED_DELTAS:
            del event["delta"]
            yield {
                **self._filter_complete_fields(event),
                "delta": self._filter_block_delta(index, delta),
            }
            return
        ends_block = kind == "content_block_stop" or delta.get("type") == "signature_delta"
        for key in list(self._channels):
            if (ends_block and key[0] == index) or kind == "message_delta":
                buffered_text = self._end(key)
                if buffered_text:
                    final_delta = {"type": key[1], key[2]: buffered_text}
                    yield {"type": "content_block_delta", "index": key[0], "delta": final_delta}
        yield self._filter_complete_fields(event)

    def _filter_block_delta(self, index: int | None, delta: Json) -> Json:
        """Filters a block delta. For unknown types, every string is treated as streamed text."""
        kind = str(delta.get("type"))
        name = _BLOCK_TEXT_FIELDS.get(kind)
        if name is not None:
            return self._filter_field(
                delta, name, (index, kind, name), is_json=name == "partial_json"
            )
        text_fields = [n for n, value in delta.items() if isinstance(value, str) and n != "type"]
        other_fields = {
            n: value for n, value in delta.items() if n not in text_fields and n != "type"
        }
        names = {self._visitor.name(n, "answer"): delta[n] for n in text_fields}
        output = {n: self._feed((index, kind, n), text) for n, text in names.items()}
        return {"type": kind, **self._unread(other_fields), **output}

    def _filter_response_event(self, event: Json) -> Iterator[Json]:
        """Filters a Responses API event, flushing buffered text before the full text is sent."""
        kind = str(event["type"])
        prefix, _, suffix = kind.rpartition(".")
        indexes = (event.get(f"{name}_index") for name in ("output", "content", "summary"))
        key = (prefix, *indexes)
        if suffix == "delta" and isinstance(event.get("delta"), str):
            output = self._feed(key, event.pop("delta"), is_json="arguments" in prefix)
            self._latest[key] = event
            yield self._numbered({**self._filter_complete_fields(event), "delta": output})
            return
        sequence_number = event.get("sequence_number")
        for open_key in list(self._channels):
            if open_key == key or kind in _FINAL_EVENTS:
                buffered_text, last_event = self._end(open_key), self._latest.pop(open_key)
                if buffered_text:
                    last_event = {
                        **self._filter_complete_fields(last_event),
                        "delta": buffered_text,
                        "sequence_number": sequence_number,
                    }
                    yield self._numbered(last_event)
                    self._added += 1
        yield self._numbered(self._filter_complete_fields(event))

    def _numbered(self, event: Json) -> Json:
        """Shifts an event's sequence number to account for inserted events."""
        if event.get("sequence_number") is not None:
            event["sequence_number"] += self._added
        return event

    def _feed(self, key: _ChannelKey, text: str, is_json: bool = False) -> str:
        """Feeds a chunk to its channel, and returns the text that is safe to send."""
        channel = self._channels.get(key) or self._open_channel(key, is_json)
        return self._record_output(key, channel, channel.feed(text))

    def _end(self, key: _ChannelKey) -> str:
        """Closes a channel and returns its buffered text."""
        channel = self._channels.pop(key)
        return self._record_output(key, channel, channel.end())

    def _record_output(self, key: _ChannelKey, channel: TextChannel, text: str) -> str:
        self.failure = self.failure or channel.blocked
        if text:
            self._words.append(_to_delta(key, text))
        return text

    def _filter_complete_fields(self, data: Json) -> Json:
        """Applies the policy to fields that are not split across chunks.

        These fields usually repeat in every chunk, so the result is cached.
        """
        per_chunk_fields = {name: data.pop(name) for name in _PER_CHUNK_FIELDS if name in data}
        names = tuple(data)
        cached_input, filtered_fields = self._frame_cache.get(names, _NO_FRAME)
        if cached_input != data:
            filtered_fields = filter_document(data, self._visitor)
            self._frame_cache[names] = data, filtered_fields
        return {**filtered_fields, **per_chunk_fields}

    def _unread(self, data: Json) -> Json:
        """Passes or drops unscannable fields, according to the policy's ``unread`` setting."""
        if not data or self._guard.policy.unread == "pass":
            return self._filter_complete_fields(data)
        self._report.unread["stream event"] += 1
        return {name: value for name, value in data.items() if isinstance(value, (int, float))}


def _text_part(text: str) -> Json:
    """Wraps a string as a text part, for models that send content as a list."""
    return {"type": "text", "text": text}


def _is_text_only_chunk(body: Json) -> bool:
    """Checks whether a chat completion chunk contains only text."""
    choices = body.get("choices")
    if not choices or len(choices) > 1:
        return False
    choice = choices[0]
    delta = choice.get("delta")
    return (
        type(delta) is dict
        and len(delta) == 1
        and type(delta.get("content")) is str
        and choice.keys() <= _PLAIN_CHOICE_FIELDS
        and choice.get("finish_reason") is None
        and not choice.get("logprobs")
    )


def _strip_finish_reason(
    parsed_events: list[Event], native_events: list[NativeEvent]
) -> list[Event]:
    """Strips the finish reason from a blocked event, so that it does not look successful."""
    if not any(isinstance(event, ChoiceFinished) for event in parsed_events):
        return [*parsed_events, *native_events]
    output: list[Event] = [
        event for event in parsed_events if not isinstance(event, ChoiceFinished)
    ]
    for native in native_events:
        body = orjson.loads(native.data)
        if "choices" in body:
            choices = [{**choice, "finish_reason": None} for choice in body["choices"]]
            output.append(NativeEvent(native.name, orjson.dumps({**body, "choices": choices})))
    return output


def _event_name(body: Json, event: NativeEvent) -> bytes:
    """Returns the SSE event name: the body's ``type``, or the original name if it has none."""
    return str(body["type"]).encode() if "type" in body else event.name


def _to_delta(key: _ChannelKey, text: str) -> Event:
    """Converts a text chunk to a gateway event, for metering and schema validation."""
    if key[1] == "content":
        return TextDelta(text, key[0])
    kind = key[0] if isinstance(key[0], str) else key[1]
    # Only chat completions have several choices.
    choice = key[0] if isinstance(key[0], int) and not kind.endswith("_delta") else 0
    is_unknown = kind.endswith("_delta") and kind not in _BLOCK_TEXT_FIELDS
    if "reasoning" in kind or "thinking" in kind or is_unknown:
        return ReasoningDelta(text, choice)
    if kind in ("text", "text_delta", "response.output_text"):
        return TextDelta(text, choice)
    return RefusalDelta(text, choice) if "refusal" in kind else ToolDelta(0, text, choice)

"""Implements the OpenAI-compatible legacy Completions API."""

from __future__ import annotations

from typing import Any

import orjson

from tondo.genai_gateway.conversation import (
    OPENAI_COMPLETIONS,
    TOKEN_IDS,
    Answer,
    ChatRequest,
    Choice,
    Json,
    Media,
    Message,
    Opaque,
    Part,
    Text,
)
from tondo.genai_gateway.events import (
    ChoiceFinished,
    Event,
    MediaGenerated,
    StreamStarted,
    TextDelta,
    UsageReported,
)
from tondo.genai_gateway.format_mappings import (
    media_link,
    openai_finish_reason,
)
from tondo.genai_gateway.reading import FieldReader
from tondo.genai_gateway.sse import encode_data_event
from tondo.genai_gateway.surfaces.chat import MAX_CHOICES, ChatWriter, parse_stop_sequences
from tondo.genai_gateway.surfaces.embeddings import is_token_list
from tondo.genai_gateway.surfaces.surface import Surface
from tondo.genai_gateway.usage_fields import format_openai_usage

_UNSUPPORTED_PROMPT = "a batched or tokenized prompt"


class CompletionsSurface(Surface):
    """Parses requests and formats responses for ``POST /v1/completions``.

    Each prompt is wrapped in a message for guardrails and token counting. OpenAI-compatible
    providers receive the original request. For other providers, the request must contain a single
    prompt, which is sent as a chat message.
    """

    schema = OPENAI_COMPLETIONS

    def read(self, body: Json) -> ChatRequest:
        fields = FieldReader(body)
        options = fields.inner("stream_options", {})
        prompts = _parse_prompts(fields)
        # Only a single string prompt can be translated to a chat request.
        extra: Json = (
            {}
            if len(prompts) == 1 and isinstance(prompts[0], Text)
            else {_UNSUPPORTED_PROMPT: True}
        )
        stream_usage = bool(options.flag("include_usage"))
        if options.unread_fields():
            extra["stream_options"] = options.unread_fields()
        choice_count = fields.integer("n", least=1, most=MAX_CHOICES) or 1
        # Extra candidates would be generated and billed, but never returned.
        fields.integer("best_of", most=choice_count)
        return ChatRequest(
            schema=OPENAI_COMPLETIONS,
            model=fields.text("model"),
            messages=tuple(Message("user", (prompt,)) for prompt in prompts),
            max_tokens=fields.integer("max_tokens", least=0),
            temperature=fields.number("temperature"),
            top_p=fields.number("top_p", most=1.0),
            stop=parse_stop_sequences(fields),
            seed=fields.integer("seed"),
            choices=choice_count * len(prompts),
            stream=bool(fields.flag("stream")),
            stream_usage=stream_usage,
            user=fields.text("user", ""),
            extra=_drop_disabled_settings(fields.unread_fields()) | extra,
            document=body,
        )

    def answer(self, answer: Answer, request: ChatRequest) -> Json:
        choices = [
            _format_choice(
                n, _choice_text(choice), openai_finish_reason(choice.stop, choice.reason)
            )
            for n, choice in enumerate(answer.choices)
        ]
        data = {**_response_metadata(answer.id, answer.created_s, answer.model), "choices": choices}
        if answer.usage is not None:
            data["usage"] = format_openai_usage(answer.usage)
        return data

    def writer(self, request: ChatRequest) -> CompletionsWriter:
        return CompletionsWriter(request.stream_usage)


class CompletionsWriter(ChatWriter):
    """Writes a streamed completion, with the same final events as a chat stream."""

    def event(self, event: Event) -> bytes:
        if isinstance(event, MediaGenerated):
            event = TextDelta(media_link(event.media), event.choice)
        if isinstance(event, TextDelta):
            return self._encode_choice(_format_choice(event.choice, event.text, None))
        if isinstance(event, ChoiceFinished):
            return self._encode_choice(
                _format_choice(event.choice, "", openai_finish_reason(event.stop, event.reason))
            )
        if isinstance(event, StreamStarted):
            self._head = _response_metadata(event.id, event.created_s, event.model)
        elif isinstance(event, UsageReported):
            self._usage = event.usage
        return b""

    def _encode_choice(self, choice: Json) -> bytes:
        return encode_data_event(orjson.dumps({**self._head, "choices": [choice]}))


def _parse_prompts(fields: FieldReader) -> list[Part]:
    """Parses the prompts, which are strings or lists of token IDs."""
    prompt = fields.any("prompt")
    if prompt is None:
        raise fields.missing("prompt")
    if isinstance(prompt, str) or is_token_list(prompt):
        prompt = [prompt]
    if not isinstance(prompt, list) or not prompt:
        raise fields.invalid_value_error("prompt", "a string or a list of strings", prompt)
    return [_read_prompt(item, fields) for item in prompt]


def _read_prompt(prompt: Any, fields: FieldReader) -> Part:
    if isinstance(prompt, str):
        return Text(prompt)
    if is_token_list(prompt):
        return Opaque(OPENAI_COMPLETIONS, {"type": TOKEN_IDS, "tokens": prompt})
    raise fields.invalid_value_error("prompt", "a string or a list of strings", prompt)


def _drop_disabled_settings(settings: Json) -> Json:
    """Drops disabled settings, which clients send even though they have no effect."""
    return {name: value for name, value in settings.items() if value or name == "logprobs"}


def _response_metadata(response_id: str, created_s: int, model: str) -> Json:
    return {"id": response_id, "object": "text_completion", "created": created_s, "model": model}


def _format_choice(index: int, text: str, finish_reason: str | None) -> Json:
    return {"index": index, "text": text, "logprobs": None, "finish_reason": finish_reason}


def _choice_text(choice: Choice) -> str:
    parts = (Text(media_link(p)) if isinstance(p, Media) else p for p in choice.parts)
    return "".join(part.text for part in parts if isinstance(part, Text))

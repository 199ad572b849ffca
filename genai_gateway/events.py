"""Stream events, and their conversion to and from complete responses.

A *channel* is one run of text within a choice: its text, its reasoning, its refusal, or the
arguments of one tool call. A provider's reader raises ``UpstreamFailed`` if a stream violates its
schema or ends early.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field

from tondo.genai_gateway.citations import WebCitation
from tondo.genai_gateway.conversation import (
    EMPTY_MAPPING,
    Answer,
    Choice,
    Extra,
    Media,
    Part,
    Reasoning,
    Refusal,
    StopReason,
    Text,
    ToolCall,
    Usage,
)


@dataclass(frozen=True, slots=True)
class StreamStarted:
    """The first event in a streamed response."""

    id: str
    model: str
    created_s: int
    usage: Usage | None = None


@dataclass(slots=True)
class TextDelta:
    """A chunk of generated text.

    Treat it as immutable. It is not frozen because one is created per token, and frozen dataclasses
    take three times as long to instantiate.
    """

    text: str
    choice: int = 0


@dataclass(frozen=True, slots=True)
class ReasoningDelta:
    """A chunk of the model's reasoning, or the signature that ends a reasoning block."""

    text: str
    choice: int = 0
    signature: str = ""


@dataclass(frozen=True, slots=True)
class RefusalDelta:
    """A chunk of the model's refusal message."""

    text: str
    choice: int = 0


@dataclass(frozen=True, slots=True)
class MediaGenerated:
    """A whole image or document, or a piece of audio, that the model has generated."""

    media: Media
    choice: int = 0


@dataclass(frozen=True, slots=True)
class ToolStarted:
    """The start of a tool call. ``index`` is its position among the choice's tool calls."""

    index: int
    id: str
    name: str
    choice: int = 0
    extra: Extra = EMPTY_MAPPING


@dataclass(frozen=True, slots=True)
class ToolDelta:
    """A chunk of a tool call's arguments."""

    index: int
    arguments: str
    choice: int = 0


@dataclass(frozen=True, slots=True)
class UnknownEvent:
    """A schema-specific event that the gateway does not interpret."""

    schema: str
    data: dict[str, object]
    choice: int = 0


@dataclass(frozen=True, slots=True)
class CitationEvent:
    """A stream event with a choice's citations. Offsets are relative to the choice's text."""

    pages: tuple[WebCitation, ...]
    choice: int = 0


@dataclass(slots=True)
class NativeEvent:
    """A raw provider event, for clients that use the same schema.

    It follows the events parsed from it. A client receives either the native events or the parsed
    events, never both.
    """

    name: bytes
    data: bytes


@dataclass(frozen=True, slots=True)
class ChoiceFinished:
    """The end of a choice. ``reason`` is the provider's stop reason if ``stop`` is ``other``."""

    stop: StopReason
    choice: int = 0
    stop_sequence: str = ""
    reason: str = ""


@dataclass(frozen=True, slots=True)
class UsageReported:
    """The cumulative token usage reported by the provider."""

    usage: Usage


Event = (
    StreamStarted
    | TextDelta
    | ReasoningDelta
    | RefusalDelta
    | MediaGenerated
    | ToolStarted
    | ToolDelta
    | UnknownEvent
    | CitationEvent
    | NativeEvent
    | ChoiceFinished
    | UsageReported
)

Stream = AsyncIterator[list[Event]]
"""A streamed response: batches of events in arrival order. An empty batch is a keep-alive."""

CONTENT_EVENT_TYPES = (
    TextDelta,
    ReasoningDelta,
    RefusalDelta,
    MediaGenerated,
    ToolStarted,
    ToolDelta,
    UnknownEvent,
)


@dataclass(slots=True)
class _ChoiceBuilder:
    text: list[str] = field(default_factory=list)
    # The media, each with the text that precedes it.
    illustrated: list[Text | Media] = field(default_factory=list)
    reasoning: list[str] = field(default_factory=list)
    signed: list[Reasoning] = field(default_factory=list)
    refusal: list[str] = field(default_factory=list)
    tools: dict[int, tuple[ToolStarted, list[str]]] = field(default_factory=dict)
    finished: ChoiceFinished | None = None

    def complete(self) -> Choice:
        finish_event = self.finished or ChoiceFinished("stop")
        return Choice(
            tuple(self._parts()),
            finish_event.stop,
            finish_event.stop_sequence,
            reason=finish_event.reason,
        )

    def _parts(self) -> Iterator[Part]:
        yield from self.signed
        if self.reasoning:
            yield Reasoning("".join(self.reasoning))
        yield from (p for p in self.illustrated if isinstance(p, Media) or p.text)
        if self.text:
            yield Text("".join(self.text))
        if self.refusal:
            yield Refusal("".join(self.refusal))
        for start_event, arguments in self.tools.values():
            yield ToolCall(start_event.id, start_event.name, "".join(arguments), start_event.extra)


class StreamAccumulator:
    """Accumulates stream events into the equivalent non-streaming response."""

    def __init__(self) -> None:
        self._started = StreamStarted("", "", 0)
        self._choices: dict[int, _ChoiceBuilder] = {}
        self.usage: Usage | None = None

    def add(self, event: Event) -> None:
        """Merges a stream event into the accumulated response."""
        if isinstance(event, TextDelta):
            self._get_choice_builder(event.choice).text.append(event.text)
        elif isinstance(event, StreamStarted):
            self._started, self.usage = event, event.usage
        elif isinstance(event, UsageReported):
            self.usage = event.usage
        elif not isinstance(event, (UnknownEvent, CitationEvent, NativeEvent)):
            self._add_choice_event(event)

    def answer(self) -> Answer:
        """Returns the accumulated response. Unfinished choices default to reason ``stop``."""
        start_event = self._started
        choices = tuple(self._choices[n].complete() for n in sorted(self._choices))
        return Answer(start_event.id, start_event.model, start_event.created_s, choices, self.usage)

    @property
    def finished(self) -> bool:
        """Whether all choices have finished. False if none has started."""
        return bool(self._choices) and all(c.finished for c in self._choices.values())

    def _get_choice_builder(self, index: int) -> _ChoiceBuilder:
        if index not in self._choices:
            self._choices[index] = _ChoiceBuilder()
        return self._choices[index]

    def _add_choice_event(
        self,
        event: ReasoningDelta
        | RefusalDelta
        | MediaGenerated
        | ToolStarted
        | ToolDelta
        | ChoiceFinished,
    ) -> None:
        choice = self._get_choice_builder(event.choice)
        if isinstance(event, ReasoningDelta):
            choice.reasoning.append(event.text)
            if event.signature:
                choice.signed.append(Reasoning("".join(choice.reasoning), event.signature))
                choice.reasoning = []
        elif isinstance(event, RefusalDelta):
            choice.refusal.append(event.text)
        elif isinstance(event, MediaGenerated):
            choice.illustrated += (Text("".join(choice.text)), event.media)
            choice.text = []
        elif isinstance(event, ToolStarted):
            choice.tools[event.index] = (event, [])
        elif isinstance(event, ToolDelta):
            choice.tools[event.index][1].append(event.arguments)
        else:
            choice.finished = event


def response_to_events(response: Answer) -> Iterator[Event]:
    """Yields a complete response as events, for caches and providers that cannot stream."""
    yield StreamStarted(response.id, response.model, response.created_s)
    for choice_index, choice in enumerate(response.choices):
        tool_index = 0
        for part in choice.parts:
            yield from _part_to_events(part, choice_index, tool_index)
            tool_index += isinstance(part, ToolCall)
        yield ChoiceFinished(choice.stop, choice_index, choice.stop_sequence, choice.reason)
    if response.usage is not None:
        yield UsageReported(response.usage)


def _part_to_events(part: Part, choice_index: int, tool_index: int) -> Iterator[Event]:
    if isinstance(part, Text):
        yield TextDelta(part.text, choice_index)
    elif isinstance(part, Reasoning):
        yield ReasoningDelta(part.text, choice_index, part.signature)
    elif isinstance(part, Refusal):
        yield RefusalDelta(part.text, choice_index)
    elif isinstance(part, Media):
        yield MediaGenerated(part, choice_index)
    elif isinstance(part, ToolCall):
        yield ToolStarted(tool_index, part.id, part.name, choice_index, part.extra)
        yield ToolDelta(tool_index, part.arguments, choice_index)

"""Fits the IDs of tool calls and the names of tools to a provider's rules.

A replacement depends only on the original and on what precedes it. It is therefore the same in
every turn and on every replica, which keeps the provider's prompt cache valid.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Container, Mapping
from dataclasses import dataclass, replace
from itertools import count

from tondo.genai_gateway.conversation import (
    Answer,
    ChatRequest,
    Part,
    Tool,
    ToolCall,
    ToolResult,
)
from tondo.genai_gateway.events import ToolStarted

_DIGEST_LENGTH = 9
_UNSAFE_CHARACTERS = re.compile(r"^[^A-Za-z_]+|[^A-Za-z0-9_-]+")


@dataclass(frozen=True, slots=True)
class IdentifierRule:
    """What a provider accepts: a regular expression, and a limit on the length."""

    pattern: str = "(?s).+"
    longest: int = 64

    def fit(self, text: str, taken: Container[str] = ()) -> str:
        """Returns the text if it is valid and not taken, or else a replacement that is."""
        if len(text) <= self.longest and re.fullmatch(self.pattern, text) and text not in taken:
            return text
        # Keep a readable start, because a model chooses a tool by its name.
        prefix = f"{_UNSAFE_CHARACTERS.sub('_', text)[: self.longest - _DIGEST_LENGTH - 1]}_"
        prefix = prefix if self.longest > _DIGEST_LENGTH else ""
        digests = (hashlib.sha256(f"{n} {text}".encode()).hexdigest() for n in count())
        candidates = (prefix + digest[:_DIGEST_LENGTH] for digest in digests)
        return next(candidate for candidate in candidates if candidate not in taken)


TOOL_NAMES = IdentifierRule("[A-Za-z0-9_-]+")
USER_IDS = IdentifierRule()


class CallIds:
    """Gives each tool call of a conversation, in order, a valid and unique ID.

    Some servers number their calls anew in each turn, or give parallel calls one ID. A result
    belongs to the first unanswered call with its ID.
    """

    def __init__(self, rule: IdentifierRule) -> None:
        self._rule = rule
        self._taken: set[str] = set()
        self._calls: dict[str, list[str]] = {}
        self._answered: set[str] = set()

    def call(self, call_id: str) -> str:
        """Returns the ID to send for the next tool call."""
        is_repeated = call_id in self._calls
        new_id = self._rule.fit(
            f"{call_id}_{len(self._taken)}" if is_repeated else call_id, self._taken
        )
        self._taken.add(new_id)
        waiting = [each for each in self._calls.get(call_id, ()) if each not in self._answered]
        self._calls[call_id] = [*waiting, new_id]
        return new_id

    def result(self, call_id: str) -> str:
        """Returns the ID to send for the next tool result."""
        calls = self._calls.get(call_id) or [self._rule.fit(call_id)]
        new_id = next((each for each in calls if each not in self._answered), calls[-1])
        self._answered.add(new_id)
        return new_id


def fit_call_ids(request: ChatRequest, rule: IdentifierRule) -> ChatRequest:
    """Returns the request with IDs that follow the rule. Clients never see these IDs."""
    ids = CallIds(rule)

    def fit(part: Part) -> Part:
        if isinstance(part, ToolCall) and (new_id := ids.call(part.id)) != part.id:
            return replace(part, id=new_id)
        if isinstance(part, ToolResult) and (new_id := ids.result(part.call_id)) != part.call_id:
            return replace(part, call_id=new_id)
        return part

    return request.map_parts(lambda part: (fit(part),))


def fit_tool_names(
    request: ChatRequest, rule: IdentifierRule
) -> tuple[ChatRequest, dict[str, str]]:
    """Returns the request with names that follow the rule, and the client's name for each."""
    names = [tool.name for tool in request.tools if isinstance(tool, Tool)]
    names += [part.name for part in request.parts() if isinstance(part, ToolCall)]
    taken, new_names = set(names), dict[str, str]()
    for name in dict.fromkeys(names):
        if rule.fit(name) != name:
            new_names[name] = rule.fit(name, taken)
            taken.add(new_names[name])
    if not new_names:
        return request, {}
    request = replace(
        request.map_parts(lambda part: (rename_tool(part, new_names),)),
        tools=tuple(rename_tool(tool, new_names) for tool in request.tools),
    )
    if (choice := request.tool_choice) and choice.name in new_names:
        request = replace(request, tool_choice=replace(choice, name=new_names[choice.name]))
    return request, {new_name: name for name, new_name in new_names.items()}


def rename_tool[T](item: T, names: Mapping[str, str]) -> T:
    """Renames a tool, a tool call or the start of one. Anything else is returned unchanged."""
    if isinstance(item, (Tool, ToolCall, ToolStarted)) and item.name in names:
        return replace(item, name=names[item.name])
    return item


def rename_calls(answer: Answer, names: Mapping[str, str]) -> Answer:
    """Renames the tool calls in a response."""
    choices = (
        replace(choice, parts=tuple(rename_tool(part, names) for part in choice.parts))
        for choice in answer.choices
    )
    return replace(answer, choices=tuple(choices)) if names else answer

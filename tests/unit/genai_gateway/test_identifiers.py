"""IDs and names fit a provider's rules, never collide, and stay the same in later turns."""

from __future__ import annotations

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.genai_gateway.gateway_exchange import exchange
from tests.support.genai_gateway.gateway_world import Received, Wire
from tests.support.genai_gateway.strict_providers import PROVIDERS, Reply
from tondo.genai_gateway.conversation import ChatRequest, Tool
from tondo.genai_gateway.providers.identifiers import CallIds, IdentifierRule, fit_tool_names

RULES = st.sampled_from(
    [
        IdentifierRule("[A-Za-z0-9_-]+"),
        IdentifierRule("[A-Za-z_][A-Za-z0-9_.:-]*"),
        IdentifierRule("[A-Za-z0-9]{9}", 9),
        IdentifierRule(longest=40),
    ]
)
TEXTS = st.lists(st.text("a_1.é\n", max_size=3) | st.text("ab", min_size=63, max_size=70))


def follows(rule: IdentifierRule, text: str) -> bool:
    """Whether a provider with this rule accepts a text."""
    return len(text) <= rule.longest and bool(re.fullmatch(rule.pattern, text))


@given(RULES, TEXTS)
def test_each_call_gets_its_own_id_and_its_result(rule: IdentifierRule, texts: list[str]) -> None:
    texts += [rule.fit(text) for text in texts]  # an ID may equal another one's replacement
    ids, earlier_turn = CallIds(rule), CallIds(rule)
    calls = [ids.call(text) for text in texts]
    assert all(follows(rule, each) for each in calls)
    assert len(set(calls)) == len(calls)
    assert [ids.result(text) for text in texts] == calls
    assert [earlier_turn.call(text) for text in texts[:3]] == calls[:3]


@given(RULES, TEXTS)
def test_names_are_reversible(rule: IdentifierRule, texts: list[str]) -> None:
    names = list(dict.fromkeys([*texts, *map(rule.fit, texts)]))
    request, client_names = fit_tool_names(ChatRequest("", "", (), tuple(map(Tool, names))), rule)
    sent = [tool.name for tool in request.tools if isinstance(tool, Tool)]
    assert all(follows(rule, name) for name in sent)
    assert [client_names.get(name, name) for name in sent] == names
    assert {name for name in names if follows(rule, name)} <= set(sent)


@pytest.mark.parametrize("stream", [False, True])
def test_long_namespaces_do_not_collide(stream: bool) -> None:
    function = {"type": "function", "name": "f" * 64}
    tools = [{"type": "namespace", "name": name, "tools": [function]} for name in "ab"]

    async def behave(received: Received, wire: Wire) -> None:
        calls = [("t", tool["name"], dict[str, int]()) for tool in received.json()["tools"]]
        whole, events = PROVIDERS["claude"].write(Reply(calls=calls))
        await (wire.stream(list(events)) if stream else wire.whole(whole))

    body = {"model": "m", "input": "Hi", "tools": tools, "stream": stream}
    (got,), _ = exchange(behave, "responses", body, schema="anthropic")
    output = (got.events()[-1][1]["response"] if stream else got.json())["output"]
    assert [(item["namespace"], item["name"]) for item in output] == [(n, "f" * 64) for n in "ab"]

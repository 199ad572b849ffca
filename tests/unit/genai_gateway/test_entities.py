"""The step that hides names with Presidio. The suite "names" installs Presidio and its model."""

from __future__ import annotations

import pytest

from tests.support.genai_gateway.gateway_exchange import answers, echo
from tests.support.genai_gateway.gateway_world import chat, open_test_gateway
from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.errors import ConfigurationError
from tondo.genai_gateway.guardrails.detector import Finding
from tondo.genai_gateway.guardrails.entities import EntityDetector, exclude_placeholders

MODEL = "en_core_web_sm"
TEXT = "My name is Jane Doe, jane@example.com. Jane Doe knows Peter Smith from Berlin."


def gateway(step: Json) -> Json:
    """A gateway with the echo, which finds names after addresses."""
    return echo({"step": "pii"}, {"step": "entities", **step})


@pytest.mark.parametrize("step", [{"on": ["output"]}, {"kinds": ["email"]}, {"action": "odd"}])
def test_what_the_step_cannot_do(step: Json) -> None:
    """It looks at requests, for names: anything else is a mistake in the configuration."""
    with pytest.raises(ConfigurationError, match=r"policies\.p\.steps"):
        open_test_gateway(gateway(step))


def test_a_model_that_is_not_there() -> None:
    """The gateway does not start without it, and says how to get it; nothing is fetched."""
    with pytest.raises(ConfigurationError, match="not installed") as caught:
        EntityDetector(("person",), "en_no_such_model")
    assert "spacy download" in caught.value.hint


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("Jane Doe", ["Jane Doe"]),
        ("ANONYMIZED_EMAIL_0", []),
        ("ANONYMIZED_EMAIL_0 Jane Doe", ["Jane Doe"]),
        ("Jane (ANONYMIZED2X_PHONE_11) Doe", ["Jane", "Doe"]),
        ("Jane Doe, ANONYMIZED_EMAIL_0", ["Jane Doe"]),
    ],
)
def test_a_name_beside_a_placeholder_is_one(text: str, names: list[str]) -> None:
    """What stands for an address is no part of a name, and takes none along to the model."""
    whole = f"ANONYMIZED_IP_0 {text} ANONYMIZED_IP_1"
    found = Finding("PERSON", 16, 16 + len(text))
    assert [whole[f.start : f.end] for f in exclude_placeholders(found, whole)] == names


@pytest.mark.newest_versions
def test_names_are_hidden_and_come_back() -> None:
    """The model reads placeholders, also on a stream; addresses keep theirs; ids are no names."""
    pytest.importorskip("presidio_analyzer", reason="run make test SUITE=newest")
    call = {"id": "Jane Doe", "type": "function", "function": {"name": "f", "arguments": "{}"}}
    history = [
        {"role": "assistant", "tool_calls": [call]},
        {"role": "tool", "tool_call_id": "Jane Doe", "content": "ok"},
    ]
    bodies = (chat(TEXT), chat(TEXT, stream=True), chat(TEXT))
    bodies[2]["messages"] = [*history, *bodies[2]["messages"]]
    config = gateway({"kinds": ["person", "location"], "model": MODEL})
    whole, stream, after_tools = answers(config, *bodies)
    assert whole.json()["choices"][0]["message"]["content"].endswith(TEXT)
    assert b"ANONYMIZED" not in stream.body
    assert after_tools.status == 200
    detector = EntityDetector(("person", "location"), MODEL)
    seen = [TEXT[f.start : f.end] for f in detector.find(TEXT)]
    assert seen == ["Jane Doe", "Jane Doe", "Peter Smith", "Berlin"]
    assert detector.find("ask ANONYMIZED_EMAIL_0 about it") == []

"""A version is called compatible exactly if it serves every request of the one before."""

from __future__ import annotations

import random
from itertools import product
from typing import Any

import pytest
from jsonschema import Draft202012Validator

from tondo.genai_gateway.errors import BadRequest
from tondo.genai_gateway.prompts.compatibility import breaking_changes
from tondo.genai_gateway.prompts.template import PromptTemplate, read_template

EXAMPLES = {"text": "x", "integer": 1, "number": 1.5, "boolean": True, "json": [1]}
ABSENT = object()


def template(variables: dict[str, Any] | None = None, **fields: Any) -> PromptTemplate:
    text = " ".join(f"{{{{{name}}}}}" for name in variables or ()) or "Hello"
    content = {"model": "m", "messages": [{"role": "user", "content": text}], **fields}
    return read_template("p", 1, {**content, "variables": variables or {}})


def random_variable(generator: random.Random) -> dict[str, Any] | None:
    kind = generator.choice(list(EXAMPLES))
    variable: dict[str, Any] = {"type": kind}
    if generator.random() < 0.4:
        variable["default"] = EXAMPLES[kind]
    elif generator.random() < 0.4:
        variable["feature"] = "v:f"
    if kind == "text" and generator.random() < 0.3:
        variable["longest"] = 5
    return variable if generator.random() < 0.8 else None


def accepts(prompt: PromptTemplate, values: dict[str, Any]) -> bool:
    """Serves a request as the gateway does, with a store that has every feature."""
    variables = {
        name: value for name, value in values.items() if name not in prompt.lookup.entities
    }
    missing = [v for v in prompt.variables if v.feature and v.name not in variables]
    try:
        prompt.check_supplied(variables)
        prompt.fill(variables | {v.name: EXAMPLES[v.type] for v in missing})
    except BadRequest:
        return False
    return not missing or all(key in values for key in prompt.lookup.entities)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(8))
def test_changed_inputs_agree_with_trying_every_request(seed: int) -> None:
    generator, outcomes = random.Random(seed), set[bool]()
    values = [ABSENT, "a longer text", *EXAMPLES.values()]
    requests = [
        {name: v for name, v in zip(("a", "b", "k", "l"), row, strict=True) if v is not ABSENT}
        for row in product(values, values, [ABSENT, 1], [ABSENT, 1])
    ]
    makers = {
        "a": lambda: random_variable(generator),
        "b": lambda: random_variable(generator),
        "keys": lambda: generator.choice([["k"], ["k", "l"]]),
        "open": lambda: generator.random() < 0.5,
    }

    def build(parts: dict[str, Any]) -> PromptTemplate:
        variables = {name: parts[name] for name in "ab" if parts[name]}
        lookup = {"service": "s", "entities": parts["keys"]}
        return template(variables, features=lookup, caller_features=parts["open"])

    for _ in range(100):
        parts = {name: make() for name, make in makers.items()}
        edits = {name: makers[name]() for name in generator.sample(list(makers), 2)}
        old, new = build(parts), build(parts | edits)
        is_broken = any(accepts(old, each) and not accepts(new, each) for each in requests)
        assert bool(breaking_changes(old, new)) == is_broken, (old.source, new.source)
        outcomes.add(is_broken)
    assert outcomes == {True, False}


def responding(schema: dict[str, Any]) -> PromptTemplate:
    output = {"type": "json_schema", "json_schema": {"name": "answer", "schema": schema}}
    return template(settings={"response_format": output})


def test_a_compatible_schema_allows_no_response_that_the_old_one_forbids() -> None:
    generator, passed = random.Random(0), 0
    fields = [{"type": "number"}, {"type": "integer"}, {"enum": ["x"]}, {"enum": ["x", "y"]}]
    responses = [
        {name: value for name, value in zip("ab", row, strict=True) if value is not ABSENT}
        for row in product([ABSENT, 1, 1.5, "x", "y"], repeat=2)
    ]

    def random_schema() -> dict[str, Any]:
        names = generator.choice(["a", "ab"])
        return {
            "description": str(generator.random()),
            "properties": {name: generator.choice(fields) for name in names},
            "required": [name for name in names if generator.random() < 0.5],
            "additionalProperties": generator.random() < 0.5,
        }

    for _ in range(400):
        old, new = random_schema(), random_schema()
        assert not breaking_changes(responding(old), responding(old | {"description": "new"}))
        if not breaking_changes(responding(old), responding(new)):
            passed += 1
            allowed = filter(Draft202012Validator(new).is_valid, responses)
            assert all(map(Draft202012Validator(old).is_valid, allowed)), (old, new)
    assert passed > 20


TOOL = {"type": "function", "function": {"name": "find", "parameters": {"type": "object"}}}
JSON = {"response_format": {"type": "json_object"}}


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        ({}, {"temperature": 0.2, "max_tokens": 9}, ""),
        ({}, JSON, "responds with JSON, instead of text"),
        (JSON, {}, "responds with text, instead of JSON"),
        (JSON, responding({"type": "object"}).settings, ""),
        ({}, {"tools": [TOOL]}, "may call the tool find"),
        ({"tools": [TOOL]}, {}, ""),
        ({"tools": [TOOL]}, {"tools": [TOOL], "tool_choice": "required"}, "tool_choice"),
        ({}, {"n": 2}, "setting n"),
        ({}, {"temperature": "hot"}, "settings are invalid"),
        ({"temperature": "hot"}, JSON, ""),
    ],
)
def test_settings_that_change_the_form_of_responses(old: Any, new: Any, problem: str) -> None:
    problems = breaking_changes(template(settings=old), template(settings=new))
    assert [problem in each for each in problems] == [True] * bool(problem)


def test_a_feature_keeps_its_default() -> None:
    lookup = {"service": "s", "entities": ["k"]}
    old, new = (
        template({"a": {"feature": "v:f", **default}}, features=lookup)
        for default in ({"default": "none"}, {})
    )
    assert "refuses entities without that feature" in breaking_changes(old, new)[0]
    assert not breaking_changes(new, old)

"""Validates responses against the JSON schema in their request."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from typing import Any

import orjson
from jsonschema import Draft202012Validator, validators
from jsonschema.exceptions import SchemaError, ValidationError
from referencing import Registry
from referencing.exceptions import Unresolvable

from tondo.genai_gateway.conversation import Answer, ChatRequest, Json, Text
from tondo.genai_gateway.errors import BadRequest, Blocked
from tondo.genai_gateway.events import ChoiceFinished, Event, TextDelta

_SCHEMA_VIOLATION_HINT = "Retry, relax the schema, or use a model that supports structured output."
# Keywords that cannot be checked if a schema names properties by patterns.
_PATTERN_KEYWORDS = ("patternProperties", "additionalProperties")


# The maximum number of references that are followed per answer; each level may double them.
_MAX_REFERENCES = 10_000


class _ReferenceBudget(threading.local):
    left = 0


_reference_budget = _ReferenceBudget()


def _limit_references(keyword: str) -> Any:
    """Wraps a reference keyword's validator to limit the number of references followed."""
    follow_reference = Draft202012Validator.VALIDATORS[keyword]

    def follow_with_limit(
        validator: Any, reference: Any, instance: Any, schema: Any
    ) -> Iterator[Any]:
        _reference_budget.left -= 1
        if _reference_budget.left < 0:
            raise RecursionError
        yield from follow_reference(validator, reference, instance, schema) or ()

    return follow_with_limit


_Validator = validators.extend(
    Draft202012Validator,
    {keyword: _limit_references(keyword) for keyword in ("$ref", "$dynamicRef")},
)


class SchemaCheck:
    """Validates responses against a JSON schema, skipping tool calls and truncated output."""

    def __init__(self, schema: Json) -> None:
        try:
            Draft202012Validator.check_schema(schema)
        except SchemaError as error:
            raise BadRequest(
                f"the response schema is not a valid JSON schema: {error.message[:200]}",
                "Correct the schema.",
                "response_format",
            ) from None
        # With an empty registry nothing is fetched: clients' schemas may refer to any URL.
        self._validator = _Validator(schema, registry=Registry())
        self._words: dict[int, list[str]] = {}

    @classmethod
    def for_request(cls, request: ChatRequest) -> SchemaCheck | None:
        """Returns the validator for a request, or None if it specifies no output format.

        Regex constraints are ignored, because an untrusted regex could block the event loop for
        hours.
        """
        if request.output is None:
            return None
        return cls(strip_patterns(dict(request.output.schema)))

    def answer(self, answer: Answer) -> Answer:
        """Validates a complete response and returns it. Raises Blocked."""
        for choice in answer.choices:
            if choice.stop == "stop":
                self._require_valid("".join(p.text for p in choice.parts if isinstance(p, Text)))
        return answer

    def validate_event(self, event: Event) -> None:
        """Consumes a stream event. Raises Blocked if a finished choice violates the schema."""
        if isinstance(event, TextDelta):
            self._words.setdefault(event.choice, []).append(event.text)
        elif isinstance(event, ChoiceFinished) and event.stop == "stop":
            self._require_valid("".join(self._words.get(event.choice, [])))

    def is_valid(self, text: str) -> bool:
        """Checks whether a string is JSON that conforms to the schema."""
        try:
            self._require_valid(text)
        except Blocked:
            return False
        return True

    def _require_valid(self, text: str) -> None:
        _reference_budget.left = _MAX_REFERENCES
        try:
            self._validator.validate(orjson.loads(text))
        except orjson.JSONDecodeError:
            raise Blocked(
                "the model's response is not valid JSON", _SCHEMA_VIOLATION_HINT
            ) from None
        except ValidationError as error:
            path = "/".join(map(str, error.absolute_path)) or "the top level"
            raise Blocked(
                f"the model's response violates the schema at {path} ({error.validator})",
                _SCHEMA_VIOLATION_HINT,
            ) from None
        except Unresolvable, RecursionError:
            raise BadRequest(
                "the response schema has an unresolvable reference or too many nested references",
                "Put referenced schemas under $defs.",
                "response_format",
            ) from None


def strip_patterns(schema: Any) -> Any:
    """Recursively strips regex constraints from a schema, including any ``$ref`` targets."""
    if isinstance(schema, list):
        return [strip_patterns(item) for item in schema]
    if not isinstance(schema, dict):
        return schema
    excluded_keywords = {
        "unevaluatedProperties",
        *(_PATTERN_KEYWORDS if "patternProperties" in schema else ()),
    }
    # A property may be called "pattern" too, but then its value is a schema, not a string.
    return {
        name: strip_patterns(value)
        for name, value in schema.items()
        if name not in excluded_keywords and not (name == "pattern" and isinstance(value, str))
    }

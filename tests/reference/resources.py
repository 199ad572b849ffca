"""The page of YAML kinds, from the models that validate them."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, get_args

from pydantic.json_schema import GenerateJsonSchema

from tests.reference.markdown import split_docstring, table
from tondo.app.catalog import specs
from tondo.app.catalog.resources import YAML_KINDS
from tondo.features.durations import duration

_TYPE_NAMES = {"boolean": "true or false", "integer": "whole number", "object": "map"}
_BOUNDS = {"minimum": "≥", "exclusiveMinimum": ">", "maximum": "≤", "exclusiveMaximum": "&lt;"}


class _Schema(GenerateJsonSchema):
    """Defaults are read from the fields, so it does not matter that durations' are left out."""

    ignored_warning_kinds = frozenset({"non-serializable-default", "skipped-choice"})


def sections() -> Iterator[str]:
    """Each kind, followed by its nested fields."""
    for kind in sorted(YAML_KINDS):
        yield from _spec("##", kind, specs.SPEC_TYPES[kind])


def _spec(level: str, title: str, spec: type[specs.Spec]) -> Iterator[str]:
    paragraphs, meanings = split_docstring(spec.__doc__)
    yield f"{level} {title}\n"
    yield from paragraphs
    schemas = spec.model_json_schema(schema_generator=_Schema)["properties"]
    rows = [
        (
            f"`{name}`",
            _type(field, schemas[name]),
            _default(field),
            meanings.get(name, "See above."),
        )
        for name, field in spec.model_fields.items()
    ]
    yield table("", ("field", "type", "default", "meaning"), rows)
    for name, field in spec.model_fields.items():
        for each in _nested(field.annotation):
            if isinstance(each, type) and issubclass(each, specs.Spec):
                yield from _spec("###", f"{title} {name}", each)


def _nested(annotation: Any) -> Iterator[Any]:
    yield annotation
    for argument in get_args(annotation):
        yield from _nested(argument)


def _is_parsed_by(field: Any, parser: Any) -> bool:
    parts = [*field.metadata, *_nested(field.annotation)]
    return any(getattr(each, "func", None) is parser for each in parts)


def _type(field: Any, schema: dict[str, Any]) -> str:
    if _is_parsed_by(field, specs.coerce_duration):
        return "duration"
    return "time" if _is_parsed_by(field, specs.coerce_timestamp) else _describe(schema)


def _describe(schema: dict[str, Any]) -> str:
    if "anyOf" in schema:
        return " or ".join(_describe(e) for e in schema["anyOf"] if e.get("type") != "null")
    if "$ref" in schema:
        return "fields (below)"
    if "enum" in schema:
        return ", ".join(f"`{value}`" for value in schema["enum"])
    if schema["type"] == "array":
        return f"list: {_describe(schema['items'])}"
    values = schema.get("additionalProperties")
    if isinstance(values, dict):
        return f"map to {_describe(values)}"
    bounds = " and ".join(f"{sign} {schema[k]:,g}" for k, sign in _BOUNDS.items() if k in schema)
    return f"{_TYPE_NAMES.get(schema['type'], schema['type'])} {bounds}".strip()


def _default(field: Any) -> str:
    if field.is_required():
        return "required"
    value = field.get_default(call_default_factory=True)
    if value in (None, "", (), {}) or isinstance(value, specs.Spec):
        return ""
    if _is_parsed_by(field, specs.coerce_duration):
        value = duration(value)
    if isinstance(value, str):
        return f"`{value}`"
    return f"`{json.dumps(value, default=lambda spec: spec.model_dump(exclude_defaults=True))}`"

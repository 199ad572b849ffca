"""Prompt templates: messages with typed variables.

Messages may contain ``{{name}}`` placeholders. Expressions, loops and code are not supported, and
substituted values are never interpreted as templates.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Container, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal, get_args

import orjson

from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.errors import BadRequest
from tondo.genai_gateway.reading import FieldReader

VariableType = Literal["text", "number", "float", "integer", "boolean", "json"]
_VARIABLE_PATTERN = re.compile(r"\{\{\s*([A-Za-z_][A-Za-z0-9_]*)\s*\}\}")
PYTHON_TYPES: dict[VariableType, tuple[type, ...]] = {
    "text": (str,),
    "number": (int, float),
    "float": (int, float),
    "integer": (int,),
    "boolean": (bool,),
    "json": (dict, list, str, int, float, bool),
}


@dataclass(frozen=True, slots=True)
class Variable:
    """A prompt variable. With a ``feature``, its value is looked up."""

    name: str
    type: VariableType = "text"
    default: Any = None
    feature: str = ""
    longest: int = 100_000

    def written(self, value: Any) -> str:
        """Formats a value as a string. Raises BadRequest if it is too long or the wrong type."""
        allowed_types = PYTHON_TYPES[self.type]
        if not isinstance(value, allowed_types) or (
            isinstance(value, bool) and bool not in allowed_types
        ):
            raise BadRequest(
                f"variable {self.name} must be {self.type}, not {type(value).__name__}",
                f"Send {self.name} as {self.type}.",
                f"variables.{self.name}",
            )
        if self.type == "float" and isinstance(value, int):  # some clients write 3.0 as 3
            value = float(value)
        text = value if isinstance(value, str) else orjson.dumps(value).decode()
        if len(text) > self.longest:
            raise BadRequest(
                f"variable {self.name} has {len(text):,} characters; the limit is {self.longest:,}",
                "Send a shorter value.",
                f"variables.{self.name}",
            )
        return text


@dataclass(frozen=True, slots=True)
class FeatureLookup:
    """A prompt's feature lookup: the feature service, entity keys and request fields to use."""

    service: str
    entities: tuple[str, ...]
    request: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class PromptTemplate:
    """One version of a prompt; ``digest`` identifies its content.

    With ``needs_current_features``, a request fails if features had to be substituted. Without
    ``caller_features``, it fails if it supplies a feature itself. It acts with the rights of
    its ``project``, or without one, with those of its caller.
    """

    name: str
    version: int
    model: str
    messages: tuple[tuple[str, str], ...]
    variables: tuple[Variable, ...]
    settings: Json
    lookup: FeatureLookup | None = None
    source: Json = field(default_factory=dict)
    needs_current_features: bool = False
    caller_features: bool = False
    project: str = ""

    @property
    def label(self) -> str:
        """The ``NAME@VERSION`` identifier used in the audit log and in evaluations."""
        return f"{self.name}@{self.version}"

    @property
    def digest(self) -> str:
        """The SHA-256 hash of all fields that affect the rendered request."""
        body = (self.model, self.messages, self.variables, self.settings, self.lookup)
        options = ("caller_features",) if self.caller_features else ()
        body_json = orjson.dumps((*body, *options), option=orjson.OPT_SORT_KEYS)
        return hashlib.sha256(body_json).hexdigest()

    @property
    def features(self) -> dict[str, str]:
        """Feature names by variable name, for variables backed by a feature."""
        return {v.name: v.feature for v in self.variables if v.feature}

    @property
    def input_names(self) -> tuple[str, ...]:
        """The accepted input names: variables, entity keys and request fields."""
        keys = (*self.lookup.entities, *self.lookup.request) if self.lookup else ()
        return tuple(dict.fromkeys((*(v.name for v in self.variables), *keys)))

    def check_supplied(self, values: Mapping[str, Any]) -> None:
        """Raises BadRequest if a caller's values would replace a feature without permission."""
        names = [name for name in self.features if values.get(name) is not None]
        if names and not self.caller_features:
            raise BadRequest(
                f"variable {names[0]} of prompt {self.name} comes from the feature store",
                "Remove it from the variables, or set caller_features: true in the prompt or its "
                "adapter.",
                "prompt.variables",
            )

    def fill(self, values: Mapping[str, Any], later: Container[str] = ()) -> Json:
        """Renders a chat request body, leaving the variables in ``later`` empty.

        Raises BadRequest for a variable that is missing, unknown or of the wrong type.
        """
        names = {variable.name for variable in self.variables}
        for name in values:
            if name not in names:
                raise BadRequest(
                    f"prompt {self.name} has no variable {name}",
                    f"Remove the variable. Known variables: {', '.join(sorted(names)) or 'none'}.",
                    f"variables.{name}",
                )
        rendered_values = {
            v.name: "" if v.name in later else v.written(self._resolve_value(v, values))
            for v in self.variables
        }
        messages = [
            {
                "role": role,
                "content": _VARIABLE_PATTERN.sub(lambda match: rendered_values[match[1]], text),
            }
            for role, text in self.messages
        ]
        return {**self.settings, "model": self.model, "messages": messages}

    def _resolve_value(self, variable: Variable, values: Mapping[str, Any]) -> Any:
        value = values.get(variable.name, variable.default)
        if value is None:
            raise BadRequest(
                f"missing variable {variable.name} for prompt {self.name}",
                f"Send {variable.name} as {variable.type}.",
                f"variables.{variable.name}",
            )
        return value


def read_template(name: str, version: int, data: Any) -> PromptTemplate:
    """Parses a template. Raises BadRequest, naming the invalid field."""
    fields = FieldReader(data, f"{name}@{version}")
    variables = tuple(
        _read_variable(variable_name, variable)
        for variable_name, variable in fields.named("variables")
    )
    messages = tuple(map(_read_message, fields.each("messages")))
    template = PromptTemplate(
        name=name,
        version=version,
        model=fields.text("model"),
        messages=messages,
        variables=variables,
        settings=fields.mapping("settings", {}),
        lookup=_read_lookup(fields.inner("features", {})),
        source=data,
        caller_features=bool(fields.flag("caller_features")),
        project=prompt_project(name),
    )
    fields.done()
    _validate_template(template)
    return template


def prompt_project(name: str) -> str:
    """Returns the project part of a prompt name, or an empty string for a shared prompt."""
    return name.rpartition("/")[0]


def _validate_template(template: PromptTemplate) -> None:
    name, version = template.name, template.version
    used_names = {name for _, text in template.messages for name in _VARIABLE_PATTERN.findall(text)}
    declared_names = {variable.name for variable in template.variables}
    if used_names != declared_names:
        mismatches = ", ".join(sorted(used_names ^ declared_names))
        raise BadRequest(
            f"prompt {name}@{version} has undeclared or unused variables: {mismatches}",
            "Declare exactly the variables that the prompt's messages use.",
            "variables",
        )
    if template.features and template.lookup is None:
        raise BadRequest(
            f"prompt {name}@{version} uses features but specifies no feature service",
            "Add features: {service: NAME, entities: [KEY]}.",
            "features",
        )


def _read_lookup(fields: FieldReader) -> FeatureLookup | None:
    if not fields.data:
        return None
    lookup = FeatureLookup(
        fields.text("service"), tuple(fields.items("entities")), tuple(fields.items("request", []))
    )
    fields.done()
    return lookup


def _read_variable(name: str, fields: FieldReader) -> Variable:
    kind = fields.text("type", "text")
    if kind not in get_args(VariableType):
        raise fields.invalid_value_error("type", ", ".join(get_args(VariableType)), kind)
    variable = Variable(
        name,
        kind,  # type: ignore[arg-type]
        fields.any("default"),
        fields.text("feature", ""),
        fields.integer("longest", least=1) or 100_000,
    )
    fields.done()
    return variable


def _read_message(fields: FieldReader) -> tuple[str, str]:
    role = fields.text("role")
    if role not in ("system", "developer", "user", "assistant"):
        raise fields.invalid_value_error("role", "system, developer, user or assistant", role)
    return role, fields.text("content")

"""Finds the changes in a prompt version that would break the callers of another."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Set
from typing import Any

from tondo.genai_gateway.conversation import ChatRequest, Tool
from tondo.genai_gateway.errors import BadRequest
from tondo.genai_gateway.prompts.template import PYTHON_TYPES, PromptTemplate, Variable
from tondo.genai_gateway.surfaces.chat import ChatSurface

_ANNOTATIONS = frozenset({"title", "description", "examples", "default", "$comment", "$schema"})
_NAMED_SCHEMAS = ("properties", "$defs", "definitions")
_FORMAT_NAMES = {None: "text", "json": "JSON", "schema": "JSON with a schema"}


def breaking_changes(old: PromptTemplate, new: PromptTemplate) -> list[str]:
    """Describes how ``new`` refuses requests that ``old`` accepts, or responds in another form."""
    try:
        new_request = read_settings(new)
    except BadRequest as error:
        return [f"its settings are invalid: {error.what}"]
    try:
        old_request = read_settings(old)
    except BadRequest:  # it refuses every request, so it has no callers to break
        return []
    return [*_input_changes(old, new), *_output_changes(old_request, new_request)]


def read_settings(template: PromptTemplate) -> ChatRequest:
    """Returns a template's request with empty variables. Raises BadRequest if it is invalid."""
    return ChatSurface().read(template.fill({}, later=template.input_names))


def _input_changes(old: PromptTemplate, new: PromptTemplate) -> Iterator[str]:
    # The smallest requests: with keys for the features, or with the features themselves.
    supplied = [set[str](), *([set(old.features)] if old.caller_features else [])]
    requests = [names | _required_names(old, names) for names in supplied]
    for name in sorted({n for names in requests for n in _required_names(new, names) - names}):
        yield f"it requires {name}, which callers need not send now"
    old_variables, new_variables = ({v.name: v for v in each.variables} for each in (old, new))
    accepted_names = _accepted_names(new)
    for name in sorted(_accepted_names(old)):
        if name not in accepted_names:
            yield f"it refuses {name}, which callers may send now"
        elif variable := new_variables.get(name):
            # A key that is no variable may have any type.
            yield from _value_changes(old_variables.get(name, Variable(name, "json")), variable)
    for name in sorted(old.features.keys() & new.features.keys()):
        if _has_default(old_variables[name]) and not _has_default(new_variables[name]):
            yield f"it has no default for {name}, so it refuses entities without that feature"


def _required_names(template: PromptTemplate, sent: Set[str]) -> set[str]:
    names = {v.name for v in template.variables if not v.feature and not _has_default(v)}
    if template.lookup and template.features.keys() - sent:
        names.update(template.lookup.entities, template.lookup.request)
    return names


def _accepted_names(template: PromptTemplate) -> set[str]:
    return set(template.input_names).difference(
        () if template.caller_features else template.features
    )


def _has_default(variable: Variable) -> bool:
    try:
        variable.written(variable.default)
    except BadRequest:
        return False
    return True


def _value_changes(old: Variable, new: Variable) -> Iterator[str]:
    if not set(PYTHON_TYPES[old.type]) <= set(PYTHON_TYPES[new.type]):
        yield f"{new.name} must be {new.type}, but may be {old.type} now"
    elif new.longest < old.longest:
        yield f"{new.name} is limited to {new.longest:,} characters, instead of {old.longest:,}"


def _output_changes(old: ChatRequest, new: ChatRequest) -> Iterator[str]:
    old_kind, new_kind = (each.output.kind if each.output else None for each in (old, new))
    if old_kind != new_kind and (old_kind, new_kind) != ("json", "schema"):
        yield f"it responds with {_FORMAT_NAMES[new_kind]}, instead of {_FORMAT_NAMES[old_kind]}"
    elif old.output and new.output:
        yield from _schema_changes(old.output.schema, new.output.schema, "response")
    old_tools = {tool.name: tool for tool in old.tools if isinstance(tool, Tool)}
    for tool in (each for each in new.tools if isinstance(each, Tool)):
        if tool.name in old_tools:
            yield from _schema_changes(old_tools[tool.name].parameters, tool.parameters, tool.name)
        else:
            yield f"it may call the tool {tool.name}, which callers do not know"
    old_form, new_form = _response_form(old), _response_form(new)
    for setting in old_form:
        if old_form[setting] != new_form[setting]:
            yield f"its setting {setting} changes the form of the response"


def _response_form(request: ChatRequest) -> dict[str, object]:
    choice = request.tool_choice
    return {
        "n": request.choices,
        "stream": request.stream,
        "tool_choice": choice if choice and choice.mode not in ("auto", "none") else None,
        "response_format": request.extra.get("response_format"),
    }


def _schema_changes(old: Any, new: Any, path: str) -> Iterator[str]:
    """Describes what the ``old`` JSON schema promises and ``new`` does not. It may promise more."""
    if isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for old_item, new_item in zip(old, new, strict=True):
            yield from _schema_changes(old_item, new_item, path)
    elif isinstance(old, Mapping) and isinstance(new, Mapping):
        for keyword in sorted(old.keys() - _ANNOTATIONS):
            yield from _keyword_changes(keyword, old[keyword], new.get(keyword), path)
        if old.get("additionalProperties", True) is not True:
            for name in sorted({*new.get("properties", ())} - {*old.get("properties", ())}):
                yield f"{path}.{name} is new, and the current schema allows no other fields"
    elif old != new and old is not True:
        yield f"the schema of {path} has changed"


def _keyword_changes(keyword: str, old: Any, new: Any, path: str) -> Iterator[str]:
    if keyword in _NAMED_SCHEMAS and isinstance(old, Mapping) and isinstance(new or {}, Mapping):
        for name, schema in old.items():
            if name in (new or {}):
                yield from _schema_changes(schema, new[name], f"{path}.{name}")
            else:
                yield f"{path}.{name} is gone"
    elif keyword == "required":
        for name in _as_list(old):
            if name not in _as_list(new):
                yield f"{path}.{name} may be missing"
    elif keyword in ("enum", "type"):
        allowed = _as_list(old) + ["integer"] * (keyword == "type" and "number" in _as_list(old))
        if any(value not in allowed for value in _as_list(new)) or new is None:
            yield f"the {keyword} of {path} is {new or 'open'}, instead of {old}"
    elif isinstance(old, (Mapping, list)) and keyword not in ("const", "not", "if"):
        yield from _schema_changes(old, new, path)
    elif old != new and (keyword, old) != ("additionalProperties", True):
        yield f"{keyword} of {path} has changed"


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]

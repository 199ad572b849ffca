"""Reads prompts and JSON schemas from YAML or JSON files."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import yaml

from tondo.app.errors import BadInput
from tondo.features.values.yaml_text import (
    read_yaml_text,
    unquoted_to_json,
    unquoted_to_strings,
    yaml_source,
)

_STRING_KEYS = frozenset({"stop", "name", "title", "description", "required", "pattern", "user"})
"""Request settings and JSON schema keywords whose values are strings."""


def read_prompt(file: Path) -> Any:
    """Parses a prompt file, converting defaults to their declared types. Raises BadInput."""
    prompt = _read_yaml(file)
    if not isinstance(prompt, dict):
        return unquoted_to_strings(prompt)
    variables = prompt.get("variables")
    for variable in variables.values() if isinstance(variables, dict) else ():
        if isinstance(variable, dict):
            typed_fields = ["longest"] if _is_text_variable(variable) else ["longest", "default"]
            variable |= {
                name: unquoted_to_json(variable[name]) for name in typed_fields if name in variable
            }
    for name in prompt.keys() & {"settings", "caller_features"}:
        prompt[name] = _resolve_scalars(prompt[name])
    return unquoted_to_strings(prompt)


def read_schema(file: Path) -> Any:
    """Reads a JSON schema from a YAML or JSON file. Raises BadInput if it is unreadable."""
    return _resolve_scalars(_read_yaml(file))


def _is_text_variable(variable: dict[str, Any]) -> bool:
    return variable.get("type") in (None, "text")


def _resolve_scalars(data: Any) -> Any:
    """Resolves YAML scalars: ``enum: [yes, no]`` holds strings, but ``strict: yes`` is a bool."""
    if isinstance(data, list):
        return [_resolve_scalars(item) for item in data]
    if not isinstance(data, dict):
        return unquoted_to_json(data)
    has_strings = data.get("type") not in ("boolean", "integer", "number")
    string_keys = _STRING_KEYS | ({"enum", "const", "default"} if has_strings else set())
    return {
        key: unquoted_to_strings(value)
        if key in string_keys and not isinstance(value, dict)
        else _resolve_scalars(value)
        for key, value in data.items()
    }


def _read_yaml(file: Path) -> Any:
    try:
        return read_yaml_text(yaml_source(file))
    except (OSError, UnicodeDecodeError, yaml.YAMLError) as error:
        raise BadInput(f"{file} cannot be read: {error}", "Pass a YAML or JSON file.") from None

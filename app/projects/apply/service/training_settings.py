"""Parses training settings from ``--set`` options and schedules."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import yaml

from tondo.app.errors import BadInput
from tondo.features.durations import SECOND, Duration, duration, parse_duration_or_zero
from tondo.features.values.checks import duration_hint, is_round_in_another_unit
from tondo.features.values.yaml_text import parse_unquoted, read_yaml_text, unquoted_to_strings

_STRING_SETTINGS = ("baselines", "without")
"""Settings whose values are always parsed as strings, even if they look like numbers."""
_TEXT_SETTINGS = ("prompt", "system", "start_from")
"""Templates and references, whose braces, colons, quotes and @ must not be read as YAML."""
_INTEGER_SETTINGS = ("rounds", "early_stopping", "report_every", "seed")


def parse_training_settings(raw_values: Mapping[str, str]) -> dict[str, Any]:
    """Parses values into numbers, booleans or strings. Raises BadInput for an invalid value."""
    return {name: _parse_setting(name, text) for name, text in raw_values.items()}


def _parse_setting(name: str, text: str) -> Any:
    if name == "start_from" and text in ("None", "null"):
        return ""
    if name in _TEXT_SETTINGS:
        return text
    try:
        value = read_yaml_text(text)
    except yaml.YAMLError as error:
        raise BadInput(f"invalid setting value: {error}", "Put the value in quotes.") from None
    if name in _STRING_SETTINGS:
        return unquoted_to_strings(value)
    if not text.strip():
        raise BadInput(f"the setting {name} has no value", f"Use {name}=VALUE, or omit it.")
    value = parse_unquoted(value)
    if name in _INTEGER_SETTINGS and isinstance(value, float) and not value.is_integer():
        raise BadInput(
            f"invalid setting {name}={text}: expected an integer",
            f"Use an integer, such as {name}=100.",
        )
    return _parse_half_life(value) if name == "half_life" and value else value


def _parse_half_life(value: Any) -> Any:
    if isinstance(value, str):
        return Duration(parse_duration_or_zero(value))
    if type(value) is int and (0 < value < SECOND or is_round_in_another_unit(value)):
        raise BadInput(
            f"half_life={value} has no unit, so it is read as microseconds ({duration(value)})",
            duration_hint(value, as_text=True),
        )
    return value

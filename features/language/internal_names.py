"""The names that ``flatten`` gives to the aggregations inside expressions, such as ``ratio#1``."""

from __future__ import annotations

_SEPARATOR = "#"


def is_internal(name: str) -> bool:
    """Whether ``flatten`` made up this name."""
    return _SEPARATOR in name


def public_name(name: str) -> str:
    """Returns the name of the feature that contains an aggregation, for use in messages."""
    return name.partition(_SEPARATOR)[0]


def describe_name(name: str) -> str:
    """Formats one of an expression's ``names()`` for a message."""
    is_nested = name.startswith("@") and is_internal(name)
    return "an aggregation" if is_nested else repr(name.removeprefix("@"))


def internal_name(feature: str, number: int) -> str:
    """Returns the name of a feature's aggregation with this number."""
    return f"{feature}{_SEPARATOR}{number}"

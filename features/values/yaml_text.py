"""Parses user-written YAML without YAML 1.1's implicit conversions.

PyYAML reads ``NO`` as false, ``010`` as 8, ``1.10`` as 1.1 and ``12:30`` as 750, and lets the last
duplicate key win. Here such values stay strings until their field's type is known, keys are always
strings, and a duplicate key is an error.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable
from datetime import date, datetime
from typing import Any, cast

import yaml

_TAG_PREFIX = "tag:yaml.org,2002:"
_INTEGER_PATTERN = re.compile(r"[-+]?[0-9]+")
_EXPONENT_PATTERN = re.compile(r"[-+]?([0-9]+\.?[0-9]*|\.[0-9]+)[eE][-+]?[0-9]+")


class UnquotedScalar(str):
    """An unquoted scalar's original string, with its parsed value in ``meaning``."""

    meaning: bool | float | datetime


def read_yaml_text(text: str) -> Any:
    """Parses one YAML document. Raises YAMLError."""
    return yaml.load(text, StrictYamlLoader)


def parse_unquoted(
    data: Any, predicate: Callable[[UnquotedScalar], bool] = lambda value: True
) -> Any:
    """Replaces the unquoted scalars that ``predicate`` selects with their parsed values."""
    return _map_unquoted(data, lambda value: value.meaning if predicate(value) else value)


def unquoted_to_strings(data: Any) -> Any:
    """Replaces unquoted scalars with plain strings."""
    return _map_unquoted(data, str)


def unquoted_to_json(data: Any) -> Any:
    """Converts an untyped field's unquoted scalars to JSON values. Timestamps remain strings."""
    return unquoted_to_strings(
        parse_unquoted(data, lambda value: not isinstance(value.meaning, datetime))
    )


def _map_unquoted(data: Any, convert: Callable[[UnquotedScalar], Any]) -> Any:
    if isinstance(data, dict):
        return {key: _map_unquoted(value, convert) for key, value in data.items()}
    if isinstance(data, list):
        return [_map_unquoted(value, convert) for value in data]
    return convert(data) if isinstance(data, UnquotedScalar) else data


class StrictYamlLoader(yaml.SafeLoader):
    """A safe YAML loader that defers ambiguous conversions and rejects conflicting keys."""

    def compose_scalar_node(self, anchor: Any) -> yaml.ScalarNode:
        """Composes a scalar node. Raises YAMLError for an unknown tag.

        PyYAML drops a bare ``!``, which would turn the condition ``! expired`` into its opposite.
        """
        tag = cast("Any", self).peek_event().tag
        node = super().compose_scalar_node(anchor)
        if tag is not None and tag not in self.yaml_constructors:
            raise _yaml_error("a value that starts with ! is read as a tag; put it in quotes", node)
        if tag == f"{_TAG_PREFIX}null" and node.value.lower() not in ("", "~", "null"):
            raise _tag_mismatch_error(node)
        return node

    def construct_document(self, node: yaml.Node) -> Any:
        """Constructs a document. Raises YAMLError for conflicting duplicate keys."""
        self._check_keys(node, set())
        return super().construct_document(node)

    def construct_object(self, node: yaml.Node, deep: bool = False) -> Any:
        """Constructs a node's value, or an ``UnquotedScalar`` if the conversion would be lossy."""
        try:
            value = self._construct_value(node, deep)
            return value.decode() if isinstance(value, bytes) else value  # no field holds bytes
        except (AttributeError, LookupError, TypeError, ValueError):
            # PyYAML assumes that a value fits its tag, which `!!bool y` does not.
            raise _tag_mismatch_error(node) from None

    def _construct_value(self, node: yaml.Node, deep: bool) -> Any:
        if not isinstance(node, yaml.ScalarNode) or node.style:
            return super().construct_object(node, deep)
        text, kind = str(node.value), node.tag.removeprefix(_TAG_PREFIX)
        if kind == "value" or (kind in ("int", "float") and ":" in text):
            return text
        if kind in ("str", "int") and _INTEGER_PATTERN.fullmatch(text):
            return (
                int(text)
                if kind == "int" and str(int(text)) == text
                else _unquoted_scalar(text, int(text))
            )
        if kind == "str":
            return (
                _unquoted_scalar(text, float(text)) if _EXPONENT_PATTERN.fullmatch(text) else text
            )
        try:
            value = super().construct_object(node, deep)
        except ValueError:  # it only looks like a date or a number, such as 2025-02-30
            return text
        if isinstance(value, bytes):
            return value
        if isinstance(value, date) and not isinstance(value, datetime):
            return text
        is_exact = str(value).lower() == text.lower() and not isinstance(value, datetime)
        return value if value is None or is_exact else _unquoted_scalar(text, value)

    def construct_mapping(self, node: yaml.Node, deep: bool = False) -> dict[Hashable, Any]:
        """Builds a mapping whose keys are strings, exactly as written."""
        if not isinstance(node, yaml.MappingNode):
            raise _tag_mismatch_error(node)
        self.flatten_mapping(node)
        return {
            self._key_string(key): self.construct_object(value, deep) for key, value in node.value
        }

    def _key_string(self, node: yaml.Node) -> str:
        if not isinstance(node, yaml.ScalarNode):
            raise _yaml_error("a key must be a name, not a list or a mapping", node)
        return str(node.value)

    def _check_keys(self, node: yaml.Node, ancestor_ids: set[int]) -> None:
        """Rejects conflicting keys. Runs before merges (``<<``), whose keys may be overridden."""
        if id(node) in ancestor_ids:
            raise _yaml_error("an alias refers to the value that contains it", node)
        if isinstance(node, yaml.ScalarNode):
            return
        children = node.value
        if isinstance(node, yaml.MappingNode):
            nodes_by_key: dict[str, yaml.Node] = {}
            for key, value in node.value:
                first_value = nodes_by_key.setdefault(self._key_string(key), value)
                if key.value != "<<" and not _nodes_equal(first_value, value):
                    line = first_value.start_mark.line + 1
                    raise _yaml_error(
                        f"duplicate key {key.value!r} (first set on line {line})", key
                    )
            children = [value for _, value in node.value]
        for child in children:
            self._check_keys(child, ancestor_ids | {id(node)})


def _nodes_equal(node: yaml.Node, other: yaml.Node) -> bool:
    are_scalars = isinstance(node, yaml.ScalarNode) and isinstance(other, yaml.ScalarNode)
    return node is other or (are_scalars and (node.tag, node.value) == (other.tag, other.value))


def _unquoted_scalar(text: str, parsed_value: bool | float | datetime) -> UnquotedScalar:
    value = UnquotedScalar(text)
    value.meaning = parsed_value
    return value


def _tag_mismatch_error(node: yaml.Node) -> yaml.YAMLError:
    tag = node.tag.replace(_TAG_PREFIX, "!!")
    return _yaml_error(f"this value is not a valid {tag}; correct it, or remove the tag", node)


def _yaml_error(problem: str, node: yaml.Node) -> yaml.YAMLError:
    return yaml.constructor.ConstructorError(None, None, problem, node.start_mark)

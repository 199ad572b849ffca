"""Parses YAML within limits, and Tondo's own files without YAML 1.1's implicit conversions.

PyYAML reads ``NO`` as false, ``010`` as 8, ``1.10`` as 1.1 and ``12:30`` as 750, and lets the last
duplicate key win. Here such values stay strings until their field's type is known, keys are always
strings, and a duplicate key is an error.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable
from datetime import date, datetime
from pathlib import Path
from typing import Any, NamedTuple, cast

import yaml

MAX_CHARACTERS, MAX_VALUES, MAX_DEPTH = 4_000_000, 200_000, 100
"""The limits of one file. An alias counts as a copy of its value, and keys count as values."""
_TAG_PREFIX = "tag:yaml.org,2002:"
_INTEGER_PATTERN = re.compile(r"[-+]?[0-9]+")
_EXPONENT_PATTERN = re.compile(r"[-+]?([0-9]+\.?[0-9]*|\.[0-9]+)[eE][-+]?[0-9]+")


class UnquotedScalar(str):
    """An unquoted scalar's original string, with its parsed value in ``meaning``."""

    meaning: bool | float | datetime


class YamlTooLarge(yaml.MarkedYAMLError):
    """The YAML exceeds a limit of size or nesting."""


def yaml_source(file: Path) -> str:
    """Returns a file's text, or only as much of it as a loader needs to refuse it."""
    with file.open(encoding="utf-8") as stream:
        return stream.read(MAX_CHARACTERS + 1)


def read_foreign_yaml(text: str | bytes) -> Any:
    """Parses a document of another tool, such as Helm or MLflow, as YAML 1.1. Raises YAMLError."""
    return yaml.load(text, _BoundedLoader)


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


class _Extent(NamedTuple):
    values: int
    characters: int
    levels: int


class _BoundedLoader(yaml.SafeLoader):
    """A safe loader that stops at the first value past a limit, before any alias is expanded."""

    def __init__(self, text: str | bytes) -> None:
        if len(text) > MAX_CHARACTERS:
            raise YamlTooLarge(problem=f"it has more than {MAX_CHARACTERS:,} characters")
        super().__init__(text)
        self._values = self._characters = self._depth = self._deepest = 0
        self._extents: dict[str, _Extent] = {}

    def fetch_more_tokens(self) -> Any:
        """Scans on. PyYAML's scanner does not check its numbers, as in ``"\\UFFFFFFFF"``."""
        try:
            return cast("Any", super()).fetch_more_tokens()
        except OverflowError, ValueError:
            mark = cast("Any", self).get_mark()
            raise yaml.MarkedYAMLError(problem="a number is too large", problem_mark=mark) from None

    def compose_node(self, parent: yaml.Node | None, index: yaml.Node | int | None) -> yaml.Node:
        """Composes a node, and records for an anchor how much each alias of it will add."""
        event = cast("Any", self).peek_event()
        if isinstance(event, yaml.AliasEvent):
            node = super().compose_node(parent, index)
            assert event.anchor is not None
            if node.end_mark is None:
                raise _yaml_error("an alias refers to the value that contains it", node)
            self._count(self._extents[event.anchor], event.start_mark)
            return node
        values, characters, deepest = self._values, self._characters, self._deepest
        self._deepest = self._depth
        is_scalar = isinstance(event, yaml.ScalarEvent)
        own = _Extent(1, len(event.value), 0) if is_scalar else _Extent(1, 0, 1)
        self._count(own, event.start_mark)
        self._depth += 1
        node = super().compose_node(parent, index)
        self._depth -= 1
        if event.anchor is not None:
            self._extents[event.anchor] = _Extent(
                self._values - values, self._characters - characters, self._deepest - self._depth
            )
        self._deepest = max(self._deepest, deepest)
        return node

    def compose_scalar_node(self, anchor: Any) -> yaml.ScalarNode:
        """Composes a scalar node. JSON escapes an emoji as two halves, which PyYAML keeps apart."""
        node = super().compose_scalar_node(anchor)
        try:
            node.value = node.value.encode("utf-16", "surrogatepass").decode("utf-16")
        except UnicodeDecodeError:
            raise _yaml_error("an escape stands for half a character", node) from None
        return node

    def _count(self, extent: _Extent, mark: Any) -> None:
        self._values += extent.values
        self._characters += extent.characters
        self._deepest = max(self._deepest, self._depth + extent.levels)
        for count, limit, unit in (
            (self._values, MAX_VALUES, "values"),
            (self._characters, MAX_CHARACTERS, "characters"),
            (self._deepest, MAX_DEPTH, "levels of nesting"),
        ):
            if count > limit:
                aliases = ", once its aliases are expanded" if self._extents else ""
                problem = f"it has more than {limit:,} {unit}{aliases}"
                raise YamlTooLarge(problem=problem, problem_mark=mark)

    def construct_object(self, node: yaml.Node, deep: bool = False) -> Any:
        """Constructs a node's value. Raises YAMLError if it does not fit its tag."""
        try:
            return self._construct_value(node, deep)
        except ArithmeticError, AttributeError, LookupError, TypeError, ValueError:
            # PyYAML assumes that a value fits its tag, which `!!bool y` does not.
            raise _tag_mismatch_error(node) from None

    def _construct_value(self, node: yaml.Node, deep: bool) -> Any:
        return super().construct_object(node, deep)


class StrictYamlLoader(_BoundedLoader):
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
        self._check_keys(node)
        return super().construct_document(node)

    def _construct_value(self, node: yaml.Node, deep: bool) -> Any:
        """Constructs a node's value, or an ``UnquotedScalar`` if the conversion would be lossy."""
        if not isinstance(node, yaml.ScalarNode) or node.style or node.tag.endswith(":binary"):
            value = super()._construct_value(node, deep)
            return value.decode() if isinstance(value, bytes) else value  # no field holds bytes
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
            value = super()._construct_value(node, deep)
        except ValueError:  # it only looks like a date or a number, such as 2025-02-30
            return text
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

    def _check_keys(self, node: yaml.Node) -> None:
        """Rejects conflicting keys. Runs before merges (``<<``), whose keys may be overridden."""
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
            self._check_keys(child)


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

"""Parses JSON from clients, providers and files, checking limits, types and unknown fields."""

from __future__ import annotations

from typing import Any

import orjson

from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.errors import BadRequest, TooLarge

MAX_CONTAINERS, MAX_VALUES, MAX_DEPTH = 500_000, 2_000_000, 100
_CHUNK_BYTES = 64 * 1024
_NOT_STRUCTURE = bytes(set(range(256)) - set(b'{}[],"'))
# A hundred times the largest context window: higher counts are errors.
_MAX_TOKENS = 10**8
_MISSING: Any = object()


def parse_object(body: bytes) -> Json:
    """Parses a JSON body. Raises BadRequest if it is invalid, or TooLarge."""
    if len(body) > 2 * MAX_CONTAINERS:
        _check_size(_structure(body))
    try:
        data = orjson.loads(body)
    except orjson.JSONDecodeError as error:
        raise BadRequest(
            f"the body is not valid JSON: {error}", "Send a UTF-8 encoded JSON object."
        ) from None
    if not isinstance(data, dict):
        raise BadRequest("the body must be a JSON object", "Send a JSON object as the body.")
    if body.count(b"{") + body.count(b"[") > MAX_DEPTH and _exceeds_depth(data, MAX_DEPTH):
        raise BadRequest(
            f"the body is nested more than {MAX_DEPTH} levels deep", "Flatten the data."
        )
    return data


def _exceeds_depth(data: object, limit: int) -> bool:
    nodes: list[Any] = [data]
    for _ in range(limit):
        nodes = [
            child
            for node in nodes
            for child in (node.values() if isinstance(node, dict) else node)
            if isinstance(child, (dict, list))
        ]
        if not nodes:
            return False
    return True


def _check_size(structure: bytes) -> None:
    """Runs before the parser, for which ``{},`` would take thirty times its size in memory."""
    brackets = structure.replace(b",", b"")
    if len(brackets) > 2 * MAX_CONTAINERS or len(structure) - len(brackets) >= MAX_VALUES:
        raise TooLarge(
            f"the body has more than {MAX_CONTAINERS:,} objects and arrays, "
            f"or more than {MAX_VALUES:,} values",
            "Split it into several requests.",
        )


def _structure(body: bytes) -> bytes:
    """Returns the brackets and commas that are outside strings."""
    marks = body.replace(b"\\\\", b"").replace(b'\\"', b"").translate(None, _NOT_STRUCTURE)
    pieces, in_string = [], 0
    for start in range(0, len(marks), _CHUNK_BYTES):
        parts = marks[start : start + _CHUNK_BYTES].split(b'"')
        pieces.append(b"".join(parts[in_string::2]))
        in_string = (in_string + len(parts) - 1) % 2
    return b"".join(pieces)


def read_token_count(data: Any, *path: str) -> int:
    """Returns the token count at a nested key path, or 0 if it is missing or out of range."""
    for name in path:
        data = data.get(name) if isinstance(data, dict) else None
    is_valid = isinstance(data, (int, float)) and 0 <= data <= _MAX_TOKENS
    return int(data) if is_valid else 0


def _scalar_value(text: str) -> Any:
    """Returns the boolean or numeric value of an unquoted YAML scalar like ``yes`` or ``1e3``."""
    return getattr(text, "meaning", text)


class FieldReader:
    """Reads typed fields from a JSON object. ``unread_fields()`` returns the unread fields.

    Methods raise BadRequest if a value has the wrong type. Null values are treated as missing. For
    methods that accept a ``default``, omitting it makes the field required.
    """

    __slots__ = ("_unread", "data", "where")

    def __init__(self, data: Any, path: str = "") -> None:
        if not isinstance(data, dict):
            raise BadRequest(f"{path or 'the body'} must be an object", "", path)
        self.data = data
        # YAML 1.1 parses the unquoted key `on` as the boolean true.
        self._unread = {"on" if name is True else name: value for name, value in data.items()}
        self.where = path

    def text(self, name: str, default: str | None = None) -> str:
        """Reads a string field."""
        return str(self._pop_typed_value(name, str, "a string", default))

    def optional_text(self, name: str) -> str | None:
        """Reads a string field. Returns None if it is missing or empty."""
        value: str | None = self._pop_typed_value(name, str, "a string", "") or None
        return value

    def flag(self, name: str) -> bool | None:
        """Reads an optional boolean field."""
        value = self._unread.pop(name, None)
        if isinstance(value, str):
            value = _scalar_value(value)
        if value is not None and not isinstance(value, bool):
            raise self.invalid_value_error(name, "true or false", value)
        return value

    def integer(self, name: str, least: int | None = None, most: int | None = None) -> int | None:
        """Reads an optional integer field and checks its inclusive bounds."""
        value = self._unread.pop(name, None)
        if value is None:
            return None
        if isinstance(value, str):
            value = _scalar_value(value)
        if isinstance(value, bool) or not isinstance(value, int):
            raise self.invalid_value_error(name, "an integer", value)
        if least is not None and value < least:
            raise self.invalid_value_error(name, f"at least {least}", value)
        if most is not None and value > most:
            raise self.invalid_value_error(name, f"at most {most}", value)
        return value

    def number(self, name: str, least: float = 0.0, most: float = float("inf")) -> float | None:
        """Reads an optional numeric field and checks its inclusive bounds."""
        value = self._unread.pop(name, None)
        if value is None:
            return None
        if isinstance(value, str):
            value = _scalar_value(value)
        if isinstance(value, bool) or not isinstance(value, (int, float)):
            raise self.invalid_value_error(name, "a number", value)
        if not least <= value <= most:
            raise self.invalid_value_error(name, f"between {least:g} and {most:g}", value)
        return value

    def items(self, name: str, default: list[Any] | None = _MISSING) -> list[Any]:
        """Reads a list field."""
        fallback = None if default is _MISSING else (default or [])
        value: list[Any] = self._pop_typed_value(name, list, "a list", fallback)
        return value

    def mapping(self, name: str, default: Json | None = None) -> Json:
        """Reads an object field as a dict."""
        value: Json = self._pop_typed_value(name, dict, "an object", default)
        return value

    def inner(self, name: str, default: Json | None = None) -> FieldReader:
        """Returns a reader for a nested object."""
        return FieldReader(self.mapping(name, default), self.place(name))

    def each(self, name: str, default: list[Any] | None = _MISSING) -> list[FieldReader]:
        """Returns a reader for each object in a list field."""
        path = self.place(name)
        return [
            FieldReader(data, f"{path}[{n}]") for n, data in enumerate(self.items(name, default))
        ]

    def named(self, name: str) -> list[tuple[str, FieldReader]]:
        """Returns a ``(key, reader)`` pair for each entry in an optional mapping of objects."""
        path = self.place(name)
        objects = self.mapping(name, {})
        return [(key, FieldReader(data, f"{path}.{key}")) for key, data in objects.items()]

    def any(self, name: str) -> Any:
        """Reads an optional field of any type."""
        return self._unread.pop(name, None)

    def unread_fields(self) -> Json:
        """Returns the non-null fields that have not been read."""
        return {name: value for name, value in self._unread.items() if value is not None}

    def done(self) -> None:
        """Rejects unknown fields by raising BadRequest if any field is still unread."""
        for name in self.unread_fields():
            path = self.place(name)
            raise BadRequest(f"{path} is not a known field", f"Remove {path}.", path)

    def place(self, name: str) -> str:
        """Returns a field's dotted path, for use in error messages."""
        return f"{self.where}.{name}" if self.where else name

    def invalid_value_error(self, name: str, expected: str, value: object) -> BadRequest:
        """Returns the error to raise when a field has an invalid value."""
        path = self.place(name)
        text = f"{value!r}"
        text = text if len(text) <= 40 else f"{type(value).__name__} {text[:40]}…"
        return BadRequest(f"{path} must be {expected}, not {text}", f"Correct {path}.", path)

    def missing(self, name: str) -> BadRequest:
        """Returns the error to raise when a required field is missing."""
        path = self.place(name)
        return BadRequest(f"{path} is missing", f"Add {path}.", path)

    def _pop_typed_value(self, name: str, kind: type, expected: str, default: Any) -> Any:
        value = self._unread.pop(name, None)
        if value is None:
            if default is None:
                raise self.missing(name)
            return default
        if not isinstance(value, kind):
            raise self.invalid_value_error(name, expected, value)
        return value

"""Scans every string in a raw request or response body, including unknown fields.

The parsed parts are visited first, and their results are reused for the raw body. In a request,
only schema keywords in their expected fields, identifiers that were already checked, and media
bytes are exempt.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Any

from tondo.genai_gateway.conversation import ChatRequest, Json, Media
from tondo.genai_gateway.format_mappings import parse_image_link, split_data_url
from tondo.genai_gateway.guardrails.schema_keywords import (
    ARGUMENT_FIELDS,
    DATA_FIELDS,
    KEYWORD_FIELDS,
    MEDIA_FIELDS,
    REQUEST_FIELDS,
    REQUEST_IDENTIFIER_FIELDS,
    REQUEST_KEYWORDS,
    RESPONSE_IDENTIFIER_FIELDS,
)
from tondo.genai_gateway.guardrails.visitor import (
    MAX_FINDING_LENGTH,
    Visitor,
    is_media_url,
    transform_json_text,
    visit_request,
    walk_json,
)

# Some steps scan only these fields, so a string seen in another field must be scanned again.
_CONVERSATION_FIELDS = ("messages", "input", "instructions")
_KEYWORD_PATTERN = re.compile(r"[a-z_]{0,40}")
_CIPHERTEXT_PATTERN = re.compile(r"[A-Za-z0-9+/=_-]{64,}")
# Excludes underscores, so that placeholders do not match.
_BASE64_PATTERN = re.compile(r"[A-Za-z0-9+/]{36,}={0,2}")
# Smaller numbers have too few digits for personal data.
_MIN_SCANNED_NUMBER = 10**8


class CachingVisitor(Visitor):
    """A visitor that caches its results to avoid rescanning repeated strings."""

    def __init__(self, inner: Visitor) -> None:
        self._inner = inner
        self._texts: dict[str, str] = {}
        self._names: set[str] = set()
        self._conversation_strings: set[str] = set()

    def text(self, text: str, place: str) -> str:
        if place.startswith(_CONVERSATION_FIELDS):
            self._conversation_strings.add(text)
        replacement = self._texts[text] = self._inner.text(text, place)
        return replacement

    def name(self, text: str, place: str) -> str:
        self._names.add(text)
        return self._inner.name(text, place)

    def check_boundary(self, before: str, after: str, place: str) -> None:
        self._inner.check_boundary(before, after, place)

    def unread(self, what: str, place: str) -> None:
        self._inner.unread(what, place)

    def again(self, text: str, place: str = "extra") -> str:
        """Returns a string's replacement, scanning the string only if no cached result applies."""
        replacement = self._texts.get(text)
        if replacement is None or (
            place in _CONVERSATION_FIELDS and text not in self._conversation_strings
        ):
            return self.text(text, place)
        return replacement

    def seen(self, text: str) -> str:
        """Returns a string's cached replacement, or the string itself. Never scans."""
        return self._texts.get(text, text)

    def is_known_identifier(self, text: str) -> bool:
        """Returns whether a string was already checked as an identifier."""
        return text in self._names


def redact_request(request: ChatRequest, visitor: Visitor) -> ChatRequest:
    """Redacts a request and its raw body before they are sent to the model. Raises Blocked."""
    caching_visitor = CachingVisitor(visitor)
    redacted_request = visit_request(request, caching_visitor)
    if not request.document:
        return redacted_request
    media = {part.data for part in redacted_request.parts() if isinstance(part, Media)}
    document: Json = {}
    for name, value in request.document.items():
        path = name if name in REQUEST_FIELDS else "request.extra"
        document |= _FieldRedactor(caching_visitor, media, path).fields({name: value})
    return replace(redacted_request, document=document)


class _FieldRedactor:
    """Redacts one request field. ``media`` holds the base64 data of the parsed media parts."""

    def __init__(self, visitor: CachingVisitor, media: Collection[str], path: str) -> None:
        self._visitor = visitor
        self._media = media
        self._path = path

    def fields(self, data: Json) -> Json:
        """Redacts the keys and values of a JSON object."""
        return {
            name if name in REQUEST_FIELDS or name in DATA_FIELDS else self._scan(name): (
                self._redact_field(name, value)
            )
            for name, value in data.items()
        }

    def _scan(self, text: str) -> str:
        return self._visitor.again(text, self._path)

    def _redact_field(self, name: str, value: Any) -> Any:
        if name == "logprobs" and isinstance(value, list):
            # An earlier response's logprobs would reveal redacted text token by token.
            return []
        if name not in REQUEST_FIELDS or (name == "input" and isinstance(value, dict)):
            return walk_json(value, self._scan)
        return self._redact_value(name, value)

    def _redact_value(self, name: str, value: Any) -> Any:
        if isinstance(value, str):
            return self._redact_string(name, value)
        if isinstance(value, dict):
            return self.fields(value)
        if isinstance(value, list):
            return self._redact_items(name, value)
        if isinstance(value, (int, float)) and abs(value) >= _MIN_SCANNED_NUMBER:
            self._visitor.name(str(int(value)), self._path)
        return value

    def _redact_items(self, name: str, items: list[Any]) -> list[Any]:
        """Redacts list items, and checks for findings that span adjacent text parts."""
        redacted_items = [self._redact_value(name, item) for item in items]
        preceding_text = ""
        for item in redacted_items:
            text = item.get("text") if isinstance(item, dict) else None
            if preceding_text and isinstance(text, str):
                self._visitor.check_boundary(preceding_text, text, self._path)
            preceding_text = (
                (preceding_text + text)[-MAX_FINDING_LENGTH:] if isinstance(text, str) else ""
            )
        return redacted_items

    def _redact_string(self, name: str, text: str) -> str:
        if name in KEYWORD_FIELDS and text in REQUEST_KEYWORDS:
            return text
        if name in REQUEST_IDENTIFIER_FIELDS and self._visitor.is_known_identifier(text):
            return text
        if name in MEDIA_FIELDS and self._is_media(text):
            return text
        if name == "text" and (image := parse_image_link(text)) and image.data in self._media:
            return text
        if name == "encrypted_content" and _CIPHERTEXT_PATTERN.fullmatch(text):
            return self._visitor.name(text, self._path)
        if name == "arguments":
            return transform_json_text(text, self._scan)
        return self._scan(text)

    def _is_media(self, text: str) -> bool:
        if is_media_url(text):
            return True
        url_parts = split_data_url(text)
        return (url_parts[1] if url_parts else text) in self._media


def filter_document(document: Mapping[str, Any], visitor: CachingVisitor) -> Json:
    """Applies a visitor to a raw response body and removes its log probabilities.

    Log probabilities would reveal redacted text token by token.
    """
    return {
        name if _KEYWORD_PATTERN.fullmatch(name) else visitor.again(name): _filter_value(
            name, value, visitor
        )
        for name, value in document.items()
    }


def _filter_value(name: str, value: Any, visitor: CachingVisitor) -> Any:
    if isinstance(value, str):
        return _filter_string(name, value, visitor)
    if name in DATA_FIELDS or (name in ARGUMENT_FIELDS and isinstance(value, dict)):
        return walk_json(value, visitor.again)
    if name == "logprobs" and isinstance(value, (dict, list)):
        return [] if isinstance(value, list) else None
    if isinstance(value, dict):
        return filter_document(value, visitor)
    if isinstance(value, list):
        return [_filter_value("", item, visitor) for item in value]
    if isinstance(value, (int, float)) and abs(value) >= _MIN_SCANNED_NUMBER:
        digits = str(int(value))
        replacement = visitor.seen(digits)
        return value if replacement == digits else replacement
    return value


def _filter_string(name: str, text: str, visitor: CachingVisitor) -> str:
    if name in REQUEST_IDENTIFIER_FIELDS and visitor.is_known_identifier(text):
        return visitor.name(text, "answer")
    if name in RESPONSE_IDENTIFIER_FIELDS:
        return (
            text if _KEYWORD_PATTERN.fullmatch(text) else visitor.name(visitor.seen(text), "answer")
        )
    if name in ARGUMENT_FIELDS and visitor.seen(text) == text:
        return transform_json_text(text, visitor.again)
    return text if _is_base64_media(name, text) else visitor.again(text)


def _is_base64_media(name: str, text: str) -> bool:
    """Checks whether a string is a base64-encoded image, audio clip or document."""
    url_parts = split_data_url(text)
    if url_parts is None and name != "data":
        return False
    return _BASE64_PATTERN.fullmatch(url_parts[1] if url_parts else text) is not None

"""Converts web citations between provider schemas.

OpenAI attaches a citation to a character range, Anthropic to a whole block.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

from tondo.genai_gateway.conversation import EMPTY_MAPPING, Extra, Json

_CITATION_FIELDS = ("annotations", "citations")


@dataclass(frozen=True, slots=True)
class WebCitation:
    """A citation of a web page, attached to the character range [start, end)."""

    url: str
    title: str
    start: int
    end: int

    def after(self, length: int) -> WebCitation:
        """Returns this citation with its range shifted right by ``length`` characters."""
        return replace(self, start=self.start + length, end=self.end + length)

    def annotation(self) -> Json:
        """Returns the citation in OpenAI's Responses format."""
        span = {"start_index": self.start, "end_index": self.end}
        return {"type": "url_citation", "url": self.url, "title": self.title, **span}

    def to_chat_annotation(self) -> Json:
        """Returns the citation in OpenAI's Chat Completions format."""
        data = self.annotation()
        return {"type": data.pop("type"), "url_citation": data}

    def citation(self) -> Json:
        """Returns the citation in Anthropic's format. The empty index marks it as translated."""
        page = {"url": self.url, "title": self.title, "cited_text": "", "encrypted_index": ""}
        return {"type": "web_search_result_location", **page}


def parse_citations(extra: Extra, length: int) -> Iterator[WebCitation]:
    """Yields the web citations in a text part's extra fields. ``length`` is the text length."""
    for data in _object_list(extra, "citations"):
        if url := data.get("url") or data.get("source"):
            yield WebCitation(str(url), str(data.get("title") or ""), 0, length)
    for data in _object_list(extra, "annotations"):
        citation = data.get("url_citation") or data
        if data.get("type") == "url_citation" and isinstance(citation, dict) and "url" in citation:
            start, end = (
                _index(citation.get(f"{name}_index"), length) for name in ("start", "end")
            )
            yield WebCitation(str(citation["url"]), str(citation.get("title") or ""), start, end)


def strip_citations(extra: Extra) -> Extra:
    """Removes citations from extra fields, since other models do not accept them as input."""
    if not any(name in extra for name in _CITATION_FIELDS):
        return extra
    return {
        name: value for name, value in extra.items() if name not in _CITATION_FIELDS
    } or EMPTY_MAPPING


def has_translated_citations(extra: Extra) -> bool:
    """Checks for citations translated by the gateway, which Anthropic would reject."""
    return any(data.get("encrypted_index") == "" for data in _object_list(extra, "citations"))


def _object_list(extra: Extra, name: str) -> list[Json]:
    """Returns the objects in a list field, ignoring malformed values."""
    value = extra.get(name)
    return [each for each in value if isinstance(each, dict)] if isinstance(value, list) else []


def _index(value: object, length: int) -> int:
    return max(0, min(value, length)) if isinstance(value, int) else 0

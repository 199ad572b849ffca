"""A bounded in-memory response cache and its cache keys.

Routes with ``cache_by: wording`` ignore superficial differences such as greetings and extra
whitespace. Everything else must match exactly. Embedding similarity is not a safe alternative: it
rates "did the buyer sue the seller" and "did the seller sue the buyer" as more similar than most
paraphrases (docs/reference/gateway.md).
"""

from __future__ import annotations

import hashlib
import re
from collections import OrderedDict
from dataclasses import dataclass, replace
from typing import Any

import orjson

from tondo.genai_gateway.clock import SECOND, Clock
from tondo.genai_gateway.conversation import Answer, Extra, Json, Message, Text
from tondo.genai_gateway.exchange import Exchange

_IGNORED_FIELDS = frozenset({"user", "stream", "stream_options"})
_NO_PLACEHOLDERS: tuple[tuple[str, str], ...] = ()
# Texts with quotes, lists, code or colons must match exactly.
_VERBATIM_TEXT_PATTERN = re.compile(r"[\"'`“”‘’«»\n\t{}<>:](?![a-z]{1,2}\b)")
# "Hello, …" is a greeting, "hello world" is not: only a greeting with punctuation is removed.
_OPENING_PHRASE_PATTERN = re.compile(
    r"(?:(?i:hi|hello|hey|good (?:morning|evening|afternoon))(?: there)?[,.!] ?"
    r"|(?i:please),? (?=[a-z])"
    r"|(?i:can|could|would) you (?:please )?(?:tell me|explain)(?: to me)?,? )+"
)
# Only after a question: "good night, thank you" may be a text to translate.
_CLOSING_PHRASE_PATTERN = re.compile(
    r"(?:(?<=[,.!?]) *(?i:please|thanks(?: a lot)?|thank you(?: very much)?)[,.!?]*)+\Z"
)
_QUESTION_PATTERN = re.compile(
    r"(?:what|who|whose|which|where|when|why|how|is|are|do|does|did|can|could|will|would|should|"
    r"has|have)\b"
)
_CONTRACTIONS = {"what's": "what is", "who's": "who is", "where's": "where is", "how's": "how is"}


@dataclass(frozen=True, slots=True)
class CacheKey:
    """The key of a cached response, scoped to a project.

    ``digest`` is a hash of the route, its policy, the redacted request and the placeholder values.
    Requests that differ only in redacted personal data therefore have different keys.
    """

    project: str
    digest: str

    @classmethod
    def of(cls, exchange: Exchange) -> CacheKey:
        """Returns the cache key for an exchange that has passed its input guardrails."""
        # Extra fields, such as log probabilities, may differ between complete and streamed answers.
        stream = exchange.request.stream and bool(exchange.request.extra)
        request = replace(exchange.request, stream=stream, stream_usage=False, user="")
        if exchange.route.cache_by == "wording":
            request = replace(request, messages=tuple(map(_normalize_message, request.messages)))
            request = replace(request, document=_normalize_document(request.document))
        request = replace(request, document=_strip_irrelevant_fields(request.document))
        policy = exchange.report.policy if exchange.report else ""
        placeholders = exchange.vault.placeholder_pairs() if exchange.vault else _NO_PLACEHOLDERS
        models = [target.model for target in exchange.route.targets]  # with adapters' versions
        parts = (exchange.route.name, models, policy, placeholders, request)
        key_bytes = orjson.dumps(parts, default=_json_default, option=orjson.OPT_SORT_KEYS)
        return cls(exchange.caller.project, hashlib.sha256(key_bytes).hexdigest())


@dataclass(frozen=True, slots=True)
class _CacheEntry:
    answer: Answer
    size: int
    put_at: int
    expires_at: int


class MemoryCache:
    """An in-memory LRU cache of model responses."""

    def __init__(self, clock: Clock, most_bytes: int = 64 * 1024 * 1024) -> None:
        self._clock = clock
        self._max_bytes = most_bytes
        self._entries: OrderedDict[CacheKey, _CacheEntry] = OrderedDict()
        self._size_bytes = 0

    def get(self, key: CacheKey, oldest: int) -> Answer | None:
        """Returns the cached response, or None if it is missing or expired.

        Responses stored before ``oldest`` (UTC microseconds) are ignored.
        """
        entry = self._entries.get(key)
        if entry is None or entry.put_at < oldest:
            return None
        if entry.expires_at <= self._clock.now():
            self.remove(key)
            return None
        self._entries.move_to_end(key)
        return entry.answer

    def put(self, key: CacheKey, answer: Answer, ttl_s: int) -> None:
        """Stores a response for ``ttl_s`` seconds, unless it exceeds a quarter of the cache."""
        self.remove(key)
        size = len(orjson.dumps(answer, default=_json_default)) + 200
        if size > self._max_bytes // 4:
            return
        now = self._clock.now()
        self._entries[key] = _CacheEntry(answer, size, now, now + ttl_s * SECOND)
        self._size_bytes += size
        while self._size_bytes > self._max_bytes:
            self.remove(next(iter(self._entries)))

    def remove(self, key: CacheKey) -> None:
        """Removes a cached response, if present."""
        entry = self._entries.pop(key, None)
        if entry is not None:
            self._size_bytes -= entry.size


def _normalize_message(message: Message) -> Message:
    """Normalizes the wording of a user message. Other messages are returned unchanged."""
    if message.role != "user":
        return message
    parts = [
        replace(p, text=normalize_wording(p.text)) if isinstance(p, Text) else p
        for p in message.parts
    ]
    return replace(message, parts=tuple(parts))


def _normalize_document(document: Extra) -> Extra:
    """Normalizes the wording of the user messages in a raw request body."""
    normalized_body = dict(document)
    for name in ("messages", "input"):
        conversation = document.get(name)
        if isinstance(conversation, str):
            normalized_body[name] = normalize_wording(conversation)
        elif isinstance(conversation, list):
            normalized_body[name] = [_normalize_turn(turn) for turn in conversation]
    return normalized_body


def _normalize_turn(turn: Json) -> Json:
    content = turn.get("content")
    if turn.get("role") != "user" or not content:
        return turn
    if isinstance(content, str):
        return {**turn, "content": normalize_wording(content)}
    parts = ({**p, "text": normalize_wording(p["text"])} if "text" in p else p for p in content)
    return {**turn, "content": list(parts)}


def _strip_irrelevant_fields(document: Extra) -> Json:
    """Returns a request body without its user IDs and streaming options."""
    body = {name: value for name, value in document.items() if name not in _IGNORED_FIELDS}
    if isinstance(body.get("metadata"), dict):
        body["metadata"] = {n: v for n, v in body["metadata"].items() if n != "user_id"}
    return {name: value for name, value in body.items() if value not in (None, {})}


def _json_default(value: Any) -> Any:
    if isinstance(value, (frozenset, set)):
        return sorted(value)
    return dict(value)


def normalize_wording(text: str) -> str:
    """Normalizes a user message for use in a cache key.

    Strips greetings, polite phrases, extra whitespace and a question's trailing punctuation. Case
    is preserved except for the first letter, because ``US`` and ``us`` differ in meaning.
    """
    if _VERBATIM_TEXT_PATTERN.search(text):
        return text
    normalized_text = " ".join(text.split())
    opening_match = _OPENING_PHRASE_PATTERN.match(normalized_text)
    normalized_text = normalized_text[opening_match.end() :] if opening_match else normalized_text
    if not normalized_text:
        return text
    first_word, _, rest = normalized_text.partition(" ")
    if first_word[1:].islower() or len(first_word) == 1:
        first_word = first_word.lower()
    normalized_text = f"{_CONTRACTIONS.get(first_word, first_word)} {rest}".rstrip()
    return (
        _CLOSING_PHRASE_PATTERN.sub("", normalized_text).rstrip("?., ")
        if _QUESTION_PATTERN.match(normalized_text)
        else normalized_text
    )

"""Replaces sensitive values with placeholders in requests and restores them in responses.

A placeholder such as ``ANONYMIZED_EMAIL_0`` is one word, which models copy faithfully and which
needs no escapes in JSON. Placeholders are numbered by first occurrence in the conversation, so a
value maps to the same placeholder in every turn.
"""

from __future__ import annotations

import hmac
import re
from collections import Counter
from collections.abc import Callable

import orjson

PLACEHOLDER_PREFIX = "ANONYMIZED"


class Vault:
    """Maps one request's redacted values to placeholders and back.

    ``prefix`` is the placeholder prefix. It must not occur in the conversation itself.
    """

    def __init__(self, prefix: str = PLACEHOLDER_PREFIX) -> None:
        self._mark = prefix
        self._placeholders: dict[tuple[str, str], str] = {}
        self._values: dict[str, str] = {}
        self._counts: Counter[str] = Counter()
        self._cached_pattern: re.Pattern[str] | None = None
        self._max_length = 0

    @classmethod
    def for_text(cls, text: str) -> Vault:
        """Creates a vault whose placeholders do not collide with anything in ``text``."""
        prefix, number = PLACEHOLDER_PREFIX, 1
        while prefix in text:
            number += 1
            prefix = f"{PLACEHOLDER_PREFIX}{number}X"
        return cls(prefix)

    def __len__(self) -> int:
        return len(self._values)

    def placeholder_for(self, kind: str, value: str) -> str:
        """Returns a value's placeholder, creating it on first use."""
        placeholder = self._placeholders.get((kind, value))
        if placeholder is None:
            placeholder = f"{self._mark}_{kind}_{self._counts[kind]}"
            self._counts[kind] += 1
            self._cached_pattern = None
            self._placeholders[kind, value] = placeholder
            self._values[placeholder] = value
            self._max_length = max(self._max_length, len(placeholder))
        return placeholder

    def restore(self, text: str) -> str:
        """Replaces placeholders with their values. Unknown placeholders are left unchanged."""
        if self._mark not in text or not self._values:
            return text
        return self._placeholder_pattern().sub(lambda m: self._values[m[0]], text)

    def restore_json(self, text: str) -> str:
        """Replaces placeholders in a JSON string with their escaped values."""
        if self._mark not in text or not self._values:
            return text
        return self._placeholder_pattern().sub(
            lambda m: orjson.dumps(self._values[m[0]]).decode()[1:-1], text
        )

    def partial_match_start(self, text: str) -> int:
        """Returns the index where a partial placeholder may start, or ``len(text)``."""
        start = text.find(PLACEHOLDER_PREFIX[0], max(0, len(text) - self._max_length))
        while start >= 0:
            tail = text[start:]
            if any(name.startswith(tail) for name in self._values):
                return start
            start = text.find(PLACEHOLDER_PREFIX[0], start + 1)
        return len(text)

    def placeholder_pairs(self) -> tuple[tuple[str, str], ...]:
        """Returns the (placeholder, value) pairs, for use in cache keys."""
        return tuple(self._values.items())

    def _placeholder_pattern(self) -> re.Pattern[str]:
        """Returns a regex that matches this vault's placeholders unless a digit follows."""
        if self._cached_pattern is None:
            names = sorted(self._values, key=len, reverse=True)
            self._cached_pattern = re.compile(f"(?:{'|'.join(names)})(?!\\d)")
        return self._cached_pattern


class Pseudonyms(Vault):
    """Gives a value the same placeholder in every request, and no other value that placeholder.

    Embeddings need this, because they are compared across requests. With numbered placeholders, a
    text's vector would depend on its batch, and texts about different people would be equal.
    The hash is keyed, or a provider could find a phone number by trying them all.
    """

    def __init__(self, key: bytes) -> None:
        super().__init__()
        self._key = key

    def placeholder_for(self, kind: str, value: str) -> str:
        digest = hmac.digest(self._key, value.encode("utf-8", "surrogatepass"), "sha256")
        # Letters, because a later step could take digits for a phone number.
        letters = "".join(chr(ord("a") + byte % 26) for byte in digest[:10])
        return f"{self._mark}_{kind}_{letters}"


class PlaceholderRestorer:
    """Restores placeholders in streamed text, buffering any that are split across chunks."""

    __slots__ = ("_buffer", "_restore", "_vault")

    def __init__(self, vault: Vault, is_json: bool = False) -> None:
        self._vault = vault
        self._buffer = ""
        self._restore: Callable[[str], str] = vault.restore_json if is_json else vault.restore

    def feed(self, text: str) -> str:
        """Consumes a chunk and returns the restored text that is ready to send."""
        text = self._buffer + text
        split_index = self._vault.partial_match_start(text)
        self._buffer = text[split_index:]
        return self._restore(text[:split_index])

    def end(self) -> str:
        """Flushes the buffer and returns the remaining restored text."""
        remaining_text, self._buffer = self._restore(self._buffer), ""
        return remaining_text

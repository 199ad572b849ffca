"""Distinguishes a key from longer keys that contain it: ``user-77`` from ``user-770``."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from typing import Any

from tondo.features.erasures.pattern_search import PatternSet


class KeyMatch(IntEnum):
    """The result of searching bytes for a key. For a file, the strongest match wins."""

    NONE = 0
    OTHER = 1
    """The key occurs only as part of other keys."""
    UNSURE = 2
    KEY = 3


class KeyMatcher:
    """Searches bytes for any encoding of the keys, ignoring matches inside known longer keys."""

    def __init__(self, encodings: Sequence[bytes], longer_keys: Iterable[bytes] = ()) -> None:
        self._longer_keys = set(longer_keys)
        self.patterns = PatternSet(encodings)
        self._spans = defaultdict[bytes, set[tuple[int, int]]](set)
        for longer_key in self._longer_keys:
            for offset, encoding in self.patterns.find(longer_key):
                self._spans[encoding].add((offset, len(longer_key)))

    def match(self, data: Any, *, is_value: bool = False) -> KeyMatch:
        """Searches ``data`` for the key. Set ``is_value`` for a decoded value, not a raw file."""
        result = KeyMatch.NONE
        for _, match in self.iter_matches(data, is_value=is_value):
            result = max(result, match)
            if result is KeyMatch.KEY:
                break
        return result

    def iter_matches(
        self, data: Any, *, is_value: bool = False
    ) -> Iterator[tuple[bytes, KeyMatch]]:
        """Yields the encoding and the kind of match for each occurrence in ``data``."""
        for start, encoding in self.patterns.find(data):
            spans = self._spans.get(encoding, ())
            candidates = ((start - offset, start - offset + size) for offset, size in spans)
            longer_key_spans = [
                (a, b) for a, b in candidates if a >= 0 and data[a:b] in self._longer_keys
            ]
            # In a file, the key and the start of the next value can spell a longer key.
            if any(is_value or _is_delimited(data, *span) for span in longer_key_spans):
                yield encoding, KeyMatch.OTHER
                continue
            end = start + len(encoding)
            is_inside_word = (
                data[max(start - 1, 0) : start].isalnum() or data[end : end + 1].isalnum()
            )
            is_ambiguous = (longer_key_spans or is_inside_word) and not _is_delimited(
                data, start, end
            )
            yield encoding, KeyMatch.UNSURE if is_ambiguous else KeyMatch.KEY


def _is_delimited(data: Any, start: int, end: int) -> bool:
    """Checks whether a span is quoted or length-prefixed, as in msgpack, Avro or Parquet."""
    prefix, size = data[max(start - 4, 0) : start], end - start
    if prefix.endswith(b'"') and data[end : end + 2].lstrip(b"\\").startswith(b'"'):
        return True
    length_prefixes = [size.to_bytes(4, "big"), size.to_bytes(4, "little")]
    if size < 64:
        length_prefixes += [bytes([2 * size]), bytes([0xA0 + size] if size < 32 else [0xD9, size])]
    return bool(prefix.endswith(tuple(length_prefixes)))

"""Detects blocked phrases, ignoring case and whitespace differences."""

from __future__ import annotations

import re
from collections.abc import Iterable

from tondo.genai_gateway.guardrails.detector import Detector, Finding, remove_overlaps

_MAX_SPACES = 4


class PhraseDetector(Detector):
    """Matches phrases on word boundaries, ignoring case and whitespace differences."""

    def __init__(self, phrases: Iterable[str]) -> None:
        word_lists = [phrase.split() for phrase in phrases]
        self.longest = max(
            sum(map(len, phrase)) + _MAX_SPACES * (len(phrase) - 1) for phrase in word_lists
        )
        self._patterns_by_phrase = {
            _normalize(" ".join(phrase)): _compile_phrase(phrase) for phrase in word_lists
        }
        self._prefixes = {p[:n] for p in self._patterns_by_phrase for n in range(len(p) + 1)}
        start_patterns = sorted({_prefix_regex(phrase) for phrase in self._patterns_by_phrase})
        self._start_pattern = re.compile("|".join(start_patterns), re.IGNORECASE)

    def find(self, text: str) -> list[Finding]:
        # A search for substrings quickly excludes most phrases.
        folded_text = _normalize(text)
        candidates = [
            pattern for phrase, pattern in self._patterns_by_phrase.items() if phrase in folded_text
        ]
        matches = [match for expression in candidates for match in expression.finditer(text)]
        return remove_overlaps([Finding("PHRASE", *match.span()) for match in matches])

    def partial_match_start(self, text: str) -> int:
        # A complete phrase at the end counts too: it may be part of a longer word.
        start = max(0, len(text) - self.longest - 1)
        partial_starts = (
            n for n in range(start, len(text)) if _normalize(text[n:]) in self._prefixes
        )
        return next(partial_starts, len(text))

    def can_skip(self, text: str) -> bool:
        return self._start_pattern.search(text) is None


def _normalize(text: str) -> str:
    """Case-folds a string and collapses its whitespace."""
    # Only the Turkish İ folds into two characters; regular expressions match it as an i.
    return " ".join(text.casefold().replace("i\u0307", "i").split())


def _prefix_regex(phrase: str) -> str:
    """Returns a regex that matches the start of a phrase.

    It matches the first two characters, or only the first character at the end of the input.
    """
    left_boundary = r"(?<![A-Za-z0-9])" if phrase[0].isascii() and phrase[0].isalnum() else ""
    second_char = re.escape(phrase[1]) if phrase[1:].strip() and phrase[1] != " " else r"[\s\S]"
    return rf"{left_boundary}{re.escape(phrase[0])}(?:{second_char}|\Z)"


def _compile_phrase(words: list[str]) -> re.Pattern[str]:
    """Compiles a case-insensitive regex for a phrase, with ASCII word boundaries."""
    first_char, last_char = words[0][0], words[-1][-1]
    left_boundary = r"(?<![A-Za-z0-9])" if first_char.isascii() and first_char.isalnum() else ""
    right_boundary = r"(?![A-Za-z0-9])" if last_char.isascii() and last_char.isalnum() else ""
    phrase = rf"\s{{1,{_MAX_SPACES}}}".join(map(re.escape, words))
    return re.compile(f"{left_boundary}{phrase}{right_boundary}", re.IGNORECASE)

"""Search queries: matching, ranking and spelling correction."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from difflib import get_close_matches

_WORD_PATTERN = re.compile(r"[^\W_]+")
_RANKED_COLUMNS = ("name", "labels", "about", "made_of")


@dataclass(frozen=True, slots=True)
class SearchQuery:
    """A search query. Its words can match in any field and in any order."""

    text: str

    @property
    def words(self) -> list[str]:
        """The query's lowercased search terms."""
        return self.text.lower().split()

    def values(self) -> dict[str, str]:
        """Returns the bind parameters for the SQL from ``condition`` and ``order``."""
        parameters = {f"word{word_index}": word for word_index, word in enumerate(self.words)}
        text = "_".join(self.words)
        return {**parameters, "text": text, "as_view": f"{text}:", "as_feature": f":{text}"}

    def condition(self) -> str:
        """Returns a WHERE condition that matches features containing every search term."""
        conditions = (
            f"instr(everything, :word{word_index})" for word_index in range(len(self.words))
        )
        return " AND ".join(["1", *conditions])

    def order(self) -> str:
        """Returns the ORDER BY expression that ranks the matches.

        Exact name matches come first, then prefix matches. Ties are broken by the field that
        matched: name, then tags, then description, then definition.
        """
        feature_match = "substr(name, -length(:as_feature)) = :as_feature"
        exact_match = f"name = :text OR instr(name, :as_view) = 1 OR {feature_match}"
        prefix_match = "instr(name, :text) = 1 OR instr(name, :as_feature)"
        word_ranks = " + ".join(map(_word_rank_sql, range(len(self.words)))) or "NULL"
        name_rank = f"CASE WHEN {exact_match} THEN 0 WHEN {prefix_match} THEN 1 ELSE 2 END"
        return f"{name_rank}, {word_ranks}, deprecated, name"


def _word_rank_sql(word_index: int) -> str:
    cases = (
        f"WHEN instr({column}, :word{word_index}) THEN {i}"
        for i, column in enumerate(_RANKED_COLUMNS)
    )
    return f"CASE {' '.join(cases)} END"


def split_words(*strings: str) -> set[str]:
    """Splits strings into distinct words, treating underscores as separators."""
    return {word for text in strings for word in _WORD_PATTERN.findall(text)}


def correct_spelling(
    query: SearchQuery,
    is_indexed: Callable[[str], bool],
    get_candidates: Callable[[int], Iterable[str]],
) -> SearchQuery | None:
    """Returns the query with misspelled words corrected, or None if there is no suggestion."""

    def correct_word(match: re.Match[str]) -> str:
        word = match[0]
        candidates = (
            [word]
            if is_indexed(word)
            else get_close_matches(word, get_candidates(len(word)), n=1, cutoff=0.7)
        )
        return candidates[0] if candidates else "\n"

    original_text = query.text.lower()
    text = _WORD_PATTERN.sub(correct_word, original_text)
    return None if "\n" in text or text == original_text else SearchQuery(text)

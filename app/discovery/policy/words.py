"""Search texts: matching, ranking, and correction of misspelled words."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from difflib import get_close_matches

_WORD = re.compile(r"[^\W_]+")
_PLACES = ("name", "labels", "about", "made_of")


@dataclass(frozen=True, slots=True)
class SearchText:
    """A search text; its words match in any place and order."""

    text: str

    @property
    def words(self) -> list[str]:
        """The words, in lower case."""
        return self.text.lower().split()

    def values(self) -> dict[str, str]:
        """The SQL parameters of ``condition`` and ``order``."""
        named = {f"word{number}": word for number, word in enumerate(self.words)}
        text = "_".join(self.words)
        return {**named, "text": text, "as_view": f"{text}:", "as_feature": f":{text}"}

    def condition(self) -> str:
        """The SQL condition for features that contain every word."""
        tests = (f"instr(everything, :word{number})" for number in range(len(self.words)))
        return " AND ".join(["1", *tests])

    def order(self) -> str:
        """The ranking in SQL.

        Names equal to the text come first, then names that begin with it. Then matches in names
        rank before matches in tags, in the description, and in the definition.
        """
        feature = "substr(name, -length(:as_feature)) = :as_feature"
        named = f"name = :text OR instr(name, :as_view) = 1 OR {feature}"
        begun = "instr(name, :text) = 1 OR instr(name, :as_feature)"
        merits = " + ".join(map(_merit, range(len(self.words)))) or "NULL"
        return (
            f"CASE WHEN {named} THEN 0 WHEN {begun} THEN 1 ELSE 2 END, {merits}, deprecated, name"
        )


def _merit(number: int) -> str:
    cases = (f"WHEN instr({place}, :word{number}) THEN {i}" for i, place in enumerate(_PLACES))
    return f"CASE {' '.join(cases)} END"


def words_in(*texts: str) -> set[str]:
    """The single words of texts, which underscores separate too."""
    return {word for text in texts for word in _WORD.findall(text)}


def meant(
    search: SearchText, holds: Callable[[str], bool], words: Callable[[int], Iterable[str]]
) -> SearchText | None:
    """The text with each unknown word replaced by the nearest known one; None if there is none."""

    def corrected(match: re.Match[str]) -> str:
        word = match[0]
        near = [word] if holds(word) else get_close_matches(word, words(len(word)), n=1, cutoff=0.7)
        return near[0] if near else "\n"

    before = search.text.lower()
    text = _WORD.sub(corrected, before)
    return None if "\n" in text or text == before else SearchText(text)

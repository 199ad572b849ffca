"""The detector interface, and text normalization before scanning."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Protocol

# Three things can hide a finding: escapes (in JSON, a line break puts an "n" before the next word),
# invisible characters (Unicode's "default ignorable" set), and non-ASCII digits.
_ESCAPE_PATTERN = re.compile(r"\\(?:u([0-9A-Fa-f]{4})|[bfnrt])")
_OBFUSCATION_PATTERN = re.compile(
    _ESCAPE_PATTERN.pattern
    + r"|[\u00ad\u034f\u061c\u115f\u1160\u17b4\u17b5\u180b-\u180f\u200b-\u200f"
    r"\u202a-\u202e\u2060-\u206f\u3164\ufe00-\ufe0f\ufeff\uffa0\ufff0-\ufff8"
    r"\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U000e0000-\U000e0fff]|(?![0-9])\d"
)


@dataclass(frozen=True, slots=True)
class Finding:
    """A detector match: its kind and character range (``end`` is exclusive)."""

    kind: str
    start: int
    end: int


class Detector(Protocol):
    """Finds one category of sensitive values in text.

    ``longest`` is the maximum length of a finding, which bounds how much streamed text is buffered.
    A detector may use at most three characters of lookbehind and one of lookahead.
    """

    longest: int = 512

    def find(self, text: str) -> Iterable[Finding]:
        """Returns non-overlapping findings, sorted by position."""
        ...

    def partial_match_start(self, text: str) -> int:
        """Returns the index where an incomplete finding may start, or ``len(text)`` if none can.

        The index may be too early, but never too late.
        """
        ...

    def can_skip(self, text: str) -> bool:
        """Returns True if ASCII text cannot contain or start a finding.

        This runs for every chunk of a stream, so it must be fast; if in doubt, it returns False.
        """
        return False


@dataclass(frozen=True, slots=True)
class Pattern:
    """A regular expression and an optional validator for one kind of finding.

    ``hint`` is a substring required for a match, used as a prefilter. If it is empty, a digit is
    required instead. If ``grouped`` is set, an invalid match is retried without its trailing
    space-separated groups, since it may have captured the following word or number.
    """

    kind: str
    expression: re.Pattern[str]
    hint: str
    valid: Callable[[str], bool] | None = None
    grouped: bool = False


class PatternDetector(Detector):
    """A detector that matches regular expressions and validates each match."""

    def __init__(
        self,
        patterns: Iterable[Pattern],
        prefilter: re.Pattern[str] | None,
        partial_match_pattern: re.Pattern[str],
    ) -> None:
        self._patterns = tuple(patterns)
        # A prefilter: text that does not match it has no findings and is skipped. If every
        # pattern has a hint, it is not needed, since a substring search is faster than a regex.
        self._prefilter = prefilter
        self._open_tail = partial_match_pattern

    def find(self, text: str) -> list[Finding]:
        if self._prefilter is not None and self._prefilter.search(text) is None:
            return []
        candidates = [pattern for pattern in self._patterns if pattern.hint in text]
        return remove_overlaps(
            [f for pattern in candidates for f in _find_valid_matches(pattern, text)]
        )

    def partial_match_start(self, text: str) -> int:
        # The start of the last run of characters that a finding may consist of.
        match = self._open_tail.search(text, max(0, len(text) - self.longest - 1))
        return match.start() if match else len(text)


def remove_overlaps(findings: list[Finding]) -> list[Finding]:
    """Sorts findings and drops overlaps, preferring the earlier and then the longer finding."""
    if len(findings) < 2:
        return findings
    disjoint_findings: list[Finding] = []
    for finding in sorted(findings, key=lambda f: (f.start, -f.end)):
        if not disjoint_findings or finding.start >= disjoint_findings[-1].end:
            disjoint_findings.append(finding)
    return disjoint_findings


class _NfkcTable(dict[int, str]):
    """A lazy ``str.translate`` table that maps code points to their NFKC form."""

    def __missing__(self, code_point: int) -> str:
        nfkc_form = self[code_point] = unicodedata.normalize("NFKC", chr(code_point))
        return nfkc_form


_NFKC_TABLE = _NfkcTable()


def normalize_text(text: str) -> str:
    """Decodes escapes, drops invisible characters, and normalizes digits and character width.

    Returns the same object if nothing changes.
    """
    pattern = _OBFUSCATION_PATTERN
    if text.isascii():
        pattern = _ESCAPE_PATTERN
        if "\\" not in text:
            return text
    elif unicodedata.is_normalized("NFKC", text) and not pattern.search(text):
        return text
    return pattern.sub(_deobfuscate, text).translate(_NFKC_TABLE)


def original_offsets(text: str) -> list[int]:
    """Maps each index in the normalized text, including its end, to an index in ``text``."""
    offsets: list[int] = []
    start = 0
    for match in _OBFUSCATION_PATTERN.finditer(text):
        offsets += _section_offsets(text, start, match.start())
        offsets += [match.start()] * len(_deobfuscate(match).translate(_NFKC_TABLE))
        start = match.end()
    offsets += _section_offsets(text, start, len(text))
    offsets.append(len(text))
    return offsets


def _section_offsets(text: str, start: int, end: int) -> Iterable[int]:
    """Returns the original offsets for a section with no escapes or invisible characters."""
    section = text[start:end]
    if unicodedata.is_normalized("NFKC", section):
        return range(start, end)
    return [offset for offset, c in enumerate(section, start) for _ in _NFKC_TABLE[ord(c)]]


def _deobfuscate(match: re.Match[str]) -> str:
    """Decodes an escape, converts a digit to ASCII, or drops an invisible character."""
    if match[1]:
        character = chr(int(match[1], 16))
        # Half of a surrogate pair, which no detector looks for.
        return (
            "\ufffd"
            if "\ud800" <= character <= "\udfff"
            else _OBFUSCATION_PATTERN.sub(_deobfuscate, character)
        )
    if match[0].startswith("\\"):
        return "\n"
    return str(unicodedata.decimal(match[0], ""))


def run_detectors(detectors: Iterable[Detector], text: str) -> list[Finding]:
    """Runs detectors on normalized text, and returns findings with their original offsets."""
    normalized_text = normalize_text(text)
    findings = [finding for detector in detectors for finding in detector.find(normalized_text)]
    if not findings:
        return findings
    findings = remove_overlaps(findings)
    if normalized_text is text:
        return findings
    offsets = original_offsets(text)
    return [_map_to_original(finding, text, offsets) for finding in findings]


def replace_findings(
    text: str, findings: list[Finding], replace: Callable[[Finding, str], str]
) -> str:
    """Replaces each finding with the result of ``replace(finding, matched_text)``."""
    parts, end = [], 0
    for finding in findings:
        parts += [text[end : finding.start], replace(finding, text[finding.start : finding.end])]
        end = finding.end
    return "".join([*parts, text[end:]]) if parts else text


def _map_to_original(finding: Finding, text: str, offsets: list[int]) -> Finding:
    # The finding ends with its last character, so that invisible ones after it remain.
    last_offset = offsets[finding.end - 1]
    escape = _ESCAPE_PATTERN.match(text, last_offset)
    return Finding(
        finding.kind, offsets[finding.start], escape.end() if escape else last_offset + 1
    )


def _find_valid_matches(pattern: Pattern, text: str) -> Iterator[Finding]:
    """Yields a pattern's valid matches, including any that start inside an invalid match."""
    match = pattern.expression.search(text)
    while match is not None:
        start, length = match.start(), _valid_prefix_length(pattern, match[0])
        if length:
            yield Finding(pattern.kind, start, start + length)
        match = pattern.expression.search(text, start + (length or 1))


def _valid_prefix_length(pattern: Pattern, value: str) -> int:
    """Returns the length of a match's longest valid prefix, or 0 if it has none."""
    while pattern.valid is not None and not pattern.valid(value):
        value = value.rpartition(" ")[0] if pattern.grouped else ""
        if not value:
            return 0
    return len(value)

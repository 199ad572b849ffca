"""Scans streams incrementally. Findings do not depend on chunk boundaries."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

from tondo.genai_gateway.errors import Blocked
from tondo.genai_gateway.guardrails.detector import (
    Detector,
    Finding,
    normalize_text,
    original_offsets,
    run_detectors,
)

# Detectors look back three characters, and each may be a six-character escape sequence.
_LOOKBEHIND_CHARS = 18
FindingReplacer = Callable[[Finding, str], str]
_PARTIAL_ESCAPE = re.compile(r"\\(?:u[0-9A-Fa-f]{0,3})?\Z")


class StreamScanner:
    """Scans streamed text, buffering any tail that could be the start of a finding.

    ``replace`` returns the replacement for a finding. If it raises Blocked, the scanner returns the
    text before the finding, stores the error in ``blocked`` and discards further input.
    """

    __slots__ = ("_buffer", "_detectors", "_lookbehind", "_replace", "blocked")

    def __init__(self, detectors: Sequence[Detector], replace: FindingReplacer) -> None:
        self._detectors = detectors
        self._replace = replace
        self._buffer = ""
        # The last characters before the held text, because findings may depend on them.
        self._lookbehind = ""
        self.blocked: Blocked | None = None

    def feed(self, text: str) -> str:
        """Consumes a chunk and returns the text that is safe to send."""
        if self.blocked is not None:
            return ""
        self._buffer += text
        window = self._lookbehind + self._buffer
        if _is_clean(window, self._detectors):
            output, self._buffer, self._lookbehind = self._buffer, "", window[-_LOOKBEHIND_CHARS:]
            return output
        return self._release_prefix(_safe_prefix_length(self._buffer, self._detectors))

    def end(self) -> str:
        """Scans and returns the remaining buffered text."""
        return self._release_prefix(len(self._buffer))

    def _release_prefix(self, length: int) -> str:
        window, offset = self._lookbehind + self._buffer, len(self._lookbehind)
        findings = [f for f in run_detectors(self._detectors, window) if f.start >= offset]
        for finding in findings:
            if finding.start < length + offset < finding.end:
                length = finding.start - offset
        complete_findings = [f for f in findings if f.end <= length + offset]
        output = self._replace_findings(window[: length + offset], complete_findings)[offset:]
        self._lookbehind = window[: length + offset][-_LOOKBEHIND_CHARS:]
        self._buffer = "" if self.blocked else self._buffer[length:]
        return output

    def _replace_findings(self, text: str, findings: list[Finding]) -> str:
        parts, end = [], 0
        for finding in findings:
            parts.append(text[end : finding.start])
            end = finding.end
            try:
                parts.append(self._replace(finding, text[finding.start : end]))
            except Blocked as error:
                self.blocked = error
                return "".join(parts)
        return "".join([*parts, text[end:]])


def _is_clean(text: str, detectors: Sequence[Detector]) -> bool:
    """Quickly checks for the common case of text with no possible findings."""
    if "\\" in text or not text.isascii():
        return False
    for detector in detectors:  # noqa: SIM110 - a generator costs more than most detectors
        if not detector.can_skip(text):
            return False
    return True


def _safe_prefix_length(text: str, detectors: Sequence[Detector]) -> int:
    """Returns how many leading characters can be scanned without waiting for more text."""
    partial_escape = _PARTIAL_ESCAPE.search(text)
    text = text[: partial_escape.start()] if partial_escape else text
    normalized_text = normalize_text(text)
    partial_start = min(
        (d.partial_match_start(normalized_text) for d in detectors), default=len(normalized_text)
    )
    return partial_start if normalized_text is text else original_offsets(text)[partial_start]

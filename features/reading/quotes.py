"""Checks delimited text for stray quotes, which make parsers swallow the following rows."""

from __future__ import annotations

import codecs
import io
import re
from dataclasses import dataclass

import numpy as np

from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.reading.encodings import open_text
from tondo.features.reading.files import DataFile
from tondo.features.reading.layout import TextLayout

_BLOCK_BYTES = 1 << 18
_RAW_ENCODING = "latin-1"
"""Maps each byte to one character, so that columns that are not read need no valid encoding."""
_LINE_BREAKS = re.compile(r"[\r\n]+")
_QUOTING_HINT = (
    'If the quote is part of the value, double it and quote the whole value: """big"" box".'
)


def check_quotes(file: DataFile, encoding: str, layout: TextLayout) -> tuple[Finding, ...]:
    """Returns warnings about suspicious quotes. Raises BadInput if a quote swallows rows."""
    scanner = _QuoteScanner(file.name, layout)
    with open_text(file, encoding) as stream:
        text = io.TextIOWrapper(stream, _RAW_ENCODING, newline="")
        scanner.scan(text.readline().removeprefix(codecs.BOM_UTF8.decode(_RAW_ENCODING)))
        while block := text.read(_BLOCK_BYTES):
            scanner.scan(block + text.readline())
    return scanner.finish()


@dataclass(slots=True)
class _QuotedValue:
    """The scan state of a quoted value: its start line, line break count and separator count."""

    line: int
    breaks: int = 0
    separators: int = 0


class _QuoteScanner:
    """Tracks quoting state across blocks of complete lines."""

    def __init__(self, name: str, layout: TextLayout) -> None:
        self._name, self._layout = name, layout
        delimiters = re.escape(layout.separator) + r"\r\n"
        has_escapes = layout.escaped and not layout.spaced
        metachars, escape_sequence = (r'"\\', r'""|\\.') if has_escapes else ('"', '""')
        simple_value = (
            rf'(?<![^{delimiters}])"[^{metachars}\r\n]*+'
            rf'(?:""[^{metachars}\r\n]*+)*+"(?![^{delimiters}])'
        )
        literal_quote = rf'(?<=[^{delimiters} ])"' + (r'|\\."*' if has_escapes else "")
        # Ordinary text is skipped in one match, because a step in Python for each value is slow.
        self._ordinary_text_pattern = re.compile(
            rf"[^{metachars}]*+(?:(?:{simple_value}|{literal_quote})[^{metachars}]*+)*+", re.S
        )
        self._quoted_text_pattern = re.compile(
            rf"[^{metachars}]*(?:(?:{escape_sequence})[^{metachars}]*)*", re.S
        )
        self._field_end_pattern = re.compile(rf" *(?![^{delimiters}])")
        self._value: _QuotedValue | None = None
        self._line_number, self._counted_offset = 1, 0
        self._warnings: dict[str, tuple[int, int]] = {}

    def scan(self, block: str) -> None:
        """Scans a block of lines. Raises BadInput if a stray quote merges rows."""
        pos = 0 if self._value or not self._is_ordinary(block) else len(block)
        while pos < len(block):
            pos = (
                self._read_value(block, pos, self._value)
                if self._value
                else self._skip_to_quote(block, pos)
            )
        self._line_at(block, len(block))
        self._counted_offset = 0

    def finish(self) -> tuple[Finding, ...]:
        """Returns the collected warnings. Raises BadInput if the text ends inside quotes."""
        if self._value:
            raise BadInput(
                f"{self._name}, line {self._value.line}: unterminated quoted value",
                "Add the closing quote, or check that the file was written completely. "
                f"{_QUOTING_HINT}",
            )
        return tuple(
            Finding(
                "damaged-cells",
                f"{self._name}, line {line}{f' and {count - 1:,} more' * (count > 1)}: {message}",
                _QUOTING_HINT,
                subject=self._name,
            )
            for message, (line, count) in self._warnings.items()
        )

    def _is_ordinary(self, block: str) -> bool:
        """Whether all quotes enclose whole values within a line, which is quick to see."""
        if '"' not in block:
            return True
        if self._layout.escaped and "\\" in block:
            return False
        codes = np.frombuffer(f"\n{block}\n".encode(_RAW_ENCODING), np.uint8)
        quotes = np.flatnonzero(codes == ord('"'))
        line_breaks = np.flatnonzero((codes == ord("\n")) | (codes == ord("\r")))
        if (np.searchsorted(quotes, line_breaks) % 2).any():
            return False
        neighbors = codes[quotes[::2] - 1].tobytes() + codes[quotes[1::2] + 1].tobytes()
        return not neighbors.translate(None, f'"\r\n{self._layout.separator}'.encode())

    def _skip_to_quote(self, block: str, pos: int) -> int:
        """Skips ordinary text and returns the offset after the next possible opening quote."""
        pos = start = _match_end(self._ordinary_text_pattern, block, pos)
        while self._layout.spaced and start and block[start - 1] == " ":
            start -= 1
        if block.startswith('"', pos) and block[start - 1 : start] in self._field_starts:
            self._value = _QuotedValue(self._line_at(block, pos))
        return pos + 1

    @property
    def _field_starts(self) -> tuple[str, ...]:
        return "", "\r", "\n", self._layout.separator

    def _read_value(self, block: str, pos: int, value: _QuotedValue) -> int:
        """Moves past the closing quote, or to the end of the block."""
        end = _match_end(self._quoted_text_pattern, block, pos)
        value.breaks += len(_LINE_BREAKS.findall(block, pos, end))
        value.breaks -= pos == 0 and block[0] in "\r\n"  # blank lines continue the previous break
        value.separators += block.count(self._layout.separator, pos, end)
        if not block.startswith('"', end):
            return len(block)
        self._value, line = None, self._line_at(block, end)
        if self._field_end_pattern.match(block, end + 1):
            if 0 < value.separators == value.breaks * (len(self._layout.names) - 1):
                self._warn(
                    value, "a quoted value spans multiple lines that look like separate rows"
                )
        elif value.breaks:
            raise BadInput(
                f"{self._name}, line {value.line}: missing closing quote before the next quote "
                f"on line {line}",
                f"Add the closing quote. {_QUOTING_HINT}",
            )
        elif line > self._layout.lines:
            self._warn(value, "text follows a closing quote, so the quotes are dropped")
        return end + 1

    def _warn(self, value: _QuotedValue, message: str) -> None:
        line, count = self._warnings.get(message, (value.line, 0))
        self._warnings[message] = line, count + 1

    def _line_at(self, block: str, pos: int) -> int:
        """Returns the line number at an offset. Offsets must not decrease between calls."""
        text, self._counted_offset = block[self._counted_offset : pos], pos
        self._line_number += text.count("\n")
        if "\r" in text:
            self._line_number += text.count("\r") - text.count("\r\n")
        return self._line_number


def _match_end(pattern: re.Pattern[str], text: str, pos: int) -> int:
    match = pattern.match(text, pos)
    return match.end() if match else pos

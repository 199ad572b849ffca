"""Lays out a report's paragraphs, lists and tables for the terminal or as Markdown."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from tondo.app.terminal.text import align_columns, escape_control_chars

_WORD_PATTERN = re.compile(r"([(“]*)(.+?)([.,:;)”]*)$")
_PLAIN_PATTERN = re.compile(
    r"[^\W_]+(?:['-][^\W\d_]+)*|[<>+−]?[0-9][0-9.,:%e+-]*|[<>=–→≤≥·✅❌…]|⚠️"
)
_LINE_MARKER_PATTERN = re.compile(r"^([0-9]+)([.)])(?= |$)")
_MAX_CELL_LENGTH = 120


@dataclass(frozen=True, slots=True)
class Table:
    """A table whose first column names the rows. With a ``fold`` title, Markdown collapses it."""

    header: Sequence[str]
    rows: Sequence[Sequence[str]]
    fold: str = ""

    def cells(self) -> list[list[str]]:
        """Returns the header and the rows, with each cell shortened to one line."""
        return [[shorten(cell) for cell in row] for row in (self.header, *self.rows)]


Block = str | list[str] | Table
"""A paragraph, a list or a table, all in plain text. Empty blocks are skipped."""


def shorten(text: str, length: int = _MAX_CELL_LENGTH) -> str:
    """Returns the start of a string, on one line."""
    text = " ".join(text.split())
    return text if len(text) <= length else f"{text[: length - 1]}…"


def to_terminal(blocks: Iterable[Block]) -> str:
    """Formats blocks as plain text."""
    parts = []
    for block in blocks:
        if not isinstance(block, Table):
            parts.append(block if isinstance(block, str) else "\n".join(block))
        elif block.rows:
            header, *rows = block.cells()
            parts.append("\n".join(align_columns([[name.upper() for name in header], *rows])))
    return "\n\n".join(filter(None, parts))


def to_markdown(title: str, blocks: Iterable[Block]) -> str:
    """Formats blocks as GitHub Flavored Markdown, in which none of their text acts as markup."""
    parts = [f"### {_escape(title)}"]
    for block in blocks:
        if isinstance(block, str):
            parts.append(_escape(block))
        elif isinstance(block, list):
            parts.append("\n".join(f"- {_escape(item)}" for item in block))
        elif block.rows:
            parts.append(_markdown_table(block))
    return "\n\n".join(filter(None, parts))


def _markdown_table(table: Table) -> str:
    header, *rows = ([_escape(c).replace("|", r"\|") for c in row] for row in table.cells())
    alignment = ["---", *["--:"] * (len(header) - 1)]
    text = "\n".join(f"| {' | '.join(row)} |" for row in (header, alignment, *rows))
    if table.fold:
        return f"<details><summary>{table.fold}</summary>\n\n{text}\n\n</details>"
    return text


def _escape(text: str) -> str:
    words = map(_escape_word, escape_control_chars(text).split())
    return _LINE_MARKER_PATTERN.sub(r"\1\\\2", " ".join(words))


def _escape_word(text: str) -> str:
    """Puts anything but a plain word or number into a code span.

    Backslashes would not do: hosts still turn @names, #numbers and URLs into mentions and links.
    """
    opening, word, closing = _WORD_PATTERN.findall(text)[0]
    while closing.startswith(")") and word.count("(") > word.count(")"):  # as in count()
        word, closing = f"{word})", closing[1:]
    if _PLAIN_PATTERN.fullmatch(word):
        return text.replace("<", "&lt;").replace(">", "&gt;")
    fence = "`" * (1 + max(map(len, re.findall("`+", word)), default=0))
    padding = " " if "`" in word else ""
    return f"{opening}{fence}{padding}{word}{padding}{fence}{closing}"

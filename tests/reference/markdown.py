"""Turns docstrings and rows into Markdown."""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterable, Sequence

_FIELDS = re.compile(r"^(?:Args|Attributes):\n((?:    .*\n?)+)", re.MULTILINE)
_FIELD = re.compile(r"^    \**(\w+): (.*(?:\n        .*)*)", re.MULTILINE)


def inline(text: str) -> str:
    """Text as one line. Outside code, what Markdown would read as markup is escaped."""
    parts = " ".join(text.replace("``", "`").split()).split("`")
    parts[::2] = [re.sub(r"([*\[\]])", r"\\\1", each).replace("<", "&lt;") for each in parts[::2]]
    return "`".join(parts)


def summary(text: str | None) -> str:
    """The first paragraph as one line."""
    return inline((text or "").partition("\n\n")[0])


def split_docstring(text: str | None) -> tuple[list[str], dict[str, str]]:
    """The paragraphs of a docstring, and the meaning of each argument or attribute."""
    text = inspect.cleandoc(text or "")
    fields = dict(_FIELD.findall("\n".join(_FIELDS.findall(text))))
    paragraphs = [_paragraph(each) for each in _FIELDS.sub("", text).split("\n\n") if each.strip()]
    return paragraphs, {name: inline(meaning) for name, meaning in fields.items()}


def _paragraph(text: str) -> str:
    text = text.strip("\n\b")
    if text.startswith(("  ", ">>>")):
        return "```text\n" + inspect.cleandoc(f"\n{text}") + "\n```\n"
    return re.sub("::$", ":", inline(text)) + "\n"


def table(title: str, head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """A table, under a heading if it has a title."""
    lines = [
        [cell.replace("|", "\\|") for cell in row] for row in (head, ["---"] * len(head), *rows)
    ]
    return f"## {title}\n\n" * bool(title) + "".join(f"| {' | '.join(each)} |\n" for each in lines)

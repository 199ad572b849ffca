"""Splits SQL into tokens without loading DuckDB, so that fingerprints can ignore its layout."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import takewhile

_TOKEN = re.compile(
    r"""(?P<blank>\s+|--[^\n\r]*)
    | [eE]'(?:[^'\\]|\\.|'')*'
    | [bBnNxX]?'(?:[^']|'')*'
    | "(?:[^"]|"")*"
    | (?P<tag>\$(?:[^\W\d]\w*)?\$).*?(?P=tag)
    | (?:\d[\d_]*\.?[\d_]*|\.\d[\d_]*)(?:[eE][-+]?\d+)?\w*
    | \w[\w$]*
    | [*/<>=]+(?<!/)(?=[-+][\w\s(.])  # the sign in a=-1 belongs to the number
    | (?:(?!--|/\*)[-+*/<>=~!@\#%^&|`?:])+
    | .""",
    re.VERBOSE | re.DOTALL,
)
_COMMENT_DELIMITER = re.compile(r"/\*|\*/")


def sql_tokens(sql: str) -> list[str]:
    """Returns a statement's tokens, without whitespace, comments and trailing semicolons."""
    tokens = [match[0] for match in _find_tokens(sql)]
    while tokens and tokens[-1] == ";":
        tokens.pop()
    return tokens


def without_terminator(sql: str) -> str:
    """Removes a statement's trailing semicolons, and the comments that follow them."""
    terminators = takewhile(lambda match: match[0] == ";", reversed([*_find_tokens(sql)]))
    return sql[: min((match.start() for match in terminators), default=len(sql))]


def _find_tokens(sql: str) -> Iterator[re.Match[str]]:
    position = 0
    while match := _TOKEN.match(sql, position):
        if sql.startswith("/*", position):
            position = _comment_end(sql, position)
            continue
        if not match["blank"]:
            yield match
        position = match.end()


def _comment_end(sql: str, start: int) -> int:
    depth = 0
    for delimiter in _COMMENT_DELIMITER.finditer(sql, start):
        depth += 1 if delimiter[0] == "/*" else -1
        if depth == 0:
            return delimiter.end()
    return len(sql)

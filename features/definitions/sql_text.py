"""Splits SQL into tokens without loading DuckDB, so that fingerprints can ignore its layout."""

from __future__ import annotations

import re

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
    tokens, position = [], 0
    while match := _TOKEN.match(sql, position):
        if sql.startswith("/*", position):
            position = _comment_end(sql, position)
            continue
        if not match["blank"]:
            tokens.append(match[0])
        position = match.end()
    while tokens and tokens[-1] == ";":
        tokens.pop()
    return tokens


def _comment_end(sql: str, start: int) -> int:
    depth = 0
    for delimiter in _COMMENT_DELIMITER.finditer(sql, start):
        depth += 1 if delimiter[0] == "/*" else -1
        if depth == 0:
            return delimiter.end()
    return len(sql)

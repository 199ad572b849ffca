"""Keeps the original text of the parts of a query that sqlglot does not print back exactly.

sqlglot translates between dialects, so it drops some syntax, such as ``IGNORE NULLS`` in ``last``,
and rewrites much more. Nothing tells the two apart, so a part is exact only if its printed form has
the same tokens. Any other part is identified by its own tokens, and every edit of them is a change.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import Any

import sqlglot
from sqlglot import TokenType, exp
from sqlglot.errors import SqlglotError

from tondo.features.definitions.sql_text import sql_tokens

Tokens = tuple[str, ...]

_META_KEY = "tondo_spellings"
_CLAUSES = "FROM WHERE GROUP_BY HAVING WINDOW QUALIFY ORDER_BY LIMIT OFFSET FETCH"
_CLAUSE_STARTS = {TokenType[n] for n in f"{_CLAUSES} UNION EXCEPT INTERSECT SEMICOLON".split()}
_DEPTH_CHANGES = dict.fromkeys((TokenType.L_PAREN, TokenType.L_BRACKET, TokenType.L_BRACE), 1)
_DEPTH_CHANGES |= dict.fromkeys((TokenType.R_PAREN, TokenType.R_BRACKET, TokenType.R_BRACE), -1)


def format_sql(node: Any) -> str:
    """Prints a node in DuckDB's dialect, without its comments."""
    return str(node.sql("duckdb", comments=False, unsupported_level=sqlglot.ErrorLevel.IGNORE))


def attach_spellings(tree: Any, sql: str) -> Tokens:
    """Stores the tokens of inexact select list entries in their nodes, for ``spellings``.

    Returns the tokens of the rest of the query, or none if the rest is exact.
    """
    items = defaultdict[str, list[Any]](list)
    for select in tree.find_all(exp.Select):
        for item in select.selects:
            items[format_sql(item)].append(item)
    rest, entries = _split(sql)
    for entry in entries:
        printed = _reprint(entry)
        if _tokens(printed) == _tokens(entry):
            continue
        # A star's node is replaced when it is expanded.
        if printed not in items or items[printed][0].is_star:
            rest += _tokens(entry)
        for item in items.get(printed, ()):
            item.unalias().meta.setdefault(_META_KEY, []).append(_tokens(entry))
    return () if rest == _split(format_sql(tree))[0] else rest


def spellings(node: Any) -> list[Tokens]:
    """Returns the original tokens of the inexact entries in a node, including inlined aliases."""
    return [tokens for each in node.walk() for tokens in each.meta.get(_META_KEY, ())]


def drops_a_column(tree: Any, sql: str, names: Collection[str]) -> bool:
    """Whether an argument names a column, but is none in the tree, as in ``date_trunc(u, t)``."""
    parsed = {each.meta.get("start") for each in tree.find_all(exp.Identifier)}
    tokens = sqlglot.tokenize(sql, "duckdb")
    return any(
        before.token_type in (TokenType.L_PAREN, TokenType.COMMA, TokenType.DOT)
        and after.token_type in (TokenType.R_PAREN, TokenType.COMMA)
        and sql[token.start : token.end + 1].strip('"').lower() in names
        and token.start not in parsed
        for before, token, after in zip(tokens, tokens[1:], tokens[2:], strict=False)
    )


def _split(sql: str) -> tuple[Tokens, list[str]]:
    """Returns the tokens outside select lists, and the text of each entry of these lists."""
    rest, entries, position = list[str](), [], 0
    for start, end in _entry_spans(sqlglot.tokenize(sql, "duckdb")):
        if (between := _tokens(sql[position:start])) != (",",):
            rest += between
        entries.append(sql[start:end])
        position = end
    rest += _tokens(sql[position:])
    return tuple(token for token in rest if token != "select"), entries  # optional before FROM


def _entry_spans(tokens: list[Any]) -> Iterator[tuple[int, int]]:
    """Yields where the entries of select lists start and end. A subquery stays in its entry."""
    start, depth, previous = None, 0, None
    for token in tokens:
        kind = token.token_type
        if start is None:
            start, depth = token.end + 1 if kind == TokenType.SELECT else None, 0
        elif kind == TokenType.DISTINCT and previous == TokenType.SELECT:
            start = token.end + 1
        elif kind == TokenType.ON and not depth:  # DISTINCT ON (…), which is no entry
            start = -1
        else:
            depth += _DEPTH_CHANGES.get(kind, 0)
            is_clause = kind in _CLAUSE_STARTS and previous != TokenType.DISTINCT
            if start < 0:
                start = start if depth else token.end + 1
            elif depth < 0 or (not depth and (is_clause or kind == TokenType.COMMA)):
                yield start, token.start
                start = token.end + 1 if kind == TokenType.COMMA else None
        previous = kind
    if start is not None:
        yield start, tokens[-1].end + 1


def _reprint(entry: str) -> str:
    with suppress(SqlglotError):
        return format_sql(sqlglot.parse_one(f"SELECT {entry}", "duckdb"))[len("SELECT ") :]
    return ""


def _tokens(sql: str) -> Tokens:
    """Returns the tokens without ``AS``, and in lower case unless they are quoted."""
    tokens = (each if each[-1] in "'\"$" else each.lower() for each in sql_tokens(sql))
    return tuple(token for token in tokens if token != "as")

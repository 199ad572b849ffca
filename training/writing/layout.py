"""Formats statements in the usual style: double quotes, and lines wrapped at brackets.

A formatter such as ruff is not a dependency, and its output would vary with its version.
"""

from __future__ import annotations

import ast
import re
from contextlib import suppress
from itertools import pairwise

_WIDTH, _INDENT = 100, "    "
_TOKEN = re.compile(r"""\w*'(?:[^'\\]|\\.)*'|\w*"(?:[^"\\]|\\.)*"|\d[\w.]*|\w+|[-+*/<>=!]+|.""")
_LAST_IMPORT = re.compile(r"^( +)(from \S+ )?import .*\w\n(?=\1(?!from |import )\S)", re.MULTILINE)
_OPERATORS = (
    *(("for", "if", "else"), ("or",), ("and",), ("==", "!=", "<", "<=", ">", ">=")),
    *(("|",), ("&",), ("+", "-"), ("*", "/", "//", "%")),
)
"""Where to break an expression, from the weakest binding to the strongest."""
_OWN_LINE = "__own_line__"
"""Syntax trees have no comments, so a call of this name carries one to the formatter."""


class _Comment(str):
    """An empty token that ends a line, with the ``text`` of its comment or ""."""

    text: str

    def __new__(cls, text: str) -> _Comment:
        comment = super().__new__(cls)
        comment.text = text
        return comment


class _Group(str):
    """The text of a pair of brackets, which remembers the tokens between them."""

    tokens: list[str]

    def __new__(cls, opening: str, tokens: list[str], closing: str) -> _Group:
        group = super().__new__(cls, "".join((opening, *tokens, closing)))
        group.tokens = tokens
        return group


class _WithoutComments(ast.NodeTransformer):
    def visit_Call(self, node: ast.Call) -> ast.AST:
        match self.generic_visit(node):
            case ast.Call(ast.Name(name), [value, _]) if name == _OWN_LINE:
                return value
        return node


def on_own_line(value: ast.expr, comment: str) -> ast.expr:
    """Marks an argument, item or assigned value to end its line, with a comment if there is one."""
    return ast.Call(ast.Name(_OWN_LINE), [value, ast.Constant(comment)], [])


def format_statement(statement: ast.stmt) -> str:
    """Returns a statement's source text."""
    text = marked = ast.unparse(ast.fix_missing_locations(statement))
    if _OWN_LINE in marked:
        text = ast.unparse(_WithoutComments().visit(ast.parse(marked)))
    # Users' code can have tokens that are not known here, such as nested f-strings.
    with suppress(SyntaxError, IndexError, ValueError):
        formatted = "\n".join(part for line in marked.split("\n") for part in _format_line(line))
        formatted = _LAST_IMPORT.sub("\\g<0>\n", formatted)
        if ast.dump(ast.parse(formatted)) == ast.dump(ast.parse(text)):
            return formatted
    return text


def _format_line(line: str) -> list[str]:
    code = line.lstrip(" ")
    indent, stack = line[: len(line) - len(code)], [list[str]()]
    for token in _TOKEN.findall(code):
        if token in ("(", "[", "{"):
            stack.append([token])
        elif token in (")", "]", "}"):
            opening, *tokens = stack.pop()
            if stack[-1][-1:] == [_OWN_LINE]:
                *value, _comma, _space, comment = tokens
                stack[-1][-1:] = [*value, _Comment(ast.literal_eval(comment))]
            else:
                stack[-1].append(_Group(opening, tokens, token))
        else:
            stack[-1].append(_double_quoted(token))
    return _wrap(stack[0], indent, "", is_nested=False)


def _double_quoted(token: str) -> str:
    return token if '"' in token else token.replace("'", '"')


def _wrap(tokens: list[str], indent: str, suffix: str, *, is_nested: bool = True) -> list[str]:
    """Lays out tokens. Only inside brackets (``is_nested``) can a line end anywhere."""
    if isinstance(comment := tokens[-1], _Comment):
        *lines, end = _wrap(tokens[:-1], indent, suffix, is_nested=is_nested)
        return [*lines, f"{end}  # {comment.text}" if comment.text else end]
    line = f"{indent}{''.join(tokens).strip()}{suffix}"
    if len(line) <= _WIDTH and not _has_line_ends(tokens):
        return [line]
    if not is_nested and tokens[-1] == ":":
        tokens, suffix = tokens[:-1], ":"
    start = _value_start(tokens)
    head, value = tokens[:start], tokens[start:]
    is_string = len(value) == 1 and value[0][0] in "'\""
    if is_string and (block := _triple_quoted(value[0])):
        return [f"{indent}{''.join(head)}{block}{suffix}"]
    breaks = _operator_breaks(value) or _chain_breaks(value)
    if head and (breaks or is_string):
        return _wrap_group(head, _Group("(", value, ")"), indent, suffix)
    if is_nested and (breaks or is_string):
        if is_string:
            lines = [indent + part for part in _split_string(value[0], _WIDTH - len(indent) - 1)]
            return [*lines[:-1], lines[-1] + suffix]
        *parts, last = (value[a:b] for a, b in pairwise([0, *breaks, len(value)]))
        lines = [each for part in parts for each in _wrap(part, indent, "")]
        return lines + _wrap(last, indent, suffix)
    groups = [(i, each) for i, each in enumerate(tokens) if isinstance(each, _Group)]
    if not any(group.tokens for _, group in groups):
        return [line]
    index, group = max(groups, key=lambda pair: len(pair[1]))
    return _wrap_group(
        tokens[:index], group, indent, "".join(tokens[index + 1 :]).rstrip() + suffix
    )


def _wrap_group(head: list[str], group: _Group, indent: str, suffix: str) -> list[str]:
    tokens, inner = group.tokens, indent + _INDENT
    commas = [index for index, token in enumerate(tokens) if token == ","]
    is_call = group[0] == "(" and bool(head) and head[-1].isidentifier()
    is_list = (commas or group[0] == "{") and "for" not in tokens and "lambda" not in tokens
    fits = len(inner) + len(group) - 2 <= _WIDTH and not _has_line_ends(tokens)
    if not is_list or (is_call and fits):
        body = _wrap(tokens, inner, "")
    else:
        items = (tokens[a + 2 : b] for a, b in pairwise([-2, *commas, len(tokens)]))
        body = [line for item in items if item for line in _wrap(item, inner, ",")]
    return [f"{indent}{''.join(head)}{group[0]}", *body, f"{indent}{group[-1]}{suffix}"]


def _has_line_ends(tokens: list[str]) -> bool:
    return any(
        _has_line_ends(each.tokens) if isinstance(each, _Group) else isinstance(each, _Comment)
        for each in tokens
    )


def _value_start(tokens: list[str]) -> int:
    """Returns the index after ``name=``, ``key: `` or a statement's keyword, or else 0."""
    if "for" in tokens or "," in tokens:
        return 0
    if tokens[0] in ("return", "if", "elif", "while"):
        return 2
    index = next((i + 1 for i, token in enumerate(tokens) if token in ("=", "+=", ":")), 0)
    return index + (tokens[index : index + 1] == [" "])


def _operator_breaks(tokens: list[str]) -> list[int]:
    for operators in _OPERATORS:
        indexes = range(2, len(tokens) - 1)
        if breaks := [i for i in indexes if tokens[i] in operators and tokens[i + 1] == " "]:
            return breaks
    return []


def _chain_breaks(tokens: list[str]) -> list[int]:
    pairs = enumerate(pairwise(tokens), start=1)
    return [index for index, (a, b) in pairs if isinstance(a, _Group) and b == "."]


def _triple_quoted(token: str) -> str:
    """Returns text of several lines, such as SQL, as a block if it needs no escapes, or else ""."""
    text = ast.literal_eval(token)
    lines = text.split("\n")
    is_plain = all(line.isprintable() and len(line) < _WIDTH - 4 for line in lines)
    is_plain = is_plain and not re.search(r'\\|"""|"\Z| \n', text)
    return f'"""{text}"""' if is_plain and len(lines) > 1 and len(lines[0]) < 70 else ""


def _split_string(token: str, width: int) -> list[str]:
    parts = [""]
    for word in re.findall(r"\S{1,40}\s?|\s", ast.literal_eval(token)):
        if parts[-1] and (len(repr(parts[-1] + word)) > width or parts[-1].endswith("\n")):
            parts.append("")
        parts[-1] += word
    return [_double_quoted(repr(part)) for part in parts]

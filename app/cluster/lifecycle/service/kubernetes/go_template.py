"""Renders the subset of Helm's template language that Tondo's chart uses.

This lets ``tondo kubernetes`` use the chart without Helm. Tests compare the output with Helm's.
"""

from __future__ import annotations

import hashlib
import json
import operator
import posixpath
import re
from collections import ChainMap
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import reduce
from typing import Any, NoReturn
from urllib.parse import urlsplit

from tondo.app.errors import BadInput
from tondo.features.values.yaml_text import read_foreign_yaml

_ACTION = re.compile(r"(?:\s*\{\{- |\{\{)(.*?)(?: -\}\}\s*|\}\})", re.DOTALL)
_TOKEN = re.compile(r'"(?:\\.|[^"\\])*"|[()|]|[^\s()|,]+')
_Scope = ChainMap[str, Any]


@dataclass(slots=True)
class _Action:
    tokens: list[str]
    body: list[_Action | str] = field(default_factory=list)
    otherwise: list[_Action | str] = field(default_factory=list)


class Templates:
    """Renders templates, each of which can include what earlier ones have defined."""

    def __init__(self) -> None:
        self._definitions: dict[str, list[_Action | str]] = {}
        self._functions = _FUNCTIONS | {"include": self._include}

    def render(self, text: str, context: object) -> str:
        """Returns a template's output. Raises BadInput if it calls ``fail``."""
        nodes = _parse(_Action([]), enumerate(_ACTION.split(text))).body
        return self._render(nodes, ChainMap({"$": context, "": context}))

    def _include(self, name: str, context: object) -> str:
        return self._render(self._definitions[name], ChainMap({"$": context, "": context}))

    def _render(self, nodes: list[_Action | str], scope: _Scope) -> str:
        return "".join(node if isinstance(node, str) else self._run(node, scope) for node in nodes)

    def _run(self, action: _Action, scope: _Scope) -> str:
        """Returns an action's output. In ``scope``, the dot has the empty name."""

        def evaluate(tokens: list[str]) -> Any:
            return self._evaluate(iter([*tokens, ")"]), scope)

        scopes: list[dict[str, Any]] = []
        match action.tokens:
            case ["define", name]:
                self._definitions[json.loads(name)] = action.body
            case ["if", *pipeline]:
                scopes = [{}] if evaluate(pipeline) else []
            case ["with", *pipeline]:
                scopes = [{"": value}] if (value := evaluate(pipeline)) else []
            case ["range", key_name, name, ":=", *pipeline]:
                items = sorted(evaluate(pipeline).items())
                scopes = [{key_name: key, name: value, "": value} for key, value in items]
            case ["range", *pipeline]:
                scopes = [{"": value} for value in evaluate(pipeline) or ()]
            case [name, ":=", *pipeline]:
                scope[name] = evaluate(pipeline)
            case [name, "=", *pipeline]:
                next(outer for outer in scope.maps if name in outer)[name] = evaluate(pipeline)
            case pipeline:
                return value if isinstance(value := evaluate(pipeline), str) else _to_json(value)
        if not scopes:
            return self._render(action.otherwise, scope.new_child())
        return "".join(self._render(action.body, scope.new_child(inner)) for inner in scopes)

    def _evaluate(self, tokens: Iterator[str], scope: _Scope) -> Any:
        """Returns the value of the pipeline that ends at the next unmatched parenthesis."""
        piped: list[Any] = []
        while True:
            operands = []
            while (token := next(tokens)) not in ("|", ")"):
                operands.append(self._operand(token, tokens, scope))
            first, *arguments = operands
            piped = [first(*arguments, *piped) if callable(first) else first]
            if token == ")":
                return piped[0]

    def _operand(self, token: str, tokens: Iterator[str], scope: _Scope) -> Any:
        if token == "(":
            return self._evaluate(tokens, scope)
        if token[0] in "$.":
            name, *keys = token.removesuffix(".").split(".")
            return _dig(*keys, None, scope[name])
        if token[0].isalpha() and token not in ("true", "false"):
            return self._functions[token]
        return json.loads(token)


def _parse(block: _Action, parts: Iterator[tuple[int, str]]) -> _Action:
    """Fills a block with the parts up to its ``end``. Those at odd indexes are actions."""
    nodes = block.body
    for index, part in parts:
        if index % 2 == 0:
            nodes.append(part)
            continue
        match tokens := _TOKEN.findall(part):
            case ["/*", *_]:
                pass
            case ["end"]:
                break
            case ["else"]:
                nodes = block.otherwise
            case ["else", *condition]:
                block.otherwise.append(_parse(_Action(condition), parts))
                break
            case ["define" | "if" | "range" | "with", *_]:
                nodes.append(_parse(_Action(tokens), parts))
            case _:
                nodes.append(_Action(tokens))
    return block


def merge(first: Mapping[str, Any], second: Mapping[str, Any]) -> dict[str, Any]:
    """Merges nested mappings. The values of ``first`` win, and None removes a key of ``second``."""
    merged = {**second, **first}
    for key in first.keys() & second.keys():
        if first[key] is None:
            del merged[key]
        elif isinstance(first[key], Mapping) and isinstance(second[key], Mapping):
            merged[key] = merge(first[key], second[key])
    return merged


def _dig(*arguments: Any) -> Any:
    *keys, default, value = arguments
    for key in keys:
        if key not in value:
            return default
        value = value[key]
    return value


def _to_json(value: object) -> str:
    """Returns JSON as Go writes it: whole numbers have no fraction, and HTML is escaped."""
    value = json.loads(json.dumps(value), parse_float=lambda n: json.loads(n.removesuffix(".0")))
    text = json.dumps(value, sort_keys=True, separators=(",", ":"), ensure_ascii=False)
    return re.sub("[<>&]", lambda match: f"\\u{ord(match[0]):04x}", text)


def _parse_url(url: str) -> dict[str, str]:
    userinfo, _, host = urlsplit(url).netloc.rpartition("@")
    return {"scheme": urlsplit(url).scheme, "userinfo": userinfo, "host": host}


def _fail(text: str) -> NoReturn:
    problem, _, hint = text.partition(": ")
    raise BadInput(problem, f"{hint[0].upper()}{hint[1:]}.")


_FUNCTIONS: dict[str, Callable[..., Any]] = {
    "and": lambda first, second: first and second,
    "base": posixpath.basename,
    "default": lambda default, value: value or default,
    "dict": lambda *items: dict(zip(items[::2], items[1::2], strict=True)),
    "dig": _dig,
    "eq": lambda value, *others: value in others,
    "fail": _fail,
    "fromYaml": read_foreign_yaml,
    "gt": operator.gt,
    "hasKey": operator.contains,
    "int": int,
    "len": len,
    "merge": lambda *mappings: reduce(merge, mappings),
    "nindent": lambda width, text: f"\n{text}".replace("\n", "\n" + " " * width),
    "not": operator.not_,
    "or": lambda first, second: first or second,
    "pick": lambda mapping, *keys: {key: mapping[key] for key in keys if key in mapping},
    "printf": lambda template, *values: template % values,
    "regexMatch": lambda pattern, text: bool(re.search(pattern, text)),
    "sha256sum": lambda text: hashlib.sha256(text.encode()).hexdigest(),
    "toJson": _to_json,
    "trunc": lambda length, text: text[:length],
    "upper": str.upper,
    "urlParse": _parse_url,
}

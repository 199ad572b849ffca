"""Tells whether a step's code may read something that its cache key does not cover.

This looks at the code, because a compiled library or an import reads a file unobserved. A false
alarm only repeats a step.
"""

from __future__ import annotations

import ast
import re

_READERS = re.compile(
    r"(read|scan|load|fetch|download)(_\w+)?|loadtxt|genfromtxt|fromfile|from_pretrained|memmap"
    r"|ParquetFile|ParquetDataset|DeltaTable|\w*listdir|scandir|iterdir|r?glob|walk"
    r"|connect|create_engine|sql|urlopen|urlretrieve|Popen|system|check_output"
    r"|getenv|now|utcnow|today"
)
_GATEWAYS = frozenset(
    {"environ", "requests", "httpx", "urllib", "socket", "subprocess", "boto3", "fsspec", "duckdb"}
)
"""Whatever is done with these reaches outside the process."""


def reads_outside(statement: ast.stmt) -> bool:
    """Whether a statement reads files, variables, the network or the date.

    A class with ``predict`` is a model. It reads its package's files, whose changes are tracked.
    """
    members = statement.body if isinstance(statement, ast.ClassDef) else ()
    is_model = any(getattr(each, "name", "") == "predict" for each in members)
    return not is_model and any(map(_is_reader, ast.walk(statement)))


def _is_reader(node: ast.AST) -> bool:
    match node:
        case ast.Call(ast.Name("open") | ast.Attribute(attr="open"), args, keywords):
            modes = (*args, *(each.value for each in keywords if each.arg == "mode"))
            return not any(map(_is_write_mode, modes))
        case ast.Call(ast.Name(name) | ast.Attribute(attr=name)):
            return bool(_READERS.fullmatch(name))
        case ast.Name(name) | ast.Attribute(attr=name) | ast.alias(name):
            return name.partition(".")[0] in _GATEWAYS
        case ast.ImportFrom(module=str(module)):
            return module.partition(".")[0] in _GATEWAYS
    return False


def _is_write_mode(node: ast.expr) -> bool:
    return isinstance(node, ast.Constant) and bool(re.fullmatch("[wax][bt]?", str(node.value)))

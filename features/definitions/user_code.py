"""Finds the user code that definitions, plans and their stored forms refer to."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_data
from tondo.features.user_code.specs import FunctionSpec


def stored_nodes(value: Any) -> Iterator[Mapping[str, Any]]:
    """Yields every stored object in a definition, an expression, a plan or stored data."""
    stack = [value]
    while stack:
        data = to_data(stack.pop())
        if isinstance(data, Mapping):
            if "is" in data:
                yield data
            stack.extend(reversed(list(data.values())))
        elif isinstance(data, list | tuple):
            stack.extend(reversed(data))


def functions_in(value: Any) -> tuple[FunctionSpec, ...]:
    """Returns the distinct Python functions in ``value``, whether or not a plan selects them."""
    nodes = (node for node in stored_nodes(value) if node["is"] == "python_function")
    return tuple(dict.fromkeys(map(from_data, nodes)))


def code_digests(value: Any) -> frozenset[str]:
    """Returns the digests of all bundles that ``value`` refers to."""
    digests = (node.get("digest") for node in stored_nodes(value))
    return frozenset(digest for digest in digests if isinstance(digest, str))

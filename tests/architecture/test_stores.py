"""A store is named only in its own folder, and in the table that registers it."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from typing import Any

import pytest

from tondo.features.online.backends import ONLINE_STORES
from tondo.features.stream.backends import EVENT_LOGS

NAMES = {*ONLINE_STORES, *EVENT_LOGS}
OWN_PLACES = (
    "features/online/backends.py",
    "features/stream/backends.py",
    "features/system/settings_types.py",
    *(f"features/online/{name}/" for name in ONLINE_STORES),
    *(f"features/stream/{name}/" for name in EVENT_LOGS),
)
OTHER_MEANINGS = {
    "app/cluster/capacity/service/nodes.py": {"cassandra", "kafka", "redis"},  # kinds of machine
    "app/cluster/capacity/service/prices.py": {"cassandra", "kafka", "redis"},
    "app/monitoring/diagnostics/service/doctor.py": {"redis"},  # the module, for Ray's own server
    "app/installation/libraries.py": {"redis"},  # the module, for the shared cache
    "features/stream/topics/conversion.py": {"kafka"},  # a column of external topics
    "features/system/extras.py": {"cassandra", "kafka", "redis"},  # modules and extras
}
"""Where a store's name may appear as a string, though never in a comparison."""


def store_name(node: ast.AST) -> str | None:
    return node.value if isinstance(node, ast.Constant) and node.value in NAMES else None


def references(tree: ast.AST, other_meanings: set[str]) -> Iterator[int]:
    """Yields the lines that name a store, or compare something with such a name."""
    for node in ast.walk(tree):
        if store_name(node) not in (None, *other_meanings):
            yield node.lineno
        elif isinstance(node, ast.Compare | ast.MatchValue):
            parts = list(ast.walk(node))
            if any(store_name(part) or getattr(part, "id", "") == "EMBEDDED" for part in parts):
                yield node.lineno


def test_no_code_branches_on_the_name_of_a_store(modules: list[Any]) -> None:
    places = {
        f"{module.path}:{line}"
        for module in modules
        if not module.path.startswith((*OWN_PLACES, "examples/"))
        and any(name in module.text for name in (*NAMES, "EMBEDDED"))
        for line in references(module.tree, OTHER_MEANINGS.get(module.path, set()))
    }
    assert not places, "Add a field to the store's entry, and use that."


@pytest.mark.parametrize(
    "code",
    [
        "settings.store == 'redis'",
        "log in ('redis', 'other')",
        "name != EMBEDDED",
        "match name:\n    case 'redis': pass",
        "{'cassandra': open_cassandra}[name]",
    ],
)
def test_a_branch_is_noticed(code: str) -> None:
    assert list(references(ast.parse(code), {"redis"}))


def test_every_store_implements_erasure(modules: list[Any]) -> None:
    """The methods of a protocol do nothing, so a store that inherits them would erase nothing."""
    methods = {
        node.name: {each.name for each in node.body if isinstance(each, ast.FunctionDef)}
        for module in modules
        for node in module.tree.body
        if isinstance(node, ast.ClassDef)
        and module.room == "features"
        and {"OnlineStore", "EventLog"} & set(map(ast.unparse, node.bases))
    }
    assert {"CassandraStore", "KafkaLog"} <= methods.keys()
    assert [name for name in methods if not {"erase", "remains"} <= methods[name]] == []

"""Checks the syntax tree of a query: one SELECT that depends on nothing but its inputs."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator
from typing import Any

from tondo.features.derived.connection import literal
from tondo.features.errors import DefinitionError

_TABLE_FUNCTIONS = frozenset({"generate_series", "json_each", "json_tree", "range", "unnest"})
_QUERY_NODES = frozenset({"CTE_NODE", "RECURSIVE_CTE_NODE", "SELECT_NODE", "SET_OPERATION_NODE"})
_CLOCK_KEYWORDS = frozenset(
    {"current_date", "current_time", "current_timestamp", "localtime", "localtimestamp"}
)
_UNSTABLE_FUNCTIONS = (
    _CLOCK_KEYWORDS
    | {"ago", "current_localtime", "current_localtimestamp", "get_current_time", "now", "today"}
    | {"get_current_timestamp", "transaction_timestamp"}
    | {"gen_random_uuid", "random", "uuid", "uuidv4", "uuidv7"}
)
_SELECT_HINT = "Write one SELECT. A PIVOT must list its values: ON column IN ('a', 'b')."


def check_syntax_tree(
    db: Any, sql: str, tables: Collection[str], columns: Collection[str] = ()
) -> None:
    """Parses a query without binding or running it. Raises DefinitionError."""
    tree = json.loads(db.execute(f"SELECT json_serialize_sql({literal(sql)})").fetchone()[0])
    if tree.get("error_type") == "parser":
        line = sql.encode()[: int(tree.get("position", 0))].count(b"\n") + 1
        raise DefinitionError(
            f"line {line} of the query: {tree['error_message']}", "Use DuckDB's SQL dialect."
        )
    nodes = list(_walk(tree))
    kinds = {kind for node in nodes if str(kind := node.get("type")).endswith("_NODE")}
    if tree["error"] or len(tree["statements"]) != 1 or kinds - _QUERY_NODES:
        raise DefinitionError("the query is not a single SELECT", _SELECT_HINT)
    subqueries = (cte["key"] for node in nodes for cte in node.get("cte_map", {}).get("map", ()))
    names = {name.lower() for name in (*tables, *subqueries)}
    keywords = _CLOCK_KEYWORDS - {name.lower() for name in columns}
    for node in nodes:
        if table := _foreign_table(node, names):
            raise DefinitionError(
                f"the query reads {table}, which is not one of its inputs",
                f"Read {', '.join(tables)}, or add a Source to inputs=.",
            )
        if function := _unstable_function(node, keywords):
            raise DefinitionError(
                f"the query uses {function}, which gives another result in every run",
                "Use a time column instead of the clock, and md5() of an id for random values.",
            )


def _foreign_table(node: dict[str, Any], names: Collection[str]) -> str | None:
    if node.get("type") == "BASE_TABLE":
        parts = (node["catalog_name"], node["schema_name"], node["table_name"])
        name = ".".join(filter(None, parts))
        return None if name.lower() in names else repr(name)
    if node.get("type") == "TABLE_FUNCTION":
        name = node["function"]["function_name"]
        return None if name.lower() in _TABLE_FUNCTIONS else f"{name}()"
    return "the catalog" if node.get("type") == "SHOW_REF" else None


def _unstable_function(node: dict[str, Any], keywords: Collection[str]) -> str | None:
    if node.get("type") == "COLUMN_REF":
        name = ".".join(node["column_names"]).lower()
        return name if name in keywords else None
    name = node.get("function_name", "").lower()
    if name == "age" and len(node.get("arguments") or node.get("children", ())) == 1:
        return "age() with one argument"
    return f"{name}()" if name in _UNSTABLE_FUNCTIONS else None


def _walk(tree: Any) -> Iterator[dict[str, Any]]:
    if isinstance(tree, dict):
        yield tree
        tree = list(tree.values())
    for child in tree if isinstance(tree, list) else ():
        yield from _walk(child)

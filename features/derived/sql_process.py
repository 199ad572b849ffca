"""The process that runs a user's query. It loads only DuckDB, so that it starts quickly."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing
from typing import Any

import duckdb

from tondo.features.derived.child import serve
from tondo.features.derived.connection import (
    Limits,
    connect,
    in_ranges,
    literal,
    quote,
    raise_storage_error,
    sql_type,
)
from tondo.features.derived.sql_rules import check_syntax_tree
from tondo.features.errors import BadInput, DefinitionError

_INTEGERS = ("tinyint", "smallint", "integer", "bigint", "hugeint")
_DTYPES = {
    **{sign + name: "int" for name in _INTEGERS for sign in ("", "u")},
    **dict.fromkeys(("float", "double"), "float"),
    **dict.fromkeys(("varchar", "uuid", "enum"), "str"),
    **dict.fromkeys(("date", "timestamp", "timestamp_s", "timestamp_ms", "timestamp_ns"), "naive"),
    "timestamp with time zone": "time",
    "boolean": "bool",
    "null": "null",
}


def handle(request: Mapping[str, Any]) -> list[tuple[str, str | None, str]]:
    """Returns each result column's name, logical type and SQL type. May also write the rows."""
    limits = Limits(*request["limits"])
    try:
        with closing(connect(request["paths"], request["folders"], limits)) as db:
            check_syntax_tree(db, request["sql"], request["views"], request["input_columns"])
            for name, query in request["views"].items():
                db.execute(f"CREATE VIEW {quote(name)} AS {query}")
            result = db.sql(request["sql"])
            if output := request["output"]:
                db.execute(f'CREATE VIEW "query result" AS {request["sql"]}')
                db.execute(_copy_statement(output))
            columns = zip(result.columns, result.types, strict=True)
            return [(name, _logical_type(kind), str(kind)) for name, kind in columns]
    except (duckdb.BinderException, duckdb.CatalogException) as error:
        raise DefinitionError(str(error), "Correct the query.") from None
    except duckdb.OutOfMemoryException as error:
        raise BadInput(
            str(error).partition("\n")[0], "Raise memory= in Select, or free some disk space."
        ) from None
    except duckdb.Error as error:
        raise_storage_error(error)
        raise BadInput(str(error), "Correct the query, or the rows that it fails on.") from None


def _logical_type(kind: Any) -> str | None:
    if kind.id == "decimal":
        return "float" if dict(kind.children)["scale"] else "int"
    if kind.id in ("list", "array"):
        element = _logical_type(kind.children[0][1])
        return element and f"list<{element}>"
    if kind.id == "map":
        element = _logical_type(kind.children[1][1])
        return element and f"map<str,{element}>"
    return _DTYPES.get(kind.id.strip('"'))


def _copy_statement(output: Mapping[str, Any]) -> str:
    columns = ", ".join(
        f"{quote(name)}::{sql_type(dtype)} AS {quote(stored_name)}"
        for name, dtype, stored_name in output["columns"]
    )
    time = output["event_time"]
    return f"""
        COPY (
            SELECT * FROM (SELECT {columns} FROM "query result")
            WHERE {in_ranges(time, output["ranges"])} OR {quote(time)} IS NULL
        ) TO {literal(output["folder"] + "/rows")} (
            FORMAT parquet, COMPRESSION zstd, COMPRESSION_LEVEL 1, PER_THREAD_OUTPUT,
            FILE_SIZE_BYTES '32MiB', FIELD_IDS {output["field_ids"]}
        )"""


if __name__ == "__main__":
    serve(handle)

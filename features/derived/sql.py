"""Computes a ``Select``. DuckDB's files become the table's data files if their footers allow it."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import closing
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, cast

import pyarrow as pa

from tondo.features.definitions.derivations import Select
from tondo.features.definitions.sources import Source
from tondo.features.derived.child import Child
from tondo.features.derived.columns import ResultColumn, result_schema
from tondo.features.derived.connection import RESERVED, quote
from tondo.features.derived.database import column_list, open_database, select_rows
from tondo.features.derived.engines import Cluster
from tondo.features.derived.output import Output, WrittenRows
from tondo.features.derived.recomputation import RowFiles
from tondo.features.derived.sql_rules import check_syntax_tree
from tondo.features.errors import DefinitionError
from tondo.features.offline.tables.event_files import escape_name
from tondo.features.system.lake_files import is_local, prefetch_map

_MAX_REWRITE_THREADS = 4


def check_query(source: Source) -> None:
    """Parses a source's query, if it has one, without running it. Raises DefinitionError."""
    if isinstance(source.derived, Select):
        columns = [name for input in source.inputs.values() for name in input.schema or ()]
        with open_database({}) as db:
            try:
                check_syntax_tree(db, source.derived.sql, source.inputs, columns)
            except DefinitionError as error:
                raise DefinitionError(f"source {source.name!r}: {error.what}", error.hint) from None


class SqlEngine:
    """Runs a source's query in a child process."""

    def __init__(self, source: Source) -> None:
        self._select = cast(Select, source.derived)
        self._columns: list[ResultColumn] = []
        module = "tondo.features.derived.sql_process"
        self._child = Child(module, f"source {source.name!r}", os.environ)

    def describe(self, inputs: Mapping[str, RowFiles]) -> list[ResultColumn]:
        """Returns the result's columns without reading any rows."""
        if not self._columns:
            empty_inputs = {name: RowFiles(rows.source, ()) for name, rows in inputs.items()}
            self._columns = [ResultColumn(*column) for column in self._call(empty_inputs)]
        return self._columns

    def compute(
        self, inputs: Mapping[str, RowFiles], output: Output, shuffle: int | None = None
    ) -> WrittenRows:
        """Runs the query and writes its rows."""
        source, columns = output.source, self.describe(inputs)
        result_schema(source, columns)
        types = dict(_types_to_write(source, columns))
        # On the lake's own disk, a finished file only has to be renamed.
        parent = output.scratch if is_local(output.scratch) else None
        with TemporaryDirectory(prefix="tondo-sql-", dir=parent) as folder:
            is_final = types == source.columns
            request = {
                "folder": folder,
                "columns": [(name, dtype, escape_name(name)) for name, dtype in types.items()],
                "event_time": escape_name(source.event_time),
                "ranges": output.ranges if types[source.event_time] == "time" else None,
                "field_ids": _field_ids(output.layout.schema) if is_final else "'auto'",
            }
            self._call(inputs, request, shuffle)
            add_file = partial(output.add_file, has_final_types=is_final)
            results = prefetch_map(
                add_file, sorted(Path(folder).glob("rows/*")), _MAX_REWRITE_THREADS
            )
            return WrittenRows.combine(results)

    def close(self) -> None:
        """Stops the process."""
        self._child.close()

    def _call(
        self,
        inputs: Mapping[str, RowFiles],
        output: Mapping[str, Any] | None = None,
        shuffle: int | None = None,
    ) -> Any:
        views = {
            name: f"SELECT {column_list(rows.source.schema or ())} FROM ({select_rows(rows)})"
            for name, rows in inputs.items()
        }
        for name, rows in () if shuffle is None else inputs.items():
            views[name] += (
                f" ORDER BY hash(hash({shuffle}, {column_list(rows.source.schema or ())}))"
            )
        reserved = RESERVED.get()
        with TemporaryDirectory(prefix="tondo-sql-") as spill_folder:
            request = {
                "sql": self._select.sql,
                "limits": (reserved.threads, reserved.memory or self._select.memory),
                "views": views,
                "input_columns": [name for rows in inputs.values() for name in rows.source.columns],
                "paths": [path for rows in inputs.values() for path in rows.paths],
                "folders": [spill_folder, *([output["folder"]] if output else [])],
                "output": output,
            }
            return self._child.call(request, self._select.time_limit)


class ClusterSqlEngine:
    """Runs each call of a ``SqlEngine`` as a task, which holds no CPU between calls."""

    def __init__(self, source: Source, cluster: Cluster) -> None:
        self._source = source
        self._cluster = cluster

    def describe(self, inputs: Mapping[str, RowFiles]) -> list[ResultColumn]:
        """Returns the result's columns without reading any rows."""
        with closing(SqlEngine(self._source)) as engine:
            return engine.describe(inputs)

    def compute(
        self, inputs: Mapping[str, RowFiles], output: Output, shuffle: int | None = None
    ) -> WrittenRows:
        """Runs the query and writes its rows."""
        task = partial(_compute, inputs, output, shuffle)
        memory = cast(Select, self._source.derived).memory
        return self._cluster.run(f"derive:{self._source.name}", "select", task, memory)

    def close(self) -> None:
        """Does nothing, because each task stops its process."""


def _compute(inputs: Mapping[str, RowFiles], output: Output, shuffle: int | None) -> WrittenRows:
    with closing(SqlEngine(output.source)) as engine:
        return engine.compute(inputs, output, shuffle)


def _types_to_write(source: Source, columns: list[ResultColumn]) -> Iterator[tuple[str, str]]:
    """Chooses DuckDB's casts. It would round 1.5 to an int, so ``Output`` does the others."""
    result_types = {column.name: str(column.dtype) for column in columns}
    for name, declared_type in source.columns.items():
        dtype = result_types[name]
        if source.format.zone == "UTC":
            dtype = dtype.replace("naive", "time")
        yield name, declared_type if "null" in dtype else dtype


def _field_ids(fields: Any, parent_id: int | None = None) -> str:
    entries = [] if parent_id is None else [f"__duckdb_field_id: {parent_id}"]
    for field in fields:
        kind, children = field.type, []
        if pa.types.is_map(kind):
            children = [kind.key_field, kind.item_field]
        elif pa.types.is_list(kind):
            children = [kind.value_field]
        ids = _field_ids(children, int(field.metadata[b"PARQUET:field_id"]))
        entries.append(f"{quote(field.name)}: {ids}")
    return f"{{{', '.join(entries)}}}"
